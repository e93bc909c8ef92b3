//! Jobs whose tasks succeed, fail and are disrupted.

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::{JOB, PERSISTENT_VOLUME_CLAIM, POD};
use crate::must::{must, must_cover};
use crate::samples::{BUSYBOX, pod_spec};
use crate::visitor::is_ready;

tests!(jobs:
    local_restarts, adopted_and_released, disruptions_ignored, failed_by_exit_code, indexed, backoff_of_each_index,
    index_failed_by_exit_code, too_many_failed_indexes, success_of_all, success_by_count, success_by_index,
);

/// A Job whose pods run a shell script. `more` are further fields of its `spec`.
fn script(script: &str, more: Value) -> Value {
    let mut pod = pod_spec(json!({"name": "task", "image": BUSYBOX, "command": ["sh", "-c", script]}));
    pod["restartPolicy"] = json!("Never");
    let mut spec = json!({"template": {"spec": pod}});
    if let (Some(spec), Value::Object(more)) = (spec.as_object_mut(), more) {
        spec.extend(more);
    }
    json!({"metadata": {"name": "job"}, "spec": spec})
}

/// The reason of a condition that is true.
fn reason<'a>(job: &'a Value, condition: &str) -> Option<&'a Value> {
    let conditions = job["status"]["conditions"].as_array()?;
    conditions.iter().find(|c| c["type"] == condition && c["status"] == "True").map(|c| &c["reason"])
}

/// Runs a Job until it has this condition, and checks its status.
async fn ends(cluster: &Cluster, job: &Value, condition: &str, status: Value) -> anyhow::Result<Value> {
    cluster.of(JOB).create(job).await?;
    let what = format!("the Job MUST get the condition {condition}");
    let ended = cluster.of(JOB).until("job", &what, |job| reason(job, condition).is_some()).await?;
    must_cover(&ended["status"], &status, "the status MUST tell the outcome of the tasks")?;
    Ok(ended)
}

