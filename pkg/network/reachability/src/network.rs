//! Where other nodes reach a node.

use std::net::IpAddr;

use component_helpers::nodes::Node;
use families::{Family, HasFamily as _, address_at};

/// The network over which nodes talk to each other.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum NodeNetwork {
    /// Coracle's pod network, where each node has the address of its pods' gateway. Firewalls let it through already.
    Pods,
    /// The nodes' own addresses, if another plugin runs the pod network.
    Nodes,
}

impl NodeNetwork {
    /// A node's address in this network. Without an own address of the family, it has no pod network of it either.
    pub fn address_of(self, node: &Node, family: Family) -> Option<IpAddr> {
        let own = node.internal_addresses().find(|own| family.includes(*own))?;
        match self {
            Self::Nodes => (!own.is_loopback()).then_some(own),
            Self::Pods => node.pod_ranges().find(|range| range.family() == family).map(|range| address_at(&range, 1)),
        }
    }
}
