//! A Job is created, deleted and created again. It must run exactly as many pods as it needs.

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use async_trait::async_trait;
use serde_json::{Value, json};

use super::{State, Story, User, View, pod};
use crate::races::state::{describe, ensure_status};

#[derive(Default)]
pub struct Jobs {
    /// Of the Job that exists.
    completions: Option<usize>,
}

#[async_trait(?Send)]
impl Story for Jobs {
    async fn step(&mut self, user: &mut User, _: &State) {
        if self.completions.take().is_some() {
            return user.delete("jobs/sum", "Background").await;
        }

        let completions = 1 + user.below(3);
        let mut template = json!({ "spec": pod("sum", "steady")["spec"] });
        template["spec"]["restartPolicy"] = "Never".into();
        let spec = json!({
            "completions": completions, "parallelism": 1 + user.below(2), "template": template,
            "completionMode": user.one_of(&["NonIndexed", "Indexed"]),
        });
        user.create("jobs", &json!({ "metadata": { "name": "sum" }, "spec": spec })).await;
        self.completions = Some(completions);
    }

    fn check(&self, view: &View<'_>) -> Result<()> {
        let Some(completions) = self.completions else { return view.ensure_none(&["jobs", "pods"]) };
        let job = view.get("jobs", "sum")?;
        ensure_status(job, &[("succeeded", completions), ("failed", 0), ("active", 0)])?;
        ensure!(job["status"]["completionTime"].is_string(), "it is not complete: {}", job["status"]);

        let pods = view.all("pods");
        let is_released = |pod: &&Value| pod.finalizers().is_empty();
        ensure!(
            pods.len() == completions && pods.iter().all(is_released),
            "it needs {completions}:{}",
            describe(&pods)
        );
        Ok(())
    }
}
