//! Empties a cordoned node as `kubectl drain` does, but also evicts the pods without a controller.
//!
//! It must not know flags or the terminal. Start reading at [`plan`], which is pure.

mod plan;

use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use client::{Client, raw};
use futures::future::BoxFuture;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::plan::{DrainPlan, NodeFacts, PodFacts, PodStep};

/// A disruption budget tells only in its answer whether it allows an eviction, so the requests are repeated.
const PAUSE: Duration = Duration::from_millis(500);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum DrainError {
    #[error(transparent)]
    Request(Box<kube::Error>),
    #[error("{node} still has the pods {}", .pods.join(", "))]
    PodsLeft { node: String, pods: Vec<String> },
}

/// Returns when the pods that the node has now are gone. Now and then, `report` gets those that are left.
pub fn run<'a>(
    client: &'a Client,
    node: &'a str,
    patience: Duration,
    report: fn(&[String]),
) -> BoxFuture<'a, Result<(), DrainError>> {
    Box::pin(async move {
        let begun = Instant::now();
        let mut next_report = begun;
        let mut plan = None;
        loop {
            let error = match take_steps(client, node, &mut plan).await {
                Ok(pods) if pods.is_empty() => return Ok(()),
                Ok(pods) => DrainError::PodsLeft { node: node.to_owned(), pods },
                Err(error) => DrainError::Request(Box::new(error)),
            };
            if begun.elapsed() >= patience {
                return Err(error);
            }

            if let DrainError::PodsLeft { pods, .. } = &error
                && Instant::now() >= next_report
            {
                report(pods);
                next_report = Instant::now() + REPORT_INTERVAL;
            }
            sleep(PAUSE).await;
        }
    })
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
