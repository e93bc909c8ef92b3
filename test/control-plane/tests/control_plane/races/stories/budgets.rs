//! Somebody evicts pods as fast as a disruption budget allows. It must never allow too much, and must recover.

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use async_trait::async_trait;
use serde_json::json;

use super::{State, Story, User, View, workload};
use crate::races::state::{describe, ensure_status, is_ready};

const REPLICAS: usize = 3;

#[derive(Default)]
pub struct Budget {
    /// The pods after an eviction that left too few.
    breach: Option<String>,
}

#[async_trait(?Send)]
impl Story for Budget {
    async fn begin(&mut self, user: &mut User) {
        let mut spec = json!({ "selector": { "matchLabels": { "app": "web" } } });
        let (member, count) = user.one_of(&[("minAvailable", REPLICAS - 1), ("maxUnavailable", 1)]);
        spec[member] = count.into();
        user.create("poddisruptionbudgets", &json!({ "metadata": { "name": "b" }, "spec": spec })).await;
        user.create("deployments", &workload("web", REPLICAS, "steady")).await;
    }

    async fn step(&mut self, user: &mut User, _: &State) {
        for _ in 0..2 {
            let Some(pod) = user.some_pod().await else { continue };
            let eviction = json!({ "metadata": { "name": pod.trim_start_matches("pods/") } });
            user.attempt("POST", &format!("{pod}/eviction"), &eviction, 429).await;

            let pods = user.list("pods").await;
            if pods.iter().filter(|pod| is_ready(pod) && !pod.is_deleting()).count() < REPLICAS - 1 {
                self.breach = Some(describe(&Vec::from_iter(&pods)));
            }
        }
    }

    fn check(&self, view: &View<'_>) -> Result<()> {
        ensure!(self.breach.is_none(), "too few pods were left:{}", self.breach.as_deref().unwrap_or_default());
        view.ensure_ready_pods(REPLICAS)?;

        let wanted = [("expectedPods", REPLICAS), ("currentHealthy", REPLICAS), ("disruptionsAllowed", 1)];
        ensure_status(view.get("poddisruptionbudgets", "b")?, &wanted)
    }
}
