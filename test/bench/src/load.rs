//! What the loads share: their size, their objects, and waits.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use e2e::http::Target;
use hyper::Method;
use serde_json::json;

use crate::drive::{Driven, Make, Until, drive};

/// Size of the load. The quick one is for trying things out.
#[derive(Clone, Copy)]
pub struct Size {
    pub creates: usize,
    pub pods: usize,
    pub nodes: usize,
    pub schedule: usize,
    pub definitions: usize,
    pub claims: usize,
}

impl Size {
    pub const FULL: Self =
        Self { creates: 50_000, pods: 10_000, nodes: 1_000, schedule: 5_000, definitions: 1_000, claims: 10_000 };
    pub const QUICK: Self =
        Self { creates: 5_000, pods: 2_000, nodes: 100, schedule: 500, definitions: 100, claims: 1_000 };
}

/// Returns a ConfigMap of 300 bytes. A load creates many, so it is formatted directly.
pub fn config_map(name: &str) -> String {
    let payload = "x".repeat(200);
    format!(
        r#"{{"apiVersion":"v1","kind":"ConfigMap","metadata":{{"name":"{name}"}},"data":{{"payload":"{payload}"}}}}"#
    )
}

/// Creates this many objects, spread over all clients.
pub async fn posts(target: &Target, count: usize, make: impl Make) -> anyhow::Result<Driven> {
    drive(std::slice::from_ref(target), Method::POST, Until::Answers(count), make).await
}

/// Creates pods by name. A load creates many, so they are formatted directly.
pub fn pod_maker(node: Option<&str>) -> impl Fn(&str) -> String + Send + Sync + 'static {
    const NAME: &str = "NAME";
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": NAME, "labels": {"app": "bench"}},
        "spec": {
            "containers": [{"name": "main", "image": "coracle.invalid/busybox:test",
                "resources": {"requests": {"cpu": "10m", "memory": "10Mi"}}}],
            "tolerations": [{"operator": "Exists"}],
            // Selects only the benchmark's own nodes, so that a real node is not asked to run thousands of pods.
            "nodeSelector": {"bench": "true"},
            // A peer may run without the controller that creates tokens.
            "automountServiceAccountToken": false,
        },
    });
    if let Some(node) = node {
        pod["spec"]["nodeName"] = node.into();
    }
    let text = pod.to_string();
    move |name| text.replacen(NAME, name, 1)
}

/// Creates nodes that the scheduler accepts as real.
pub async fn add_nodes(target: &Target, size: Size) -> anyhow::Result<()> {
    let capacity = json!({"cpu": "32", "memory": "64Gi", "pods": "110", "ephemeral-storage": "100Gi"});
    let make = move |i: usize| {
        let name = format!("bench-node-{i:05}");
        let zone = format!("zone-{}", i % 3);
        let node = json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": {"name": name, "labels": {"bench": "true", "kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}},
            "status": {"capacity": capacity, "allocatable": capacity, "conditions": [{"type": "Ready", "status": "True"}]},
        });
        ("/api/v1/nodes".to_owned(), node.to_string())
    };
    posts(target, size.nodes, make).await.map(drop)
}

/// Waits until every pod has a node.
pub async fn until_scheduled(target: &Target, pods: &str) -> anyhow::Result<()> {
    let waiting = format!("{pods}?fieldSelector=spec.nodeName%3D&limit=1");
    let placed = until(Duration::from_secs(300), async || {
        let list = target.connect().await?.call(Method::GET, &waiting, "").await?;
        let list: serde_json::Value = serde_json::from_slice(&list)?;
        Ok(list["items"].as_array().is_none_or(Vec::is_empty))
    });
    placed.await.context("pods were left unscheduled")
}

/// Deletes the objects of a load. If that exceeds the server's request timeout, tries again.
pub async fn discard(target: &Target, collection: &str) -> anyhow::Result<()> {
    for _ in 0..20 {
        let (status, _) = target.connect().await?.exchange(Method::DELETE, collection, "").await?;
        if status.is_success() {
            return Ok(());
        }
    }
    bail!("{collection} cannot be deleted")
}

/// Checks a condition until it holds, for at most `limit`.
pub async fn until(limit: Duration, mut holds: impl AsyncFnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let deadline = Instant::now() + limit;
    while !holds().await? {
        ensure!(Instant::now() < deadline, "not within {limit:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}
