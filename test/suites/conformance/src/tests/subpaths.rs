//! Parts of volumes whose names come from environment variables.

use std::time::Duration;

use serde_json::{Value, json};

use crate::Cluster;
use crate::container::{create, run, shell, status, with};
use crate::kinds::POD;
use crate::must::must;

tests!(subpaths: expanded, written_to, absolute, outside, mended);

/// Time in which a container would start.
const QUIET: Duration = Duration::from_secs(3);

/// A container with a volume at `/whole`, and at `/part` the directory of it that `SUBPATH` names.
fn container(script: &str, variable: Value) -> Value {
    let mounts = json!([
        {"name": "data", "mountPath": "/part", "subPathExpr": "$(SUBPATH)"}, {"name": "data", "mountPath": "/whole"},
    ]);
    let variable = with(json!({"name": "SUBPATH"}), variable);
    with(shell(script), json!({"env": [variable], "volumeMounts": mounts}))
}

fn volume() -> Value {
    json!({"volumes": [{"name": "data", "emptyDir": {}}]})
}

async fn succeeds(cluster: &Cluster, script: &str) -> anyhow::Result<()> {
    let name = json!({"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}});
    let pod = run(cluster, container(script, name), volume()).await?;
    must(pod["status"]["phase"] == "Succeeded", "the directory MUST be named after the pod", status(&pod))
}

async fn expanded(cluster: &Cluster) -> anyhow::Result<()> {
    succeeds(cluster, "[ -d /whole/one ]").await
}

async fn written_to(cluster: &Cluster) -> anyhow::Result<()> {
    succeeds(cluster, "echo text > /part/file && [ $(cat /whole/one/file) = text ]").await
}

/// The container MUST NOT start with this value.
async fn fails(cluster: &Cluster, value: &str) -> anyhow::Result<()> {
    let mut watch = cluster.of(POD).watch_from_now("").await?;
    create(cluster, container("sleep 3600", json!({"value": value})), volume()).await?;
    let is_refused = |pod: &Value| status(pod)["state"]["waiting"]["reason"] == "CreateContainerConfigError";
    watch.expect("MODIFIED", "the status MUST tell of the wrong path", is_refused).await?;
    watch.expect_none(QUIET, |event| status(&event.object)["state"]["running"].is_object()).await
}

async fn absolute(cluster: &Cluster) -> anyhow::Result<()> {
    fails(cluster, "/tmp").await
}

async fn outside(cluster: &Cluster) -> anyhow::Result<()> {
    fails(cluster, "..").await
}

/// The variable has the value of an annotation that comes later.
async fn mended(cluster: &Cluster) -> anyhow::Result<()> {
    let annotation = json!({"valueFrom": {"fieldRef": {"fieldPath": "metadata.annotations['part']"}}});
    let mut object = container("sleep 3600", annotation);
    object["volumeMounts"][0]["subPathExpr"] = json!("$(SUBPATH)/one");
    create(cluster, object, volume()).await?;
    let pods = cluster.of(POD);
    let waits = |pod: &Value| status(pod)["state"]["waiting"]["reason"] == "CreateContainerConfigError";
    pods.until("one", "the status MUST tell of the wrong path", waits).await?;
    pods.patch("one", &json!({"metadata": {"annotations": {"part": "folder"}}})).await?;
    pods.until("one", "the container MUST start", |pod| status(pod)["state"]["running"].is_object()).await.map(drop)
}
