//! Judges the pod network of a node that sends heartbeats and answers no server, without I/O.

use std::sync::Arc;

use client::Cached as _;
use failover::pod_network::{describe, is_announced};
use failover::suspicion::{is_mass_failure, is_server, reported_by};
use k8s_openapi::api::core::v1::Node;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PodNetworkVerdict {
    NodeFails,
    /// The fault may as well be at the servers, so no pod moves.
    MostNodesFail,
}

/// The servers that report the node.
fn witnesses<'n>(node: &Node, nodes: &'n [Arc<Node>]) -> Vec<&'n Node> {
    let servers = nodes.iter().map(AsRef::as_ref).filter(|other| is_server(other));
    servers.filter(|server| reported_by(server).any(|name| name == node.name())).collect()
}

impl PodNetworkVerdict {
    /// Returns `None` if the silence says nothing about this node's pods.
    pub fn on(node: &Node, nodes: &[Arc<Node>]) -> Option<Self> {
        let witnesses = witnesses(node, nodes);
        // With another network plugin, the pings go to the machine's own address.
        if !witnesses.iter().any(|server| is_announced(server)) {
            return None;
        }
        if is_mass_failure(nodes) {
            return Some(Self::MostNodesFail);
        }

        // Two servers report each other. Only one that misses more nodes than the other is at fault.
        match witnesses[..] {
            [other] if is_server(node) && reported_by(node).count() <= reported_by(other).count() => None,
            _ => Some(Self::NodeFails),
        }
    }
}

/// The message of the node's condition.
pub(super) fn message(node: &Node, nodes: &[Arc<Node>]) -> String {
    let mut servers: Vec<String> = witnesses(node, nodes).into_iter().map(describe).collect();
    servers.sort();

    let mut text = format!(
        "{} sends heartbeats, but the pod network carries no answer from it to {}",
        describe(node),
        servers.join(", ")
    );
    if is_mass_failure(nodes) {
        text += ". Most nodes are silent, so the fault may be at the servers, and no pod moves";
    }
    text
}

#[cfg(test)]
mod tests {
    use failover::pod_network::{BACKEND_TYPE, PUBLIC_IP};
    use failover::suspicion::{REPORT, SERVER_LABEL};
    use serde_json::{from_value, json};

    use super::PodNetworkVerdict::{MostNodesFail, NodeFails};
    use super::*;

    /// Four nodes, `0` to `3`. The first ones are servers with these reports.
    fn cluster(reports: &[&str]) -> Vec<Arc<Node>> {
        let node = |number: usize| {
            let mut metadata = json!({ "name": number.to_string() });
            metadata["annotations"] = json!({ BACKEND_TYPE: "vxlan", PUBLIC_IP: format!("192.0.2.{number}") });
            if let Some(report) = reports.get(number) {
                metadata["annotations"][REPORT] = json!(report);
                metadata["labels"] = json!({ SERVER_LABEL: "true" });
            }
            from_value(json!({ "metadata": metadata })).unwrap()
        };
        (0..4).map(node).collect()
    }

    #[test]
    fn only_a_node_that_stands_out_is_at_fault() {
        for (reports, wanted) in [
            (&["1"][..], Some(NodeFails)),
            (&["1,2,3"], Some(MostNodesFail)),
            (&["1", "0,2,3", "1"], Some(NodeFails)),
            (&["1", "0,2,3"], Some(NodeFails)),
            (&["1,2,3", "0"], None),
            (&["1", "0"], None),
        ] {
            let nodes = cluster(reports);
            assert_eq!(PodNetworkVerdict::on(&nodes[1], &nodes), wanted, "{reports:?}");
        }
    }

    #[test]
    fn the_message_names_both_ends() {
        let nodes = cluster(&["1"]);
        let text = message(&nodes[1], &nodes);
        assert!(
            text.starts_with("1 (vxlan at 192.0.2.1, UDP 8472)") && text.ends_with("0 (vxlan at 192.0.2.0, UDP 8472)")
        );
    }
}
