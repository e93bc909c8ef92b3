//! What the perimeter of the pod network and the machine's firewall close.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use anyhow::Context as _;
use client::{Client, raw};
use cni::firewall::{Firewalls, Port, PortAccess};
use component_helpers::nodes::Node;
use component_helpers::services::{EndpointSlice, Service};
use config::NetworkOptions;
use host_firewall::ports::{ObjectPorts, Pod, ThisNode};
use host_firewall::report::{ClosedPort, closed_among};
use ipnet::IpNet;
use nft::conntrack::{self, ConntrackFlow};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{ClosingContext, Finding, not_checked};
use crate::service::Role;

/// The settings with ports of Coracle that stay open for pods.
const PORT_SETTINGS: [&str; 4] = ["https-listen-port", "kubelet-port", "scheduler-port", "controller-manager-port"];

pub(super) async fn findings(context: &ClosingContext) -> Vec<Finding> {
    let has_own_pod_network = ["ip", "ip6"].iter().any(|ip| nft::has_rules(&format!("{ip} coracle_cni")) == Some(true));
    let Some(client) = context.client.as_ref().filter(|_| has_own_pod_network) else { return Vec::new() };
    let found = search(context, client).await;
    found.inspect_err(|error| not_checked("which ports and networks this upgrade closes", error)).unwrap_or_default()
}

async fn search(context: &ClosingContext, client: &Client) -> anyhow::Result<Vec<Finding>> {
    let (network, routed_networks) = ranges(context)?;
    let name = context.required("node-name")?;
    let nodes: Vec<Node> = list(client, "/api/v1/nodes").await?;
    let own_addresses = nodes.iter().filter(|node| node.metadata.name == name).flat_map(Node::addresses);
    let node = ThisNode {
        name: name.to_owned(),
        addresses: own_addresses.collect(),
        is_server: context.role == Role::Server,
        cluster_cidr: network.cluster_cidr,
    };
    let objects = ports_of_objects(client, &node).await?;
    let firewalls =
        Firewalls::read(&network.cluster_cidr, Some(&network.service_cidr), &context.data_dir.join("agent/cni"))?;

    let of_coracle = PORT_SETTINGS.iter().filter_map(|key| context.setting(key)?.parse().ok());
    let of_objects = objects.iter().flat_map(|(_, ports)| &ports.for_pods).copied();
    let mut traffic = Traffic {
        pods: network.cluster_cidr.iter().copied().collect(),
        services: network.service_cidr.iter().copied().collect(),
        admitted: nodes.iter().flat_map(Node::addresses).map(IpNet::from).chain(routed_networks).collect(),
        open_ports: agent_ports().into_iter().chain(of_coracle.map(Port::tcp)).chain(of_objects).collect(),
        ..Traffic::default()
    };
    let is_own = host::interfaces::own_address_test().await;
    conntrack::each_answered(|flow| traffic.add(flow, &is_own)).context("cannot list the machine's connections")?;

    let closed = objects.iter().flat_map(|(owner, ports)| closed_among(&firewalls, owner, &ports.published));
    Ok(traffic.of_strangers().into_iter().chain(traffic.of_pods(&firewalls)).chain(closed.map(of_published)).collect())
}

fn agent_ports() -> [Port; 3] {
    [Port::tcp(proxy::HEALTH_PORT), Port::tcp(dns::PORT), Port::udp(dns::PORT)]
}

/// The cluster's ranges, and the networks that may route into them.
fn ranges(context: &ClosingContext) -> anyhow::Result<(NetworkOptions, Vec<IpNet>)> {
    let texts = |key: &str| context.settings.values.get(key).map_or_default(|value| value.texts.join(","));
    let mut routed = Vec::from_iter(texts("routed-networks").split(',').filter_map(families::parse_range));
    let mut network = NetworkOptions::default();
    match context.role {
        Role::Server => {
            network.cluster_cidr = texts("cluster-cidr").parse().map_err(anyhow::Error::msg)?;
            network.service_cidr = texts("service-cidr").parse().map_err(anyhow::Error::msg)?;
        }
        Role::Agent => {
            let info = join::node::saved_info(&context.data_dir)?.context("the agent has not joined")?;
            network.adopt(&info);
            routed.extend(info.routed_networks);
        }
    }
    Ok((network, routed))
}

async fn list<T: DeserializeOwned>(client: &Client, path: &str) -> anyhow::Result<Vec<T>> {
    #[derive(Deserialize)]
    struct List<T> {
        items: Vec<T>,
    }
    let list: Option<List<T>> = raw::get_object(client, path).await?;
    Ok(list.map_or_default(|list| list.items))
}

