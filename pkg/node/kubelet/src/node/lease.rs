//! The node's heartbeat: a Lease in `kube-node-lease`.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::tree::typed;
use client::{Api, Handler, Informer};
use component_base::clock::until_beat;
use failover::suspicion::is_suspected;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams, PostParams};
use kubelet_base::failures::within;
use kubelet_base::warn_once;
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::config::Timings;

const NAMESPACE: &str = "kube-node-lease";
/// Retries are quick, because a node without a heartbeat is considered dead.
const RETRY: Duration = Duration::from_millis(500);

/// Notifies `suspected` whenever the node gets the taint of one that the servers cannot reach, until the result is dropped.
pub fn follow_suspicion(node: &Informer<Node>, suspected: Arc<Notify>) -> Handler<Node> {
    node.handle(move |change| {
        if change.new.as_deref().is_some_and(is_suspected) && !change.old.as_deref().is_some_and(is_suspected) {
            suspected.notify_one();
        }
    })
}

/// Renews the Lease until dropped, and at once if the node is `suspected`, which a heartbeat refutes. Notifies `returned`
/// after missed heartbeats, because the node may count as lost.
pub async fn run(
    client: client::Client,
    node: String,
    timings: Timings,
    returned: Arc<Notify>,
    suspected: Arc<Notify>,
) {
    let leases: Api<Lease> = Api::namespaced(client.clone(), NAMESPACE);
    let mut renewed = Instant::now();
    loop {
        if let Err(error) = within(timings.lease_renew / 2, renew(&client, &leases, &node, timings)).await {
            warn_once!((), error, "cannot send the node's heartbeat, retrying");
            tokio::time::sleep(RETRY).await;
            continue;
        }
        let pause = std::mem::replace(&mut renewed, Instant::now()).elapsed();
        if pause > timings.lease_renew * 3 / 2 {
            tracing::info!("the node's heartbeats arrive again after {} s", pause.as_secs());
            returned.notify_one();
        }
        tokio::select! {
            () = tokio::time::sleep(until_beat(timings.lease_renew)) => {}
            () = suspected.notified() => {}
        }
    }
}

async fn renew(client: &client::Client, leases: &Api<Lease>, node: &str, timings: Timings) -> Result<(), kube::Error> {
    let now = apimachinery::time::format_micro(Timestamp::now());
    let mut renewal = json!({"spec": {
        "holderIdentity": node, "leaseDurationSeconds": timings.lease_seconds, "renewTime": now}});
    let lease = match leases.patch(node, &PatchParams::default(), &Patch::Merge(&renewal)).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            renewal["metadata"] = json!({"name": node, "namespace": NAMESPACE});
            leases.create(&PostParams::default(), &typed(&renewal).map_err(kube::Error::SerdeError)?).await?
        }
        renewed => renewed?,
    };
    if lease.metadata.owner_references.is_none() {
        set_owner(client, leases, node).await?;
    }
    Ok(())
}

/// The Lease is deleted with its Node. The first heartbeat may come before the Node exists.
async fn set_owner(client: &client::Client, leases: &Api<Lease>, node: &str) -> Result<(), kube::Error> {
    let Some(found) = Api::<Node>::all(client.clone()).get_opt(node).await? else { return Ok(()) };
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": node, "uid": found.metadata.uid});
    let patch = Patch::Merge(json!({"metadata": {"ownerReferences": [owner]}}));
    leases.patch(node, &PatchParams::default(), &patch).unread().await
}

#[cfg(test)]
mod tests {
    use client::{Informers, WatchScope};
    use component_base::Shutdown;
    use failover::suspicion::TAINT;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_suspected_node_sends_a_heartbeat_at_once() {
        let (beats, mut seen) = tokio::sync::mpsc::channel(8);
        let server = tower::service_fn(move |request: http::Request<kube::client::Body>| {
            let beats = beats.clone();
            async move {
                let spec = json!({"taints": [{"key": TAINT, "effect": "NoSchedule"}]});
                let mut body =
                    json!({"metadata": {"resourceVersion": "5"}, "items": [{"metadata": {"name": "n"}, "spec": spec}]});
                if request.method() == http::Method::PATCH {
                    beats.send(Instant::now()).await.unwrap();
                    body = json!({"metadata": {"ownerReferences": []}});
                } else if request.uri().query().is_some_and(|query| query.contains("watch=true")) {
                    std::future::pending::<()>().await;
                }
                let body = http_body_util::Full::new(bytes::Bytes::from(body.to_string()));
                Ok::<_, std::io::Error>(http::Response::new(body))
            }
        });
        let client = client::in_process(server, "default");
        let suspected = Arc::new(Notify::new());
        tokio::spawn(run(client.clone(), "n".into(), Timings::default(), Arc::default(), suspected.clone()));
        let first = seen.recv().await.unwrap();
        let node = Informers::new(client, Shutdown::new()).get::<Node>(WatchScope::object("", "n"));
        let _following = follow_suspicion(&node, suspected);
        assert_eq!(seen.recv().await, Some(first));
        assert!(seen.recv().await.unwrap() > first);
    }
}
