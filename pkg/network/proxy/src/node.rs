//! The proxy's own node, as far as rules depend on it.

use std::net::IpAddr;

use families::Family;
use reachability::UnreachablePeers;

use crate::listeners::HostListeners;
use crate::types::Node;

const ZONE: &str = "topology.kubernetes.io/zone";

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ThisNode {
    pub name: String,
    /// Empty if the node has none.
    pub zone: String,
    pub internal_ips: Vec<IpAddr>,
    pub external_ips: Vec<IpAddr>,
    /// The machines that it cannot reach.
    pub unreachable: UnreachablePeers,
    pub listeners: HostListeners,
}

impl ThisNode {
    /// `node` is missing until the node has registered.
    pub fn new(name: &str, node: Option<&Node>) -> Self {
        let addresses = |kind| {
            let texts = node.into_iter().flat_map(|node| node.status.addresses_of(kind));
            texts.filter_map(|text| text.parse().ok()).collect()
        };
        Self {
            name: name.to_owned(),
            zone: node.and_then(|node| node.metadata.labels.get(ZONE)).cloned().unwrap_or_default(),
            internal_ips: addresses("InternalIP"),
            external_ips: addresses("ExternalIP"),
            unreachable: UnreachablePeers::default(),
            listeners: HostListeners::default(),
        }
    }

    /// Adds the addresses that packets for these load balancer addresses of one family have on arrival: clouds translate a
    /// node's external address to its internal one.
    pub fn add_translated(&self, family: Family, load_balancer_ips: &mut Vec<IpAddr>) {
        if self.external_ips.iter().any(|ip| load_balancer_ips.contains(ip)) {
            let internal = self.internal_ips.iter().filter(|ip| family.includes(**ip));
            let missing: Vec<_> = internal.filter(|ip| !load_balancer_ips.contains(ip)).collect();
            load_balancer_ips.extend(missing);
        }
    }
}
