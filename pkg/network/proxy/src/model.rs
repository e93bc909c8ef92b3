//! The input of the rules: one [`PortRules`] for each port of a Service, with its usable endpoints.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use component_helpers::services::{EndpointSlice, Service};
use families::Family;
use ipnet::IpNet;
pub use nft::Protocol;

pub use crate::endpoints::EndpointTarget;
use crate::endpoints::{self, ChosenEndpoints};
use crate::node::ThisNode;

/// A Service with this label is served by another proxy.
const PROXY_NAME_LABEL: &str = "service.kubernetes.io/service-proxy-name";
/// The default duration of session affinity: three hours.
const AFFINITY_TIMEOUT_SECONDS: u32 = 10_800;

/// One port of one Service, in one address family.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PortRules {
    pub namespace: String,
    pub service: String,
    pub port_name: String,
    pub protocol: Protocol,
    pub port: u16,
    pub node_port: Option<u16>,
    pub cluster_ips: Vec<IpAddr>,
    /// `spec.externalIPs`.
    pub external_ips: Vec<IpAddr>,
    /// Load balancer addresses that the node serves itself.
    pub load_balancer_ips: Vec<IpAddr>,
    /// If one of those is the node's, the load balancer also answers at the node's other addresses, except these.
    pub on_node_except: Option<Vec<IpAddr>>,
    /// The clients that may use the load balancer addresses; `None` for all.
    pub source_ranges: Option<Vec<String>>,
    /// The duration of session affinity in seconds.
    pub affinity: Option<u32>,
    pub internal_local: bool,
    pub external_local: bool,
    /// The usable endpoints in the cluster, and those on this node.
    pub cluster: Vec<EndpointTarget>,
    pub local: Vec<EndpointTarget>,
    /// See [`ChosenEndpoints::draining`].
    pub draining: Vec<EndpointTarget>,
}

/// The ports of a Service that the proxy serves in one address family; none for headless and ExternalName Services, and
/// those of other proxies.
pub fn compute_ports(
    family: Family,
    service: &Service,
    slices: &[Arc<EndpointSlice>],
    node: &ThisNode,
    own_addresses: &BTreeSet<IpAddr>,
) -> Vec<PortRules> {
    let spec = &service.spec;
    if spec.kind == "ExternalName" || service.metadata.labels.contains_key(PROXY_NAME_LABEL) {
        return Vec::new();
    }
    let single = std::slice::from_ref(&spec.cluster_ip);
    let cluster_ips = addresses(family, if spec.cluster_ips.is_empty() { single } else { &spec.cluster_ips });
    // "None" does not parse as an address, so headless Services stop here.
    if cluster_ips.is_empty() {
        return Vec::new();
    }
    let size = crate::limits::check_size(service).inspect_err(|error| {
        let metadata = &service.metadata;
        tracing::warn!(%error, namespace = metadata.namespace, name = metadata.name, "a Service is too large, and gets no rules");
    });
    let Ok(targets_max) = size else { return Vec::new() };

    let proxied = service.status.load_balancer.ingress.iter().filter(|i| i.ip_mode != "Proxy");
    let mut load_balancer_ips = addresses(family, proxied.map(|ingress| &ingress.ip));
    node.add_translated(family, &mut load_balancer_ips);
    let is_on_node = node.internal_ips.iter().chain(&node.external_ips).any(|ip| load_balancer_ips.contains(ip));
    let mut source_ranges = source_ranges(family, &service.source_ranges());
    if let Some(ranges) = &mut source_ranges
        && !is_on_node
    {
        admit_own_addresses(ranges, node, &load_balancer_ips);
    }
    let timeout = spec.session_affinity_config.as_ref().and_then(|c| c.client_ip.timeout_seconds);
    let affinity = (spec.session_affinity == "ClientIP").then(|| timeout.unwrap_or(AFFINITY_TIMEOUT_SECONDS));
    let ports = spec.ports.iter().filter_map(|port| {
        let protocol = Protocol::parse(&port.protocol)?;
        let ChosenEndpoints { cluster, local, draining } =
            endpoints::choose(family, slices, &port.name, protocol, node);
        // The rules of this node's DNS server come first, unless it gives way. Its queries must not be refused.
        let usable = if spec.internal_traffic_policy == "Local" { &local } else { &cluster };
        if usable.is_empty() && cluster_ips.iter().any(|ip| own_addresses.contains(ip)) {
            return None;
        }

        let [cluster, local] = [cluster, local].map(|targets| targets[..targets.len().min(targets_max)].to_vec());
        let taken = node.listeners.addresses(family, protocol, port.port).filter(|_| is_on_node);
        let own = own_addresses.iter().copied().filter(|address| family.includes(*address));
        Some(PortRules {
            namespace: service.metadata.namespace.clone(),
            service: service.metadata.name.clone(),
            port_name: port.name.clone(),
            protocol,
            port: port.port,
            node_port: (port.node_port != 0).then_some(port.node_port),
            cluster_ips: cluster_ips.clone(),
            external_ips: addresses(family, &spec.external_ips),
            load_balancer_ips: load_balancer_ips.clone(),
            on_node_except: taken.map(|taken| taken.into_iter().chain(own).collect()),
            source_ranges: source_ranges.clone(),
            affinity,
            internal_local: spec.internal_traffic_policy == "Local",
            external_local: spec.external_traffic_policy == "Local",
            cluster,
            local,
            draining,
        })
    });
    ports.collect()
}

/// A node that holds an address of the load balancer connects from that address. So ranges that admit the node admit it too.
fn admit_own_addresses(ranges: &mut Vec<String>, node: &ThisNode, load_balancer_ips: &[IpAddr]) {
    let parsed: Vec<IpNet> = ranges.iter().filter_map(|range| range.parse().ok()).collect();
    let is_admitted = |address: &IpAddr| parsed.iter().any(|range| range.contains(address));
    if node.internal_ips.iter().any(is_admitted) {
        ranges.extend(load_balancer_ips.iter().filter(|address| !is_admitted(address)).map(ToString::to_string));
    }
}

/// The addresses of the family.
fn addresses<'a>(family: Family, texts: impl IntoIterator<Item = &'a String>) -> Vec<IpAddr> {
    texts.into_iter().filter_map(|text| text.parse().ok()).filter(|address| family.includes(*address)).collect()
}

/// The ranges of the family. If all are of the other one, nobody may connect. Only valid ranges may get into a script; the
/// API allows whitespace around them.
fn source_ranges(family: Family, texts: &[String]) -> Option<Vec<String>> {
    let is_range = |text: &&str| {
        let range = text.parse::<IpNet>().map(|range| range.addr()).or_else(|_| text.parse::<IpAddr>());
        range.is_ok_and(|address| family.includes(address))
    };
    (!texts.is_empty()).then(|| texts.iter().map(|text| text.trim()).filter(is_range).map(str::to_owned).collect())
}
