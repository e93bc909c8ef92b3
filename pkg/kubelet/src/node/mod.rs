//! The node as an API object: registration, status, and the heartbeat Lease.

mod advertised;
mod lease;
mod machine;
mod register;
mod report;
mod status;

pub use machine::{FileSystem, Machine, Resources, file_system, meminfo};

use std::sync::Arc;

use crate::kubelet::Kubelet;

/// Registers the node, and keeps its status and Lease up to date until shutdown.
pub async fn run(kubelet: Arc<Kubelet>) {
    let Some(client) = kubelet.config.client.clone() else {
        return;
    };
    let doubt = Arc::new(tokio::sync::Notify::new());
    let _restores = kubelet.node.as_ref().map(|node| crate::restores::follow(node, doubt.clone()));
    // A separate task, so that nothing here can delay the heartbeat.
    let heartbeat = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(lease::run(
        client.clone(),
        kubelet.config.node_name.clone(),
        kubelet.config.timings,
        doubt.clone(),
    )));
    register::run(&client, &kubelet).await;
    report::run(client, kubelet, &doubt).await;
    drop(heartbeat);
}
