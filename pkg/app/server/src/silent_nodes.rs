//! This server's report on the nodes that do not answer its pings. It is written only when it changes.

use std::time::Duration;

use client::{Api, Informers, WatchScope};
use failover::suspicion::{REPORT, report, report_of};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use reachability::SilentNodes;
use serde_json::json;

/// Short, because spare pods wait for the report.
const RETRY: Duration = Duration::from_millis(500);

/// Keeps the report on the Node `name` up to date.
pub async fn publish(informers: Informers, name: String, silent: SilentNodes) -> anyhow::Result<()> {
    let own = informers.get::<Node>(WatchScope::object("", &name));
    let nodes: Api<Node> = Api::all(informers.client().clone());
    let mut node_changes = own.subscribe();
    let mut silent = silent.subscribe();
    loop {
        let wanted = silent.borrow_and_update().as_ref().map(report_of);
        if let Some((wanted, node)) = wanted.zip(own.store().get("", &name))
            && wanted.as_deref() != report(&node)
        {
            let patch = Patch::Merge(json!({"metadata": {"annotations": {REPORT: wanted}}}));
            if let Err(error) = nodes.patch(&name, &PatchParams::default(), &patch).await {
                if client::should_log(REPORT) {
                    tracing::warn!(%error, "cannot report the nodes that this server does not reach, retrying");
                }
                tokio::time::sleep(RETRY).await;
                continue;
            }
        }
        tokio::select! {
            Some(_) = node_changes.next() => {}
            Ok(()) = silent.changed() => {}
            else => return Ok(()),
        }
    }
}
