//! Asks each node to try the start of a pod, so that a broken runtime shows before a real pod meets it.

use std::time::Duration;

use client::{Cached as _, Client, raw};
use failover::node_faults::{self, KUBELET_UNREACHABLE, PODS_CANNOT_START, START_CHECK_PATH};
use failover::suspicion::is_silent;
use futures::{StreamExt as _, stream};
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use serde_json::Value;

/// A node that takes longer goes on by itself, and its condition has the result for the next status.
const LIMIT: Duration = Duration::from_secs(6);
const NODES_AT_ONCE: usize = 64;

/// Writes the failures into the conditions of `nodes`, as the nodes themselves do a moment later.
pub async fn try_on(client: &Client, nodes: &mut [Node]) {
    let mut trials = Vec::new();
    for node in nodes.iter_mut().filter(|node| can_be_asked(node)) {
        let path = format!("/api/v1/nodes/{}/proxy{START_CHECK_PATH}", node.name());
        let conditions = node.status.iter_mut().flat_map(|status| status.conditions.iter_mut().flatten());
        // A node with a failure repeats the trial unasked.
        let passed = conditions.filter(|it| it.type_ == PODS_CANNOT_START && it.status == "False");
        trials.extend(passed.map(|condition| ask(client, path.clone(), condition)));
    }
    let asking = stream::iter(trials).buffer_unordered(NODES_AT_ONCE).count();
    let _ = tokio::time::timeout(LIMIT, asking).await;
}

fn can_be_asked(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|it| it.type_ == "Ready" && it.status == "True")
        && !is_silent(node)
        && !node_faults::has(node, KUBELET_UNREACHABLE)
}

/// Without an answer, the condition stands. Other checks name a node that cannot be reached.
async fn ask(client: &Client, path: String, condition: &mut NodeCondition) {
    if let Ok(Value::String(cause)) = raw::send(client, "POST", &path, &Value::Null).await {
        "True".clone_into(&mut condition.status);
        condition.message = Some(cause);
    }
}
