//! Empties a node as `kubectl drain` does, but also evicts the pods without a controller.

use std::time::Duration;

use anyhow::ensure;
use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::json;
use client::{Api, Client, raw};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use serde_json::Value;

use crate::local_service::until;
use crate::volume::cluster::explain;

pub fn is_ready(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|one| one.type_ == "Ready" && one.status == "True")
}

pub async fn set_cordoned(client: &Client, node: &str, is_cordoned: bool) -> anyhow::Result<()> {
    let patch = Patch::Merge(json!({"spec": {"unschedulable": is_cordoned}}));
    Api::<Node>::all(client.clone()).patch(node, &PatchParams::default(), &patch).unread().await.map_err(explain)
}

/// A disruption budget tells only in its answer whether it allows an eviction, so the requests are repeated.
pub async fn evict_all(client: &Client, node: &str, patience: Duration) -> anyhow::Result<()> {
    until(patience, async || {
        let left = evict(client, node).await.map_err(explain)?;
        ensure!(left.is_empty(), "{node} still has the pods {}", left.join(", "));
        Ok(())
    })
    .await
}

/// Returns the pods that are left.
async fn evict(client: &Client, node: &str) -> kube::Result<Vec<String>> {
    let is_alive = Api::<Node>::all(client.clone()).get_opt(node).await?.is_some_and(|node| is_ready(&node));
    let pods =
        raw::send(client, "GET", &format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}"), &Value::Null).await?;

    let mut left = Vec::new();
    for pod in pods.array_at("items") {
        // The owner of a static pod is its Node.
        let mut owners = pod.array_at("metadata/ownerReferences").iter();
        let stays = owners.any(|owner| ["DaemonSet", "Node"].contains(&owner.kind()));
        let is_going = !pod["metadata"]["deletionTimestamp"].is_null();
        // A dead node never confirms the end of its pods.
        if stays || (is_going && !is_alive) {
            continue;
        }

        let is_held = !is_going && !request_eviction(client, pod).await?;
        let why = if is_held { " (its disruption budget forbids the eviction)" } else { "" };
        left.push(format!("{}/{}{why}", pod.namespace(), pod.name()));
    }
    Ok(left)
}

/// Returns false if a disruption budget forbids it.
async fn request_eviction(client: &Client, pod: &Value) -> kube::Result<bool> {
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name()}});
    let path = format!("/api/v1/namespaces/{}/pods/{}/eviction", pod.namespace(), pod.name());
    match raw::send(client, "POST", &path, &eviction).await {
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 429) => Ok(status.code == 404),
        sent => sent.map(|_| true),
    }
}
