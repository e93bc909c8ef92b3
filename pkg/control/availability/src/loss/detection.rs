//! How the servers and the controllers react to the silence of one node.

use std::sync::Arc;
use std::time::Duration;

use controller::lost_nodes;
use failover::suspicion::{self, NodeVerdict, REPORT};
use k8s_openapi::api::core::v1::{Node, NodeCondition, NodeSpec, NodeStatus, Taint};

use crate::settings::FailoverSettings;
use crate::snapshot::ClusterSnapshot;

/// From a power cut to the taint of a suspected node.
const SUSPICION: Duration = Duration::from_secs(5);

pub struct LossDetection {
    /// The time until the node counts as lost, for spares and permits.
    pub after: Duration,
    pub is_mass_failure: bool,
    pub evicts: bool,
}

impl LossDetection {
    pub fn of(lost: &str, snapshot: &ClusterSnapshot, settings: &FailoverSettings) -> Self {
        let afterwards = |(name, node): (&String, &Arc<Node>)| {
            if name == lost {
                Arc::new(silent(node))
            } else if settings.checks_peers && suspicion::is_server(node) && !suspicion::is_lost(node) {
                let mut server = Node::clone(node);
                server.metadata.annotations.get_or_insert_default().insert(REPORT.into(), lost.into());
                Arc::new(server)
            } else {
                node.clone()
            }
        };
        let nodes: Vec<Arc<Node>> = snapshot.nodes.iter().map(afterwards).collect();
        let servers: Vec<&Node> = nodes.iter().map(|node| &**node).filter(|node| suspicion::is_server(node)).collect();
        let is_suspected = NodeVerdict::on(lost, &servers) == NodeVerdict::Silent;
        Self {
            after: if is_suspected { SUSPICION } else { Duration::from_secs(settings.node_grace_seconds) },
            is_mass_failure: suspicion::is_mass_failure(&nodes),
            evicts: snapshot.nodes.get(lost).is_some_and(|node| lost_nodes::evicts(node, &nodes)),
        }
    }
}

fn silent(node: &Node) -> Node {
    let taint = Taint { key: suspicion::TAINT.into(), effect: "NoSchedule".into(), ..Taint::default() };
    let unknown = NodeCondition { type_: "Ready".into(), status: "Unknown".into(), ..NodeCondition::default() };
    Node {
        metadata: node.metadata.clone(),
        spec: Some(NodeSpec { taints: Some(vec![taint]), ..NodeSpec::default() }),
        status: Some(NodeStatus { conditions: Some(vec![unknown]), ..NodeStatus::default() }),
    }
}
