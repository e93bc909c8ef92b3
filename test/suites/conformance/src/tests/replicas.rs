//! ReplicaSets and ReplicationControllers: which pods they count as theirs, and what these serve.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::quota::make as make_quota;
use crate::Cluster;
use crate::kinds::{Kind, POD, REPLICA_SET, REPLICATION_CONTROLLER};
use crate::samples::{controller, pod, workload};
use crate::visitor::web_container;
use crate::wait::eventually;

tests!(replicas:
    set_adopts_and_releases, controller_adopts, controller_releases, set_serves, controller_serves, quota_exceeded,
);

fn is_owned(pod: &Value) -> bool {
    pod["metadata"]["ownerReferences"][0]["name"] == "web"
}

async fn adopts(cluster: &Cluster, kind: Kind, object: &Value) -> anyhow::Result<()> {
    let pods = cluster.of(POD);
    pods.create(&pod("orphan", &cluster.labels())).await?;
    cluster.of(kind).create(object).await?;
    pods.until("orphan", "the orphan MUST be adopted", is_owned).await?;
    pods.until_count(&cluster.selector(), 1).await.map(drop)
}

async fn releases(cluster: &Cluster, kind: Kind, object: &Value) -> anyhow::Result<()> {
    let pods = cluster.of(POD);
    if cluster.of(kind).items("").await?.is_empty() {
        cluster.of(kind).create(object).await?;
    }
    let own = pods.until_count(&cluster.selector(), 1).await?;
    let name = own[0]["metadata"]["name"].as_str().context("a name")?;
    pods.patch(name, &json!({"metadata": {"labels": {"conformance": "other"}}})).await?;
    pods.until(name, "a pod that no longer matches MUST be released", |pod| !is_owned(pod)).await?;
    pods.until_count(&cluster.selector(), 1).await.map(drop)
}

async fn set_adopts_and_releases(cluster: &Cluster) -> anyhow::Result<()> {
    let set = workload("web", &cluster.labels(), Some(1));
    adopts(cluster, REPLICA_SET, &set).await?;
    releases(cluster, REPLICA_SET, &set).await
}

async fn controller_adopts(cluster: &Cluster) -> anyhow::Result<()> {
    adopts(cluster, REPLICATION_CONTROLLER, &controller("web", &cluster.labels(), 1)).await
}

async fn controller_releases(cluster: &Cluster) -> anyhow::Result<()> {
    releases(cluster, REPLICATION_CONTROLLER, &controller("web", &cluster.labels(), 1)).await
}

/// Each replica responds with its own name.
async fn serves(cluster: &Cluster, kind: Kind, mut object: Value) -> anyhow::Result<()> {
    object["spec"]["template"]["spec"]["containers"] = json!([web_container("http", 8080)]);
    cluster.of(kind).create(&object).await?;
    cluster.of(kind).until("web", "the replicas MUST be ready", |o| o["status"]["readyReplicas"] == 2).await?;
    for pod in cluster.of(POD).until_count(&cluster.selector(), 2).await? {
        let name = pod["metadata"]["name"].as_str().context("a name")?;
        let path = format!("{}/{name}:8080/proxy/hostname", cluster.of(POD).path());
        let response = eventually(async || cluster.text("GET", &path, "").await).await?;
        ensure!(response.trim() == name, "{name} MUST respond with its name, not {response:?}");
    }
    Ok(())
}

async fn set_serves(cluster: &Cluster) -> anyhow::Result<()> {
    serves(cluster, REPLICA_SET, workload("web", &cluster.labels(), Some(2))).await
}

async fn controller_serves(cluster: &Cluster) -> anyhow::Result<()> {
    serves(cluster, REPLICATION_CONTROLLER, controller("web", &cluster.labels(), 2)).await
}

async fn quota_exceeded(cluster: &Cluster) -> anyhow::Result<()> {
    make_quota(cluster, "two-pods", json!({"hard": {"pods": "2"}})).await?;
    let controllers = cluster.of(REPLICATION_CONTROLLER);
    controllers.create(&controller("web", &cluster.labels(), 3)).await?;
    let has_failed = |o: &Value| {
        o["status"]["conditions"].as_array().is_some_and(|all| all.iter().any(|c| c["type"] == "ReplicaFailure"))
    };
    controllers.until("web", "the condition MUST tell of the quota", has_failed).await?;
    controllers.sub("scale").patch("web", &json!({"spec": {"replicas": 2}})).await?;
    controllers.until("web", "the condition MUST go", |o| !has_failed(o)).await.map(drop)
}
