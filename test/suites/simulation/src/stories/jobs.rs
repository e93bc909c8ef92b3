//! A Job is created, deleted and created again. It must run exactly as many pods as it needs.

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use serde_json::json;

use super::objects::{describe, ensure_status, named, pod_spec};
use super::user::{Checked, User};
use crate::doubts;

const JOB: &str = "jobs/sum";

pub async fn step(user: &User<'_>) -> Result<()> {
    if user.find(JOB).await?.is_some() {
        user.delete_with(JOB, user.one_of(&["Background", "Background", "Foreground"])).await?;
        if user.below(3) == 0 {
            return Ok(());
        }
    }

    let mut template = json!({ "spec": pod_spec("v0") });
    template["spec"]["restartPolicy"] = "Never".into();
    let spec = json!({
        "completions": 1 + user.below(3), "parallelism": 1 + user.below(2), "template": template,
        "completionMode": user.one_of(&["NonIndexed", "Indexed"]),
    });
    user.add("jobs", &named("sum", spec)).await
}

pub async fn check(user: &User<'_>) -> Result<Checked> {
    let Some(job) = user.list_settled("jobs").await?.pop() else {
        return user.ensure_none("pods").await.map(|()| Checked::Nothing);
    };
    ensure!(job["status"]["completionTime"].is_string(), "it is not complete: {}", job["status"]);
    ensure_status(&job, &[("active", 0)])?;

    let pods = user.list_settled("pods").await?;
    for pod in &pods {
        ensure!(pod["metadata"]["ownerReferences"][0]["uid"] == job.uid(), "{} has outlived its Job", pod.name());
        ensure!(pod.finalizers().is_empty(), "{} keeps its finalizer", pod.name());
    }
    if doubts::exist(&user.cluster.history.records(), &format!("/namespaces/{}/pods", user.namespace)) {
        return Ok(Checked::Nothing);
    }

    let completions = usize::try_from(job.i64_at("spec/completions").unwrap_or(0))?;
    ensure_status(&job, &[("succeeded", completions), ("failed", 0)])?;
    ensure!(pods.len() == completions, "it needs {completions}: {}", describe(&pods));
    Ok(Checked::Something)
}
