//! The node's part of Services: checks of peers, proxy, DNS, network policies and the ports of Ingresses.

use std::net::{IpAddr, SocketAddr};

use client::{Client, Informers};
use component_base::Shutdown;
use component_base::task::{supervise, supervise_to_end};
use failover::node_faults::{
    DNS_STAND_INS_UNREACHABLE, INGRESS_NOT_FORWARDED, LINK_LOSES_PACKETS, NETWORK_POLICIES_OUTDATED, PEERS_UNREACHABLE,
    POD_MTU_TOO_LARGE, PODS_CANNOT_REACH_OUTSIDE, PODS_CANNOT_REACH_SERVICES, PODS_UNREACHABLE,
    UPSTREAM_DNS_UNAVAILABLE,
};
use host::data_plane;
use node_conditions::CheckResult;
use tokio::sync::watch;

use crate::conditions::NodeConditionWriter;
use crate::node::{LocalNode, peer_network};
use crate::unreachable_peers;

/// The addresses of the cluster's DNS server, if this node runs it.
fn own_dns_addresses(node: &LocalNode) -> Vec<IpAddr> {
    if node.is_disabled("dns") { Vec::new() } else { node.network.dns_addresses().iter().copied().collect() }
}

pub fn start_peer_checks(
    node: &LocalNode,
    informers: Informers,
    conditions: &NodeConditionWriter,
    shutdown: &Shutdown,
) {
    let [unreachable, narrow_path, lossy_link] =
        [PEERS_UNREACHABLE, POD_MTU_TOO_LARGE, LINK_LOSES_PACKETS].map(|kind| conditions.follow_fault(kind));
    let file = node.data_dir.join("agent/peers.json");
    if node.is_disabled("peer-checks") {
        // Its verdicts would be outdated when the checks are on again. Usually there is none.
        let _ = std::fs::remove_file(file);
        node.silent_nodes.set(Default::default());
        return;
    }
    let node_name = node.name.clone();
    let network = peer_network(&node.options);
    let peers = node.peers.clone();
    let silent_nodes = node.silent_nodes.clone();
    let naming = unreachable_peers::follow(informers.clone(), node_name.clone(), silent_nodes.clone(), unreachable);
    shutdown.spawn_until_triggered(naming);
    let config = reachability::Config {
        informers,
        node_name,
        network,
        second_port: dns::PORT,
        file,
        peers,
        silent_nodes,
        narrow_path,
        lossy_link,
    };
    supervise("peer checks", shutdown, move || reachability::run(config.clone()));
}

/// `informers` read all Nodes.
pub fn start_pod_checks(
    node: &LocalNode,
    informers: Informers,
    network: watch::Receiver<Option<cni::NodeNetworkOptions>>,
    is_dns_replaced: watch::Receiver<bool>,
    conditions: &NodeConditionWriter,
    shutdown: &Shutdown,
) {
    let [pods, services, outside] = [PODS_UNREACHABLE, PODS_CANNOT_REACH_SERVICES, PODS_CANNOT_REACH_OUTSIDE]
        .map(|kind| conditions.follow::<CheckResult>(kind, false));
    let obstacles = [
        (node.is_disabled("peer-checks"), "peer-checks is disabled"),
        (node.has_other_plugin(), "another network plugin connects the pods"),
    ];
    if let Some((_, why)) = obstacles.into_iter().find(|(applies, _)| *applies) {
        shutdown.spawn(pod_checks::remove_rules());
        for result in [pods, services, outside] {
            result.send_replace(Some(CheckResult::Off(why.to_owned())));
        }
        return;
    }

    let api = SocketAddr::new(*node.network.service_addresses().primary(), 443);
    let config = pod_checks::Config {
        informers,
        node_name: node.name.clone(),
        peers: node.peers.clone(),
        network,
        api: (!node.is_disabled("proxy")).then_some(api),
        dns: own_dns_addresses(node).first().map(|address| SocketAddr::new(*address, built_in_pods::DNS_PORT)),
        is_dns_replaced,
        domain: node.network.cluster_domain.clone(),
        pods,
        services,
        outside,
        is_server: node.is_server,
    };
    supervise("pod checks", shutdown, move || pod_checks::run(config.clone()));
}

pub fn start_proxy(node: &LocalNode, informers: Informers, conditions: &NodeConditionWriter, shutdown: &Shutdown) {
    let health = conditions.follow(proxy::CONDITION, node.is_disabled("proxy"));
    if node.is_disabled("proxy") {
        shutdown.spawn(proxy::remove_rules());
        return;
    }
    if node.is_server {
        let endpoints = node.api_endpoints.clone();
        shutdown.spawn_until_triggered(reachability::follow_api_routes(
            informers.clone(),
            node.name.clone(),
            endpoints,
        ));
    }

    let config = proxy::Config {
        pod_bridge: (!node.has_other_plugin()).then_some(cni::BRIDGE),
        routed_networks: node.routed_networks.subscribe(),
        api_endpoints: node.api_endpoints.subscribe(),
        informers,
        peers: node.peers.clone(),
        health,
        node_name: node.name.clone(),
        cluster_cidr: node.network.cluster_cidr,
        own_addresses: own_dns_addresses(node).into_iter().collect(),
    };
    let stop = shutdown.clone();
    supervise_to_end("proxy", shutdown, move || proxy::run(config.clone(), stop.clone()));
}

