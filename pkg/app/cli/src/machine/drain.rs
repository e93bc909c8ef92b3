//! Cordons a node and empties it as `kubectl drain` does, but also evicts the pods without a controller.

mod plan;

use std::time::Duration;

use anyhow::bail;
use apimachinery::meta::ObjectExt as _;
use client::{Api, Client, raw};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use self::plan::{DrainPlan, NodeFacts, PodFacts, PodStep};
use crate::volume::cluster::explain;

/// A disruption budget tells only in its answer whether it allows an eviction, so the requests are repeated.
const PAUSE: Duration = Duration::from_millis(500);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

pub async fn set_cordoned(client: &Client, node: &str, is_cordoned: bool) -> anyhow::Result<()> {
    let patch = Patch::Merge(json!({"spec": {"unschedulable": is_cordoned}}));
    Api::<Node>::all(client.clone()).patch(node, &PatchParams::default(), &patch).unread().await.map_err(explain)
}

/// Returns when the pods that the node has now are gone.
pub async fn evict_all(client: &Client, node: &str, patience: Duration) -> anyhow::Result<()> {
    let begun = Instant::now();
    let mut next_report = begun;
    let mut plan = None;
    loop {
        let is_late = begun.elapsed() >= patience;
        match take_steps(client, node, &mut plan).await {
            Ok(pods) if pods.is_empty() => return Ok(()),
            Ok(pods) if is_late => bail!("{node} still has the pods {}", pods.join(", ")),
            Err(error) if is_late => return Err(explain(error)),
            Ok(pods) if Instant::now() >= next_report => {
                eprintln!("Waiting for these pods to end: {}", pods.join(", "));
                next_report = Instant::now() + REPORT_INTERVAL;
            }
            _ => {}
        }
        sleep(PAUSE).await;
    }
}

async fn observe(client: &Client, name: &str) -> kube::Result<NodeFacts> {
    let node = match raw::send(client, "GET", &format!("/api/v1/nodes/{name}"), &Value::Null).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Value::Null,
        found => found?,
    };
    let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{name}");
    let pods = raw::send(client, "GET", &path, &Value::Null).await?;
    Ok(NodeFacts::of(&node, pods.array_at("items")))
}

/// Returns the pods that are left.
async fn take_steps(client: &Client, node: &str, plan: &mut Option<DrainPlan>) -> kube::Result<Vec<String>> {
    let facts = observe(client, node).await?;
    let steps = plan.get_or_insert_with(|| DrainPlan::new(&facts)).steps(&facts);

    let mut left = Vec::new();
    for (step, pod) in steps {
        let is_held = step == PodStep::Evict && !evict(client, pod).await?;
        let why = if is_held { " (its disruption budget forbids the eviction)" } else { "" };
        left.push(format!("{}/{}{why}", pod.namespace, pod.name));
    }
    Ok(left)
}

/// Returns false if a disruption budget forbids it. The UID protects a successor with the same name.
async fn evict(client: &Client, pod: &PodFacts) -> kube::Result<bool> {
    let eviction = json!({
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": pod.name},
        "deleteOptions": {"preconditions": {"uid": pod.uid}},
    });
    let path = format!("/api/v1/namespaces/{}/pods/{}/eviction", pod.namespace, pod.name);
    match raw::send(client, "POST", &path, &eviction).await {
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409 | 429) => Ok(status.code != 429),
        sent => sent.map(|_| true),
    }
}
