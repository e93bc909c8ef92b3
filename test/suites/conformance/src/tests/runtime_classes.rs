//! Pods that ask for a RuntimeClass. The node need not have its handler.

use serde_json::{Value, json};

use crate::Cluster;
use crate::container::with;
use crate::kinds::{POD, RUNTIME_CLASS};
use crate::must::{must, must_refuse};
use crate::samples::{idle, pod_spec};

tests!(runtime_classes: missing, deleted, scheduled, scheduled_with_overhead);

fn pod(cluster: &Cluster) -> Value {
    let spec = with(pod_spec(idle()), json!({"runtimeClassName": cluster.unique}));
    json!({"metadata": {"name": "one"}, "spec": spec})
}

async fn class(cluster: &Cluster, more: Value) -> anyhow::Result<()> {
    let class = json!({"metadata": {"name": cluster.unique, "labels": cluster.labels()}, "handler": "test-handler"});
    cluster.of(RUNTIME_CLASS).create(&with(class, more)).await.map(drop)
}

async fn missing(cluster: &Cluster) -> anyhow::Result<()> {
    must_refuse(cluster.of(POD).create(&pod(cluster)).await, 403, "a pod whose RuntimeClass is missing").map(drop)
}

async fn deleted(cluster: &Cluster) -> anyhow::Result<()> {
    class(cluster, json!({})).await?;
    cluster.of(RUNTIME_CLASS).delete(&cluster.unique).await?;
    cluster.of(RUNTIME_CLASS).until_gone(&cluster.unique).await?;
    // Admission learns of the deletion a moment later.
    crate::wait::eventually(async || {
        let mut pod = pod(cluster);
        pod["spec"]["schedulerName"] = json!("nobody");
        let outcome = cluster.of(POD).create(&pod).await;
        if outcome.is_ok() {
            cluster.of(POD).delete("one").await?;
        }
        must_refuse(outcome, 403, "a pod whose RuntimeClass was deleted").map(drop)
    })
    .await
}

/// Creates a class and a pod of it, and waits until the pod is scheduled.
async fn is_scheduled(cluster: &Cluster, more: Value, overhead: &Value) -> anyhow::Result<()> {
    class(cluster, more).await?;
    let created = crate::wait::eventually(async || cluster.of(POD).create(&pod(cluster)).await).await?;
    must(created["spec"]["overhead"] == *overhead, "the pod MUST have the overhead of its class", &created["spec"])?;
    cluster.of(POD).until("one", "the pod MUST be scheduled", |pod| pod["spec"]["nodeName"].is_string()).await?;
    cluster.of(RUNTIME_CLASS).delete(&cluster.unique).await.map(drop)
}

async fn scheduled(cluster: &Cluster) -> anyhow::Result<()> {
    is_scheduled(cluster, json!({}), &Value::Null).await
}

async fn scheduled_with_overhead(cluster: &Cluster) -> anyhow::Result<()> {
    let fixed = json!({"cpu": "10m", "memory": "1Mi"});
    is_scheduled(cluster, json!({"overhead": {"podFixed": fixed}}), &fixed).await
}
