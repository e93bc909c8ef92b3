//! Deployments that replace their pods.

use std::collections::BTreeSet;

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::{DEPLOYMENT, POD, REPLICA_SET};
use crate::must::must;
use crate::samples::{idle, template, workload};

tests!(deployments: recreated, rolled, old_sets_removed, scaled_in_proportion, rolled_over);

/// Whether the newest template has all replicas and no other pod is left.
fn is_complete(deployment: &Value) -> bool {
    let spec = &deployment["spec"];
    let status = &deployment["status"];
    status["observedGeneration"] == deployment["metadata"]["generation"]
        && ["replicas", "updatedReplicas", "availableReplicas"].iter().all(|field| status[field] == spec["replicas"])
}

/// A template whose pods never start: their image is missing.
fn stuck(cluster: &Cluster) -> Value {
    let mut container = idle();
    container["image"] = json!("coracle.invalid/missing:test");
    container["imagePullPolicy"] = json!("Never");
    template(&cluster.labels(), container)
}

/// A template that differs from the first.
fn changed(cluster: &Cluster) -> Value {
    let mut container = idle();
    container["command"] = json!(["sleep", "7200"]);
    template(&cluster.labels(), container)
}

async fn recreated(cluster: &Cluster) -> anyhow::Result<()> {
    let deployments = cluster.of(DEPLOYMENT);
    let pods = cluster.of(POD);
    let mut object = workload("web", &cluster.labels(), Some(2));
    object["spec"]["strategy"] = json!({"type": "Recreate"});
    deployments.create(&object).await?;
    deployments.until("web", "the pods MUST run", is_complete).await?;
    let selector = cluster.selector();
    let old = pods.until_count(&selector, 2).await?;
    let mut old: BTreeSet<String> =
        old.iter().filter_map(|pod| pod["metadata"]["name"].as_str().map(str::to_owned)).collect();
    let mut watch = pods.watch_from_now(&selector).await?;
    deployments.patch("web", &json!({"spec": {"template": changed(cluster)}})).await?;
    loop {
        let event = watch.next().await?;
        let has_ended = matches!(event.object["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
        if event.kind == "ADDED" {
            must(old.is_empty(), "new pods MUST wait until the old ones have ended", &json!(old))?;
            break;
        } else if event.kind == "DELETED" || has_ended {
            old.remove(event.name());
        }
    }
    deployments.until("web", "the new pods MUST run", is_complete).await.map(drop)
}

/// A ReplicaSet that the Deployment `web` adopts, because its labels match.
async fn forerunner(cluster: &Cluster) -> anyhow::Result<()> {
    let sets = cluster.of(REPLICA_SET);
    sets.create(&workload("forerunner", &cluster.labels(), Some(1))).await?;
    sets.until("forerunner", "the pod MUST run", |set| set["status"]["readyReplicas"] == 1).await.map(drop)
}

/// A Deployment with another template than the forerunner.
fn successor(cluster: &Cluster) -> Value {
    let mut object = workload("web", &cluster.labels(), Some(1));
    object["spec"]["template"] = changed(cluster);
    object
}

async fn rolled(cluster: &Cluster) -> anyhow::Result<()> {
    forerunner(cluster).await?;
    cluster.of(DEPLOYMENT).create(&successor(cluster)).await?;
    cluster.of(DEPLOYMENT).until("web", "the new pod MUST replace the old one", is_complete).await?;
    let is_replaced = |set: &Value| {
        set["metadata"]["ownerReferences"][0]["name"] == "web"
            && set["spec"]["replicas"] == 0
            && set["status"]["replicas"] == 0
    };
    cluster.of(REPLICA_SET).until("forerunner", "the old set MUST be adopted and empty", is_replaced).await.map(drop)
}

async fn old_sets_removed(cluster: &Cluster) -> anyhow::Result<()> {
    forerunner(cluster).await?;
    let mut object = successor(cluster);
    object["spec"]["revisionHistoryLimit"] = json!(0);
    cluster.of(DEPLOYMENT).create(&object).await?;
    cluster.of(REPLICA_SET).until_gone("forerunner").await?;
    cluster.of(REPLICA_SET).until_count(&cluster.selector(), 1).await.map(drop)
}

/// Waits until the two ReplicaSets of a Deployment have these sizes, the larger one first.
async fn until_sizes(cluster: &Cluster, expected: [u64; 2]) -> anyhow::Result<()> {
    cluster
        .of(REPLICA_SET)
        .wait(&cluster.selector())?
        .until(async || {
            let sets = cluster.of(REPLICA_SET).items(&cluster.selector()).await?;
            let mut sizes: Vec<u64> = sets.iter().filter_map(|set| set["spec"]["replicas"].as_u64()).collect();
            sizes.sort_unstable_by(|a, b| b.cmp(a));
            must(sizes == expected, &format!("the old and the new set MUST have {expected:?} replicas"), &json!(sizes))
        })
        .await
}

async fn scaled_in_proportion(cluster: &Cluster) -> anyhow::Result<()> {
    let deployments = cluster.of(DEPLOYMENT);
    let mut object = workload("web", &cluster.labels(), Some(10));
    object["spec"]["strategy"] =
        json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 3, "maxUnavailable": 2}});
    deployments.create(&object).await?;
    deployments.until("web", "the pods MUST run", is_complete).await?;
    deployments.patch("web", &json!({"spec": {"template": stuck(cluster)}})).await?;
    until_sizes(cluster, [8, 5]).await?;
    deployments.sub("scale").patch("web", &json!({"spec": {"replicas": 30}})).await?;
    until_sizes(cluster, [20, 13]).await
}

async fn rolled_over(cluster: &Cluster) -> anyhow::Result<()> {
    forerunner(cluster).await?;
    let deployments = cluster.of(DEPLOYMENT);
    let sets = cluster.of(REPLICA_SET);
    let mut object = successor(cluster);
    object["spec"]["template"] = stuck(cluster);
    object["spec"]["strategy"] =
        json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}});
    deployments.create(&object).await?;
    deployments.until("web", "the rollout MUST begin", |d| d["status"]["updatedReplicas"] == 1).await?;
    deployments.patch("web", &json!({"spec": {"template": changed(cluster)}})).await?;
    deployments.until("web", "the next template MUST take over", is_complete).await?;
    let all = sets.until_count(&cluster.selector(), 3).await?;
    let with_pods: Vec<&Value> = all.iter().filter(|set| set["spec"]["replicas"] != 0).collect();
    let newest = with_pods.first().context("one set MUST have the pod")?;
    let command = &newest["spec"]["template"]["spec"]["containers"][0]["command"][1];
    must(with_pods.len() == 1 && command == "7200", "only the newest set MUST have pods", &json!(with_pods))
}
