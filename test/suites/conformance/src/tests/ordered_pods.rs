//! StatefulSets: their pods come, change and go in order.

use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::{NODE, POD, STATEFUL_SET};
use crate::must::{must, must_cover};
use crate::samples::{WEB_2, pod_spec, workload};
use crate::visitor::{is_ready, web_container};
use crate::watch::Watch;

tests!(ordered_pods: scaled_in_order, scaled_at_once, evicted, canary, rolled_and_rolled_back);

/// Time in which the controller would act.
const QUIET: Duration = Duration::from_secs(3);

/// A StatefulSet of web servers, whose readiness the tests control.
fn set(cluster: &Cluster, replicas: u32) -> Value {
    let mut object = workload("web", &cluster.labels(), Some(replicas));
    object["spec"]["serviceName"] = json!("web");
    let mut container = web_container("http", 8080);
    container["readinessProbe"]["failureThreshold"] = json!(1);
    object["spec"]["template"]["spec"] = pod_spec(container);
    object
}

fn ready(replicas: u64) -> impl Fn(&Value) -> bool {
    move |set| set["status"]["readyReplicas"].as_u64().unwrap_or(0) == replicas
}

async fn create(cluster: &Cluster, object: &Value) -> anyhow::Result<()> {
    let replicas = object["spec"]["replicas"].as_u64().unwrap_or_default();
    cluster.of(STATEFUL_SET).create(object).await?;
    cluster.of(STATEFUL_SET).until("web", "all replicas MUST be ready", ready(replicas)).await.map(drop)
}

/// Makes a pod ready or not, and waits until its condition says so.
async fn set_ready(cluster: &Cluster, name: &str, good: bool) -> anyhow::Result<()> {
    let pods = cluster.of(POD);
    cluster.text("GET", &format!("{}/{name}:8080/proxy/set/ready/{good}", pods.path()), "").await?;
    pods.until(name, "the condition MUST follow the probe", |pod| is_ready(pod) == good).await.map(drop)
}

async fn scale(cluster: &Cluster, replicas: u32) -> anyhow::Result<()> {
    cluster.of(STATEFUL_SET).sub("scale").patch("web", &json!({"spec": {"replicas": replicas}})).await.map(drop)
}

/// The next events of this type MUST come in this order.
async fn in_order(watch: &mut Watch, kind: &str, names: [&str; 2]) -> anyhow::Result<()> {
    for name in names {
        let event = watch.expect(kind, name, |_| true).await?;
        must(event.name() == name, &format!("{name} MUST be the next pod"), &event.object["metadata"]["name"])?;
    }
    Ok(())
}

async fn scaled_in_order(cluster: &Cluster) -> anyhow::Result<()> {
    create(cluster, &set(cluster, 1)).await?;
    let mut watch = cluster.of(POD).watch_from_now(&cluster.selector()).await?;
    set_ready(cluster, "web-0", false).await?;
    scale(cluster, 3).await?;
    watch.expect_none(QUIET, |event| event.kind == "ADDED").await?;
    set_ready(cluster, "web-0", true).await?;
    in_order(&mut watch, "ADDED", ["web-1", "web-2"]).await?;
    cluster.of(STATEFUL_SET).until("web", "all replicas MUST be ready", ready(3)).await?;

    set_ready(cluster, "web-0", false).await?;
    scale(cluster, 1).await?;
    watch.expect_none(QUIET, |event| event.object["metadata"].get("deletionTimestamp").is_some()).await?;
    set_ready(cluster, "web-0", true).await?;
    in_order(&mut watch, "DELETED", ["web-2", "web-1"]).await
}

async fn scaled_at_once(cluster: &Cluster) -> anyhow::Result<()> {
    let mut object = set(cluster, 1);
    object["spec"]["podManagementPolicy"] = json!("Parallel");
    create(cluster, &object).await?;
    set_ready(cluster, "web-0", false).await?;
    scale(cluster, 3).await?;
    cluster.of(STATEFUL_SET).until("web", "the others MUST run beside an unready pod", ready(2)).await?;
    set_ready(cluster, "web-1", false).await?;
    scale(cluster, 0).await?;
    cluster.of(POD).until_count(&cluster.selector(), 0).await.map(drop)
}

