//! The nodes that serve DNS, and which of them stand in for this one.

use std::net::IpAddr;
use std::sync::Arc;

use client::Cached as _;
use component_helpers::nodes::Node;
use families::Family;
use reachability::{NodeNetwork, UnreachablePeers};

/// The port of every node's server. Port 53 stays free for other programs.
pub const PORT: u16 = 10053;
/// The Node condition that is `False` while the node's server listens on that port.
pub const CONDITION: &str = failover::node_faults::DNS_UNAVAILABLE;
const STAND_INS_MAX: usize = 4;

/// The names and addresses of the nodes that serve DNS, by name: the Ready ones, or all if none is.
pub fn serving(nodes: &[Arc<Node>], network: NodeNetwork, family: Family) -> Vec<(&str, IpAddr)> {
    let with_server = nodes.iter().filter(|node| node.has_condition(CONDITION, "False"));
    let (ready, others): (Vec<_>, Vec<_>) = with_server.partition(|node| node.has_condition("Ready", "True"));
    let chosen = if ready.is_empty() { others } else { ready };
    let mut serving: Vec<_> =
        chosen.into_iter().filter_map(|node| Some((node.name(), network.address_of(node, family)?))).collect();
    serving.sort();
    serving
}

/// The nodes that follow `own` by name, so that each node stands in for only a few: the reachable ones, or all if none is.
pub fn stand_ins(serving: &[(&str, IpAddr)], own: &str, unreachable: &UnreachablePeers) -> Vec<IpAddr> {
    let (before, after) = serving.split_at(serving.partition_point(|(name, _)| *name < own));
    let others = after.iter().chain(before).filter(|(name, _)| *name != own);
    let (lost, reachable): (Vec<_>, Vec<_>) = others.copied().partition(|(name, _)| unreachable.has_node(name));
    let chosen = if reachable.is_empty() { lost } else { reachable };
    chosen.into_iter().take(STAND_INS_MAX).map(|(_, address)| address).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_next_reachable_nodes_with_a_server_stand_in() {
        let node = |number: u8| {
            let ready = json!({ "type": "Ready", "status": if number == 7 { "Unknown" } else { "True" } });
            let dns = json!({ "type": if number == 8 { "Other" } else { CONDITION }, "status": "False" });
            let addresses = [json!({ "type": "InternalIP", "address": format!("192.0.2.{number}") })];
            let status = json!({ "addresses": addresses, "conditions": [ready, dns] });
            serde_json::from_value(json!({ "metadata": { "name": format!("n{number}") }, "status": status })).unwrap()
        };
        let nodes: Vec<Arc<Node>> = (1..=9).map(node).collect();
        let serving = serving(&nodes, NodeNetwork::Nodes, Family::V4);
        let chosen = stand_ins(&serving, "n6", &UnreachablePeers::new(["n2".to_owned()], []));
        assert_eq!(chosen, [9, 1, 3, 4].map(|last| IpAddr::from([192, 0, 2, last])));
        assert!(stand_ins(&serving[..1], "n1", &UnreachablePeers::default()).is_empty());
    }
}
