//! Taints that evict running pods. They hit every pod of the node, so these tests run alone.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::{NODE, POD};
use crate::must::must;
use crate::samples::{idle, pod_spec};
use crate::visitor::is_ready;

tests!(taints: eviction_after_the_tolerated_time, eviction_cancelled);

/// Starts a pod that tolerates the taint for this time.
async fn begin(cluster: &Cluster, name: &str, seconds: u64) -> anyhow::Result<()> {
    let toleration = json!({
        "key": "kubernetes.io/e2e-evict-taint-key", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds,
    });
    let mut spec = pod_spec(idle());
    spec["tolerations"] = json!([toleration]);
    cluster.of(POD).create(&json!({"metadata": {"name": name}, "spec": spec})).await?;
    cluster.of(POD).until(name, "the pod MUST run", is_ready).await.map(drop)
}

/// Taints every node while `work` runs.
async fn with_taint(cluster: &Cluster, work: impl AsyncFnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let taint = json!({"key": "kubernetes.io/e2e-evict-taint-key", "value": "evictTaintVal", "effect": "NoExecute"});
    let nodes = cluster.of(NODE);
    let names: Vec<String> =
        nodes.items("").await?.iter().filter_map(|n| n["metadata"]["name"].as_str().map(str::to_owned)).collect();
    for name in &names {
        nodes.change(name, |node| crate::samples::push(&mut node["spec"]["taints"], taint.clone())).await?;
    }
    let outcome = work().await;
    for name in &names {
        let remove = |node: &mut Value| {
            if let Some(taints) = node["spec"]["taints"].as_array_mut() {
                taints.retain(|own| own["key"] != taint["key"]);
            }
        };
        nodes.change(name, remove).await?;
    }
    outcome
}

async fn eviction_after_the_tolerated_time(cluster: &Cluster) -> anyhow::Result<()> {
    begin(cluster, "first", 2).await?;
    begin(cluster, "second", 6).await?;
    let mut watch = cluster.of(POD).watch_from_now("").await?;
    let begun = Instant::now();
    with_taint(cluster, async || {
        let first = watch.expect("DELETED", "first", |_| true).await?;
        must(first.name() == "first", "the shorter toleration MUST end first", &json!(first.name()))?;
        watch.expect("DELETED", "second", |_| true).await?;
        let took = begun.elapsed().as_secs();
        must(took >= 5, "the second pod MUST stay for its time", &json!(took))
    })
    .await
}

async fn eviction_cancelled(cluster: &Cluster) -> anyhow::Result<()> {
    begin(cluster, "one", 5).await?;
    let mut watch = cluster.of(POD).watch_from_now("").await?;
    with_taint(cluster, async || Ok(())).await?;
    let is_evicted = |pod: &Value| pod["metadata"].get("deletionTimestamp").is_some();
    watch.expect_none(Duration::from_secs(8), |event| is_evicted(&event.object)).await?;
    cluster.of(POD).get("one").await.map(drop).context("the pod MUST stay")
}
