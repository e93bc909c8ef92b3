//! The node as an API object: registration, status, and the heartbeat Lease.

mod advertised;
mod lease;
mod register;
mod report;
mod status;

use std::sync::Arc;

use component_base::task;

use crate::kubelet::Kubelet;

/// Registers the node, and keeps its status and Lease up to date until shutdown.
pub async fn run(kubelet: Arc<Kubelet>) {
    let Some(client) = kubelet.config.client.clone() else {
        return;
    };
    let doubt = Arc::new(tokio::sync::Notify::new());
    let _restores = kubelet.node.as_ref().map(|node| kubelet_base::restores::follow(node, doubt.clone()));
    let suspected = Arc::new(tokio::sync::Notify::new());
    let _suspicions = kubelet.node.as_ref().map(|node| lease::follow_suspicion(node, suspected.clone()));
    // A separate task, so that nothing here can delay the heartbeat.
    let heartbeat = tokio_util::task::AbortOnDropHandle::new(task::spawn(lease::run(
        client.clone(),
        kubelet.config.node_name.clone(),
        kubelet.config.timings,
        doubt.clone(),
        suspected,
    )));
    register::run(&client, &kubelet).await;
    report::run(client, kubelet, &doubt).await;
    drop(heartbeat);
}
