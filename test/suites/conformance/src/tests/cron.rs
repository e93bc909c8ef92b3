//! CronJobs that are due while their last Job still runs.
//!
//! Each runs every minute. Its status tells of an earlier run, so that the first one is due at once.

use std::time::Duration;

use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::{CORE_EVENT, CRON_JOB, JOB};
use crate::must::must;
use crate::samples::{idle, pod_spec};

tests!(cron: allowed, forbidden, replaced, suspended);

/// Time in which a Job would start.
const QUIET: Duration = Duration::from_secs(5);

async fn begin(cluster: &Cluster, policy: &str, suspend: bool) -> anyhow::Result<()> {
    let mut pod = pod_spec(idle());
    pod["restartPolicy"] = json!("OnFailure");
    let spec = json!({
        "schedule": "*/1 * * * ?", "concurrencyPolicy": policy, "suspend": suspend,
        "jobTemplate": {"metadata": {"labels": {"app": "cron"}}, "spec": {"template": {"spec": pod}}},
    });
    let crons = cluster.of(CRON_JOB);
    crons.create(&json!({"metadata": {"name": "cron"}, "spec": spec})).await?;
    crons.sub("status").patch("cron", &json!({"status": {"lastScheduleTime": "2026-01-02T03:04:00Z"}})).await?;
    Ok(())
}

/// The names of the active Jobs.
async fn active(cluster: &Cluster) -> anyhow::Result<Vec<Value>> {
    let cron = cluster.of(CRON_JOB).get("cron").await?;
    Ok(cron["status"]["active"].as_array().into_iter().flatten().map(|job| job["name"].clone()).collect())
}

/// Waits for the first active Job and returns its name.
async fn first(cluster: &Cluster) -> anyhow::Result<Value> {
    cluster
        .of(CRON_JOB)
        .wait("")?
        .until(async || {
            let active = active(cluster).await?;
            must(active.len() == 1, "the missed run MUST start a Job", &json!(active))?;
            Ok(active[0].clone())
        })
        .await
}

async fn allowed(cluster: &Cluster) -> anyhow::Result<()> {
    begin(cluster, "Allow", false).await?;
    cluster
        .of(CRON_JOB)
        .wait("")?
        .until(async || {
            let active = active(cluster).await?;
            must(active.len() > 1, "Jobs MUST run at the same time", &json!(active))
        })
        .await
}

async fn forbidden(cluster: &Cluster) -> anyhow::Result<()> {
    begin(cluster, "Forbid", false).await?;
    let first = first(cluster).await?;
    cluster
        .of(CORE_EVENT)
        .wait("")?
        .until(async || {
            let events = cluster.of(CORE_EVENT).items("").await?;
            let skipped = events.iter().any(|event| event["reason"] == "JobAlreadyActive");
            must(skipped, "the next run MUST be skipped", &json!(events.len()))
        })
        .await?;
    let active = active(cluster).await?;
    must(active == [first], "only the first Job MUST run", &json!(active))
}

async fn replaced(cluster: &Cluster) -> anyhow::Result<()> {
    begin(cluster, "Replace", false).await?;
    let first = first(cluster).await?;
    cluster
        .of(CRON_JOB)
        .wait("")?
        .until(async || {
            let active = active(cluster).await?;
            must(active.len() == 1 && active[0] != first, "a newer Job MUST replace the first", &json!(active))
        })
        .await?;
    cluster.of(JOB).until_gone(first.as_str().unwrap_or_default()).await
}

async fn suspended(cluster: &Cluster) -> anyhow::Result<()> {
    let mut watch = cluster.of(JOB).watch_from_now("").await?;
    begin(cluster, "Allow", true).await?;
    watch.expect_quiet(QUIET).await?;
    cluster.of(CRON_JOB).patch("cron", &json!({"spec": {"suspend": false}})).await?;
    watch.expect("ADDED", "the Job of a resumed CronJob", |_| true).await.map(drop)
}
