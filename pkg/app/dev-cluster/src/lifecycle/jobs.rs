//! Suspends Jobs while the nodes are down. A Job would count each pod that stops as a failure, or as a success if its
//! program ends cleanly, and its deadline would pass. A file of the cluster lists those that the next start resumes.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use client::{Client, raw};
use component_base::backoff::Backoff;
use component_base::durable;
use futures::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::record::{self, DevCluster};

/// After a start, a webhook for Jobs may need this long.
const LIMIT: Duration = Duration::from_secs(30);
const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);
const AT_ONCE: usize = 16;
const OWN_CONTROLLER: &str = "kubernetes.io/job-controller";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SuspendedJob {
    path: String,
    uid: String,
}

fn file(cluster: &DevCluster) -> PathBuf {
    cluster.directory.join("suspended-jobs.json")
}

/// A failure does not hold up the stop.
pub(super) async fn suspend(cluster: &DevCluster) {
    if !super::change::answers(cluster).await {
        return;
    }

    let work = async {
        let client = client::from_kubeconfig(&cluster.own_kubeconfig()).await?;
        let list: Value = raw::get_object(&client, "/apis/batch/v1/jobs").await?.unwrap_or_default();
        let running: Vec<_> = list["items"].as_array().into_iter().flatten().filter_map(to_suspend).collect();
        if running.is_empty() {
            return Ok(());
        }

        let earlier: Vec<SuspendedJob> = record::read_or_default(&file(cluster))?;
        let all: Vec<_> = earlier.iter().filter(|job| !running.contains(job)).chain(&running).collect();
        durable::write_private(&file(cluster), &serde_json::to_vec(&all)?)?;
        set_all(&client, &running, true).await
    };
    if let Err(error) = work.await {
        tracing::warn!("a Job may count its pods as failed: {error:#}");
    }
}

/// After a failure, the next start tries again.
pub(super) async fn resume(cluster: &DevCluster) {
    if !file(cluster).exists() {
        return;
    }

    let work = async {
        let client = client::from_kubeconfig(&cluster.own_kubeconfig()).await?;
        set_all(&client, &record::read_or_default::<Vec<_>>(&file(cluster))?, false).await?;
        anyhow::Ok(std::fs::remove_file(file(cluster))?)
    };
    if let Err(error) = work.await {
        tracing::warn!("a Job stays suspended until the next `coracle dev start {}`: {error:#}", cluster.name);
    }
}

fn has_condition(job: &Value, kinds: &[&str]) -> bool {
    let mut conditions = job["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|it| it["status"] == "True" && kinds.iter().any(|kind| it["type"] == *kind))
}

fn is_ending(job: &Value) -> bool {
    has_condition(job, &["Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"])
        || !job["metadata"]["deletionTimestamp"].is_null()
}

fn to_suspend(job: &Value) -> Option<SuspendedJob> {
    let is_foreign = job["spec"]["managedBy"].as_str().is_some_and(|controller| controller != OWN_CONTROLLER);
    if is_ending(job) || is_foreign || job["spec"]["suspend"] == true {
        return None;
    }
    let text = |key: &str| job["metadata"][key].as_str();
    let path = format!("/apis/batch/v1/namespaces/{}/jobs/{}", text("namespace")?, text("name")?);
    Some(SuspendedJob { path, uid: text("uid")?.to_owned() })
}

/// One Job's error holds up no other.
async fn set_all(client: &Client, jobs: &[SuspendedJob], is_suspended: bool) -> anyhow::Result<()> {
    let deadline = tokio::time::Instant::now() + LIMIT;
    let one = async |job: &SuspendedJob| {
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        loop {
            match tokio::time::timeout(LIMIT, set(client, job, is_suspended)).await.map_err(Into::into).flatten() {
                Err(_) if tokio::time::Instant::now() < deadline => backoff.wait().await,
                outcome => return outcome.with_context(|| job.path.clone()),
            }
        }
    };
    let outcomes: Vec<_> = stream::iter(jobs).map(one).buffer_unordered(AT_ONCE).collect().await;
    outcomes.into_iter().collect()
}

/// Fails while a suspended Job still counts on its pods.
async fn set(client: &Client, wanted: &SuspendedJob, is_suspended: bool) -> anyhow::Result<()> {
    let job: Option<Value> = raw::get_object(client, &wanted.path).await?;
    let Some(job) = job.filter(|job| job["metadata"]["uid"] == *wanted.uid && !is_ending(job)) else { return Ok(()) };
    if job["spec"]["suspend"] != is_suspended {
        let patch = json!({"metadata": {"uid": wanted.uid}, "spec": {"suspend": is_suspended}});
        raw::send(client, "PATCH", &wanted.path, &patch).await?;
    }

    let has_let_go = has_condition(&job, &["Suspended"]) && job["status"]["active"].as_u64().unwrap_or(0) == 0;
    ensure!(has_let_go || !is_suspended, "its controller has not suspended it");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_running_jobs_are_suspended_and_so_resumed() {
        let is_chosen = |spec: Value, condition: &str| {
            let status = json!({"conditions": [{"type": condition, "status": "True"}]});
            to_suspend(
                &json!({"metadata": {"namespace": "a", "name": "b", "uid": "c"}, "spec": spec, "status": status}),
            )
            .is_some()
        };
        assert!(is_chosen(json!({"suspend": false}), "") && is_chosen(json!({"managedBy": OWN_CONTROLLER}), ""));
        assert!(!is_chosen(json!({"suspend": true}), "") && !is_chosen(json!({"managedBy": "example.com/queue"}), ""));
        assert!(!is_chosen(json!({}), "Complete") && !is_chosen(json!({}), "FailureTarget"));
    }
}