/// A pod whose host port is taken is rejected by the node, and made again until the port is free.
async fn evicted(cluster: &Cluster) -> anyhow::Result<()> {
    const PORT: u16 = 18_085;
    let nodes = cluster.of(NODE).items("").await?;
    let mut container = web_container("http", 8080);
    container["ports"] = json!([{"containerPort": 8080, "hostPort": PORT}]);
    let mut spec = pod_spec(container);
    // Directly on the node, so that the scheduler does not see the conflict.
    spec["nodeName"] = nodes[0]["metadata"]["name"].clone();
    let pods = cluster.of(POD);
    pods.create(&json!({"metadata": {"name": "first"}, "spec": spec})).await?;
    pods.until("first", "the first pod MUST run", is_ready).await?;
    let mut object = set(cluster, 1);
    object["spec"]["template"]["spec"] = spec;
    let mut watch = pods.watch_from_now(&cluster.selector()).await?;
    cluster.of(STATEFUL_SET).create(&object).await?;
    watch.expect("MODIFIED", "the node MUST reject the pod", |pod| pod["status"]["phase"] == "Failed").await?;
    watch.expect_deleted("web-0").await?;
    watch.expect("ADDED", "the pod MUST be made again", |_| true).await?;
    pods.delete("first").await?;
    cluster.of(STATEFUL_SET).until("web", "the pod MUST run at last", ready(1)).await.map(drop)
}

/// The revisions of the pods by name.
async fn revisions(cluster: &Cluster) -> anyhow::Result<Vec<Value>> {
    let mut revisions = Vec::new();
    for name in ["web-0", "web-1", "web-2"] {
        let pod = cluster.of(POD).until(name, "the pod MUST be ready", is_ready).await?;
        revisions.push(pod["metadata"]["labels"]["controller-revision-hash"].clone());
    }
    Ok(revisions)
}

/// Changes the image, with this partition, and returns the old and the new revision.
async fn update(cluster: &Cluster, partition: u32) -> anyhow::Result<(Value, Value)> {
    let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": partition}});
    let change = |set: &mut Value| {
        set["spec"]["updateStrategy"] = strategy.clone();
        set["spec"]["template"]["spec"]["containers"][0]["image"] = json!(WEB_2);
    };
    cluster.of(STATEFUL_SET).change("web", change).await?;
    let differ = |set: &Value| set["status"]["currentRevision"] != set["status"]["updateRevision"];
    let set = cluster.of(STATEFUL_SET).until("web", "the update MUST have its own revision", differ).await?;
    Ok((set["status"]["currentRevision"].clone(), set["status"]["updateRevision"].clone()))
}

async fn canary(cluster: &Cluster) -> anyhow::Result<()> {
    create(cluster, &set(cluster, 3)).await?;
    let sets = cluster.of(STATEFUL_SET);
    let (old, new) = update(cluster, 3).await?;
    let are = async |expected: [&Value; 3]| {
        let found = revisions(cluster).await?;
        must(found.iter().eq(expected), &format!("the revisions MUST be {expected:?}"), &json!(found))
    };
    are([&old, &old, &old]).await?;
    let phase = async |partition: u32| {
        let patch = json!({"spec": {"updateStrategy": {"rollingUpdate": {"partition": partition}}}});
        sets.patch("web", &patch).await?;
        let updated = |set: &Value| set["status"]["updatedReplicas"] == 3 - partition && ready(3)(set);
        sets.until("web", "pods above the partition MUST be updated", updated).await
    };
    phase(2).await?;
    are([&old, &old, &new]).await?;
    for name in ["web-0", "web-2"] {
        let uid = cluster.of(POD).get(name).await?["metadata"]["uid"].clone();
        cluster.of(POD).delete(name).await?;
        let is_new = |pod: &Value| pod["metadata"]["uid"] != uid && is_ready(pod);
        cluster.of(POD).until(name, "a deleted pod MUST come back", is_new).await?;
    }
    are([&old, &old, &new]).await?;
    phase(1).await?;
    are([&old, &new, &new]).await?;
    phase(0).await?;
    are([&new, &new, &new]).await
}

async fn rolled_and_rolled_back(cluster: &Cluster) -> anyhow::Result<()> {
    let object = set(cluster, 3);
    create(cluster, &object).await?;
    let sets = cluster.of(STATEFUL_SET);
    let mut watch = cluster.of(POD).watch_from_now(&cluster.selector()).await?;
    let (old, new) = update(cluster, 0).await?;
    let is_done = |revision: Value| {
        move |set: &Value| {
            let status = &set["status"];
            status["currentRevision"] == revision && status["updateRevision"] == revision && ready(3)(set)
        }
    };
    sets.until("web", "all pods MUST be updated", is_done(new)).await?;
    in_order(&mut watch, "ADDED", ["web-2", "web-1"]).await?;
    sets.change("web", |set| set["spec"]["template"] = object["spec"]["template"].clone()).await?;
    let done = sets.until("web", "the rollback MUST use the first revision again", is_done(old)).await?;
    must_cover(&done, &json!({"status": {"replicas": 3}}), "all replicas MUST be left").context("after the rollback")
}