/// Forwards an agent's ports of Ingresses to the servers, while the cluster's settings ask for that.
pub fn start_ingress_ports(
    node: &LocalNode,
    informers: Informers,
    (identity, files): (pki::TlsIdentity, gateway::NodeCertificateFiles),
    conditions: &NodeConditionWriter,
    shutdown: &Shutdown,
) {
    let fault = conditions.follow_fault(INGRESS_NOT_FORWARDED);
    if node.is_disabled("ingress") {
        shutdown.spawn(gateway::end_detour());
        return;
    }
    let config = gateway::AgentConfig {
        informers,
        address: node.bind_address,
        node: node.name.clone(),
        identity,
        files,
        peers: node.peers.clone(),
        fault,
    };
    let stop = shutdown.clone();
    let start = move || gateway::run_on_agent(config.clone(), stop.clone());
    data_plane::start(|| supervise_to_end("ports of Ingresses", shutdown, start));
}

/// Answers for the addresses of load balancers that follow their pods.
pub fn start_local_addresses(node: &LocalNode, informers: Informers, shutdown: &Shutdown) {
    if node.is_disabled("proxy") {
        return;
    }
    let local = virtual_ip::LocalConfig {
        informers,
        node_name: node.name.clone(),
        node_address: *node.ips.primary(),
        peers: node.peers.clone(),
    };
    shutdown.spawn(virtual_ip::run_local(local, shutdown.clone()));
}

pub fn start_dns(
    node: &LocalNode,
    client: Client,
    nodes: Informers,
    is_replaced: watch::Sender<bool>,
    conditions: &NodeConditionWriter,
    shutdown: &Shutdown,
) {
    let health = conditions.follow(dns::CONDITION, node.is_disabled("dns"));
    let upstream_fault = conditions.follow_fault(UPSTREAM_DNS_UNAVAILABLE);
    let stand_in_fault = conditions.follow_fault(DNS_STAND_INS_UNREACHABLE);
    if node.is_disabled("dns") {
        shutdown.spawn(dns::remove_rules());
        return;
    }
    let config = dns::Config {
        informers: node.saved_informers("dns", client, shutdown),
        node_informers: nodes,
        node_name: node.name.clone(),
        cluster_cidr: node.network.cluster_cidr,
        network: peer_network(&node.options),
        peers: node.peers.clone(),
        health,
        pod: node.has_other_plugin().then(|| node.dns_pod.subscribe()),
        upstream_fault,
        stand_in_fault,
        is_replaced,
        is_confined: node.is_confined.subscribe(),
        addresses: node.network.dns_addresses().iter().copied().collect(),
        domain: node.network.cluster_domain.clone(),
        resolv_conf: node.options.resolv_conf.clone().unwrap_or_else(|| component_base::resolv_conf::OF_MACHINE.into()),
    };
    let stop = shutdown.clone();
    data_plane::start(|| supervise_to_end("dns", shutdown, move || dns::run(config.clone(), stop.clone())));
}

/// Enforces network policies, unless another CNI plugin does.
pub fn start_policies(
    node: &LocalNode,
    client: Client,
    conditions: &NodeConditionWriter,
    shutdown: &Shutdown,
) -> Option<network_policy::LocalPodAddresses> {
    let fault = conditions.follow_fault(NETWORK_POLICIES_OUTDATED);
    if node.has_other_plugin() {
        shutdown.spawn(network_policy::remove_rules());
        return None;
    }
    if node.is_disabled("network-policy") {
        tracing::warn!("this node does not enforce network policies, because they are disabled");
        shutdown.spawn(network_policy::remove_rules());
        return None;
    }
    let gate = network_policy::LocalPodAddresses::default();
    let config = network_policy::Config {
        families: node.network.cluster_cidr.families().collect(),
        informers: Informers::new(client, shutdown.clone()),
        node_name: node.name.clone(),
        dns: own_dns_addresses(node).into_iter().map(|address| (address, dns::PORT).into()).collect(),
        file: node.data_dir.join("agent/network-policies.json"),
        gate: gate.clone(),
        fault,
    };
    let stop = shutdown.clone();
    supervise_to_end("network policies", shutdown, move || network_policy::run(config.clone(), stop.clone()));
    Some(gate)
}