async fn local_restarts(cluster: &Cluster) -> anyhow::Result<()> {
    let first_fails = "[ -e /data/begun ] || { touch /data/begun; exit 1; }";
    let mut job = script(first_fails, json!({"completions": 4, "parallelism": 2}));
    let pod = &mut job["spec"]["template"]["spec"];
    pod["restartPolicy"] = json!("OnFailure");
    pod["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    pod["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    ends(cluster, &job, "Complete", json!({"succeeded": 4})).await.map(drop)
}

async fn adopted_and_released(cluster: &Cluster) -> anyhow::Result<()> {
    let pods = cluster.of(POD);
    cluster.of(JOB).create(&script("sleep 3600", json!({"completions": 2, "parallelism": 2}))).await?;
    let active = pods.until_count("job-name=job", 2).await?;
    let name = active[0]["metadata"]["name"].as_str().context("a name")?;
    pods.until(name, "the pod MUST run", is_ready).await?;
    let is_owned = |pod: &Value| pod["metadata"]["ownerReferences"][0]["kind"] == "Job";
    pods.patch(name, &json!({"metadata": {"ownerReferences": null}})).await?;
    pods.until(name, "the Job MUST adopt the orphan", is_owned).await?;
    pods.change(name, |pod| pod["metadata"]["labels"] = json!({})).await?;
    pods.until(name, "the Job MUST release the pod", |pod| !is_owned(pod)).await.map(drop)
}

/// Each task waits at its first attempt until its pod is evicted. The second attempt finds the trace of the first.
async fn disruptions_ignored(cluster: &Cluster) -> anyhow::Result<()> {
    let request = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    cluster.of(PERSISTENT_VOLUME_CLAIM).create(&json!({"metadata": {"name": "traces"}, "spec": request})).await?;
    let waits = "[ -e /data/$JOB_COMPLETION_INDEX ] || { touch /data/$JOB_COMPLETION_INDEX; sleep 3600; }";
    let ignore = json!([{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}]);
    let mut job = script(
        waits,
        json!({
            "completions": 2, "parallelism": 2, "completionMode": "Indexed", "backoffLimit": 0,
            "podFailurePolicy": {"rules": ignore},
        }),
    );
    let pod = &mut job["spec"]["template"]["spec"];
    pod["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "traces"}}]);
    pod["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    // Ready as soon as the trace is there.
    let look = json!({"command": ["sh", "-c", "ls /data/$JOB_COMPLETION_INDEX"]});
    let probe = json!({"exec": look, "periodSeconds": 1, "timeoutSeconds": 30});
    pod["containers"][0]["readinessProbe"] = probe;
    let jobs = cluster.of(JOB);
    let pods = cluster.of(POD);
    jobs.create(&job).await?;
    for pod in pods.until_count("job-name=job", 2).await? {
        let name = pod["metadata"]["name"].as_str().context("a name")?;
        pods.until(name, "the task MUST begin", is_ready).await?;
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
        pods.sub("eviction").create_for(name, &eviction).await?;
    }
    jobs.until("job", "evictions MUST NOT count as failures", |job| reason(job, "Complete").is_some()).await.map(drop)
}

/// A rule for tasks that exit with 42.
fn policy(action: &str) -> Value {
    json!({"rules": [{"action": action, "onExitCodes": {"operator": "In", "values": [42]}}]})
}

async fn failed_by_exit_code(cluster: &Cluster) -> anyhow::Result<()> {
    let spec = json!({
        "completions": 2, "parallelism": 2, "completionMode": "Indexed", "podFailurePolicy": policy("FailJob"),
    });
    let job = script("[ $JOB_COMPLETION_INDEX != 0 ] || exit 42; sleep 3600", spec);
    let failed = ends(cluster, &job, "Failed", json!({})).await?;
    let reason = reason(&failed, "Failed");
    must(reason.is_some_and(|reason| reason == "PodFailurePolicy"), "the policy MUST be the reason", &failed)
}

async fn indexed(cluster: &Cluster) -> anyhow::Result<()> {
    let spec = json!({"completions": 4, "parallelism": 2, "completionMode": "Indexed"});
    let job = script("[ $(hostname) = job-$JOB_COMPLETION_INDEX ]", spec);
    ends(cluster, &job, "Complete", json!({"succeeded": 4, "completedIndexes": "0-3"})).await?;
    let pods = cluster.of(POD).until_count("job-name=job", 4).await?;
    let index = |pod: &Value| pod["metadata"]["annotations"]["batch.kubernetes.io/job-completion-index"].clone();
    let mut indexes: Vec<String> = pods.iter().map(|pod| index(pod).as_str().unwrap_or_default().to_owned()).collect();
    indexes.sort();
    must(indexes == ["0", "1", "2", "3"], "every pod MUST have its own index", &json!(indexes))
}

/// Tasks with an odd index fail with this exit code.
fn odd_fail(code: u8, more: Value) -> Value {
    let mut spec = json!({"completions": 4, "parallelism": 4, "completionMode": "Indexed", "backoffLimitPerIndex": 1});
    if let (Some(spec), Value::Object(more)) = (spec.as_object_mut(), more) {
        spec.extend(more);
    }
    script(&format!("[ $((JOB_COMPLETION_INDEX % 2)) = 0 ] || exit {code}"), spec)
}

async fn backoff_of_each_index(cluster: &Cluster) -> anyhow::Result<()> {
    let status = json!({"succeeded": 2, "failed": 4, "completedIndexes": "0,2", "failedIndexes": "1,3"});
    ends(cluster, &odd_fail(1, json!({})), "Failed", status).await.map(drop)
}

async fn index_failed_by_exit_code(cluster: &Cluster) -> anyhow::Result<()> {
    let status = json!({"succeeded": 2, "failed": 2, "completedIndexes": "0,2", "failedIndexes": "1,3"});
    let job = odd_fail(42, json!({"podFailurePolicy": policy("FailIndex")}));
    ends(cluster, &job, "Failed", status).await.map(drop)
}

async fn too_many_failed_indexes(cluster: &Cluster) -> anyhow::Result<()> {
    let spec = json!({
        "completions": 10, "parallelism": 1, "completionMode": "Indexed", "backoffLimitPerIndex": 0, "maxFailedIndexes": 1,
    });
    let status = json!({"failed": 2, "failedIndexes": "0,1"});
    let failed = ends(cluster, &script("exit 1", spec), "Failed", status).await?;
    let reason = reason(&failed, "Failed");
    must(reason.is_some_and(|r| r == "MaxFailedIndexesExceeded"), "the limit MUST be the reason", &failed)
}

/// A Job of two tasks that succeeds by a rule. The tasks run `task`.
async fn success(cluster: &Cluster, task: &str, rule: Value, status: Value) -> anyhow::Result<()> {
    let spec = json!({
        "completions": 2, "parallelism": 2, "completionMode": "Indexed", "successPolicy": {"rules": [rule]},
    });
    let complete = ends(cluster, &script(task, spec), "Complete", status).await?;
    let reason = reason(&complete, "SuccessCriteriaMet");
    must(reason.is_some_and(|reason| reason == "SuccessPolicy"), "the policy MUST be the reason", &complete)
}

/// Only the first task ends.
const FIRST_ENDS: &str = "[ $JOB_COMPLETION_INDEX = 0 ] || sleep 3600";

async fn success_of_all(cluster: &Cluster) -> anyhow::Result<()> {
    let status = json!({"succeeded": 2, "completedIndexes": "0,1"});
    success(cluster, "true", json!({"succeededIndexes": "0,1"}), status).await
}

async fn success_by_count(cluster: &Cluster) -> anyhow::Result<()> {
    success(cluster, FIRST_ENDS, json!({"succeededCount": 1}), json!({"succeeded": 1, "completedIndexes": "0"})).await
}

async fn success_by_index(cluster: &Cluster) -> anyhow::Result<()> {
    success(cluster, FIRST_ENDS, json!({"succeededIndexes": "0"}), json!({"succeeded": 1, "completedIndexes": "0"}))
        .await
}
