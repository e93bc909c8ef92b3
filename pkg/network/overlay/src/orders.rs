//! The servers' side of [`crate::transport`].

use crate::Backend;
use crate::peer::Node;
use crate::transport::ClusterTransport;

const REASON_MAX: usize = 400;

/// Whether a server must write `goal` on this Node. Stock kubelets read no orders.
pub fn needs_order(node: &Node, goal: ClusterTransport) -> bool {
    node.state().is_some_and(|state| node.order().unwrap_or(state.transport.goal()) != goal)
}

/// The reason why a node cannot follow new settings with this backend.
pub fn obstacle(node: &Node, backend: Backend) -> Option<String> {
    let mut state = node.state().filter(|state| state.transport.backend != backend)?;
    let reason = state.obstacles.remove(backend.as_str())?;

    // The node has written this text, and a terminal shows it.
    let reason = String::from_iter(reason.chars().filter(|letter| !letter.is_control()).take(REASON_MAX));
    Some(format!("Node {} {reason}", node.metadata.name))
}