async fn ports_of_objects(client: &Client, node: &ThisNode) -> anyhow::Result<Vec<(String, ObjectPorts)>> {
    let mut all = Vec::new();
    for one in list::<Service>(client, "/api/v1/services").await? {
        all.push((format!("Service {}/{}", one.metadata.namespace, one.metadata.name), node.ports_of_service(&one)));
    }
    for one in list::<EndpointSlice>(client, "/apis/discovery.k8s.io/v1/endpointslices").await? {
        all.push((String::new(), node.ports_of_slice(&one)));
    }
    for one in list::<Pod>(client, &format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}", node.name)).await? {
        all.push((format!("Pod {}/{}", one.metadata.namespace, one.metadata.name), one.ports()));
    }
    Ok(all)
}

fn of_published(ClosedPort { owner, port, command }: ClosedPort) -> Finding {
    Finding {
        what: format!("this machine's firewall will close {port} of {owner} for outside clients"),
        remedy: format!("To keep it open, run `{command}`."),
    }
}

/// The connections of the last minutes that would not be admitted again.
#[derive(Default)]
struct Traffic {
    pods: Vec<IpNet>,
    services: Vec<IpNet>,
    /// The nodes and the routed networks.
    admitted: Vec<IpNet>,
    open_ports: BTreeSet<Port>,
    strangers: BTreeSet<IpAddr>,
    /// The ports of the machine that pods use, each with one of these pods.
    machine_ports: BTreeMap<Port, IpAddr>,
}

fn any_has(ranges: &[IpNet], address: IpAddr) -> bool {
    ranges.iter().any(|range| range.contains(&address))
}

impl Traffic {
    /// `is_own` knows the machine's addresses.
    fn add(&mut self, flow: ConntrackFlow, is_own: &impl Fn(IpAddr) -> bool) {
        let source = flow.source.ip();
        let destination = flow.destination.ip();
        if is_own(source) || source.is_loopback() {
            return;
        }
        if any_has(&self.pods, source) {
            let port = Port { protocol: flow.protocol, number: flow.translated_destination.port() };
            if is_own(flow.translated_destination.ip()) && !self.open_ports.contains(&port) {
                self.machine_ports.insert(port, source);
            }
        } else if !any_has(&self.admitted, source)
            && (any_has(&self.pods, destination) || any_has(&self.services, destination))
        {
            self.strangers.insert(source);
        }
    }

    fn of_strangers(&self) -> Option<Finding> {
        let named = Vec::from_iter(self.strangers.iter().map(ToString::to_string));
        (!named.is_empty()).then(|| Finding {
            what: format!("pods and cluster IPs will no longer answer {}, which this node forwards to them", named.join(", ")),
            remedy: format!(
                "To keep them open, give install.sh on each machine `--routed-networks={}`, or the CIDRs of those networks.",
                named.join(",")
            ),
        })
    }

    fn of_pods(&self, firewalls: &[Firewalls]) -> Vec<Finding> {
        let finding = |(port, pod): (&Port, &IpAddr)| {
            let of_family = firewalls.iter().find(|firewalls| firewalls.family().includes(*pod))?;
            let PortAccess::Closed(command) = of_family.access_of_pods(*port) else { return None };
            Some(Finding {
                what: format!(
                    "this machine's firewall will close its {port} for pods, and the pod at {pod} uses that port"
                ),
                remedy: format!("To keep it open, run `{command}`."),
            })
        };
        self.machine_ports.iter().filter_map(finding).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_strangers_and_other_ports_of_the_machine_are_named() {
        let mut traffic = Traffic {
            pods: vec!["10.42.0.0/16".parse().unwrap()],
            services: vec!["10.43.0.0/16".parse().unwrap()],
            admitted: vec!["192.0.2.2/32".parse().unwrap()],
            open_ports: [Port::tcp(6443)].into(),
            ..Traffic::default()
        };
        for [source, destination, translated_destination] in [
            ["192.0.2.1:1", "10.43.0.9:80", "10.42.0.9:80"],
            ["192.0.2.2:1", "10.42.0.9:80", "10.42.0.9:80"],
            ["192.0.2.7:1", "192.0.2.1:30080", "10.42.0.9:80"],
            ["192.0.2.8:1", "10.43.0.9:80", "10.42.0.9:80"],
            ["10.42.0.9:1", "10.43.0.1:443", "192.0.2.1:6443"],
            ["10.42.0.9:1", "192.0.2.7:3306", "192.0.2.7:3306"],
            ["10.42.0.9:1", "10.43.0.5:80", "192.0.2.1:5432"],
        ]
        .map(|ends| ends.map(|end| end.parse().unwrap()))
        {
            let protocol = nft::Protocol::Tcp;
            let flow =
                ConntrackFlow { protocol, source, destination, translated_source: source, translated_destination };
            traffic.add(flow, &|address| address == IpAddr::from([192, 0, 2, 1]));
        }
        assert_eq!(traffic.strangers, [IpAddr::from([192, 0, 2, 8])].into());
        assert_eq!(Vec::from_iter(traffic.machine_ports.into_keys()), [Port::tcp(5432)]);
    }
}
