//! Containers that run before the others.

use serde_json::{Value, json};

use crate::Cluster;
use crate::container::{create, shell, status, with};
use crate::kinds::POD;
use crate::must::must;
use crate::samples::idle;

tests!(init_containers: before_a_lasting_pod, before_a_task, failure_ends_a_task, failure_holds_up_a_lasting_pod);

/// Creates a pod with two init containers and these main container and restart policy.
async fn begin(cluster: &Cluster, scripts: [&str; 2], main: Value, policy: &str) -> anyhow::Result<()> {
    let named = |name: &str, script: &str| with(shell(script), json!({"name": name}));
    let init = [named("init1", scripts[0]), named("init2", scripts[1])];
    create(cluster, main, json!({"initContainers": init, "restartPolicy": policy})).await.map(drop)
}

/// Whether both init containers have succeeded.
fn is_initialized(pod: &Value) -> bool {
    let all = pod["status"]["initContainerStatuses"].as_array();
    all.is_some_and(|all| all.len() == 2 && all.iter().all(|c| c["state"]["terminated"]["exitCode"] == 0))
}

/// Whether the main container has never run.
fn has_not_run(pod: &Value) -> bool {
    let state = &status(pod)["state"];
    state["running"].is_null() && state["terminated"].is_null() && status(pod)["restartCount"] == 0
}

async fn before_a_lasting_pod(cluster: &Cluster) -> anyhow::Result<()> {
    begin(cluster, ["true", "true"], idle(), "Always").await?;
    let runs = |pod: &Value| is_initialized(pod) && pod["status"]["phase"] == "Running";
    cluster.of(POD).until("one", "the pod MUST run after its init containers", runs).await.map(drop)
}

async fn before_a_task(cluster: &Cluster) -> anyhow::Result<()> {
    begin(cluster, ["true", "true"], shell("true"), "Never").await?;
    let done = |pod: &Value| is_initialized(pod) && pod["status"]["phase"] == "Succeeded";
    cluster.of(POD).until("one", "the pod MUST succeed after its init containers", done).await.map(drop)
}

async fn failure_ends_a_task(cluster: &Cluster) -> anyhow::Result<()> {
    begin(cluster, ["true", "false"], shell("true"), "Never").await?;
    let failed = |pod: &Value| pod["status"]["phase"] == "Failed";
    let pod = cluster.of(POD).until("one", "the pod MUST fail", failed).await?;
    must(has_not_run(&pod), "the main container MUST NOT start", status(&pod))
}

async fn failure_holds_up_a_lasting_pod(cluster: &Cluster) -> anyhow::Result<()> {
    begin(cluster, ["false", "true"], idle(), "Always").await?;
    let again = |pod: &Value| pod["status"]["initContainerStatuses"][0]["restartCount"].as_u64() >= Some(2);
    let pod = cluster.of(POD).until("one", "the init container MUST be tried again", again).await?;
    must(pod["status"]["phase"] == "Pending" && has_not_run(&pod), "the main container MUST wait", status(&pod))
}
