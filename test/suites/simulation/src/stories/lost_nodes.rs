//! Nodes are lost for a moment, and return. Meanwhile the pods of a Deployment must get spares on the others, and a pod
//! must go when its toleration ends.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use apimachinery::meta::ObjectExt as _;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::objects::{ensure_status, ensure_working, named, node_of, pod_spec, workload};
use super::user::{Checked, NODES, User};
use crate::node::hang_marker;

const REPLICAS: usize = 3;
const PODS: &str = "pods?labelSelector=app%3Dweb";
/// Without faults, all spares work within this time. The controllers may just have begun, and then wait a little.
const MOVE_LIMIT: Duration = Duration::from_mins(1);
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// A node whose kubelet hangs until this is dropped.
struct LostNode {
    name: String,
    marker: PathBuf,
}

impl Drop for LostNode {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.marker);
    }
}

pub async fn begin(user: &User<'_>) -> Result<()> {
    user.add("deployments", &workload("web", REPLICAS)).await
}

/// The node may return at any stage of the move.
pub async fn step(user: &User<'_>) -> Result<()> {
    if user.below(2) == 0 {
        return user.delete_any("pods").await;
    }
    let _lost = lose_node(user).await?;
    user.pause_and_choose_server(0.1..8.0).await;
    Ok(())
}

/// Takes the node of a pod, unless a fault has it. The status spares the wait for the missing heartbeats.
async fn lose_node(user: &User<'_>) -> Result<Option<LostNode>> {
    let pods = user.list(PODS).await?;
    let Some(name) = user.any_of(&pods).map(node_of).filter(|node| !node.is_empty()) else { return Ok(None) };
    let marker = hang_marker(name);
    let Ok(_) = File::create_new(&marker) else { return Ok(None) };
    let lost = LostNode { name: name.to_owned(), marker };

    // A kubelet that is at work would say that it is ready.
    sleep(LOOK_EVERY).await;
    let status = json!({ "conditions": [{ "type": "Ready", "status": "Unknown" }] });
    user.merge(&format!("{NODES}/{name}/status"), &json!({ "status": status })).await?;
    Ok(Some(lost))
}

pub async fn finish(user: &User<'_>) -> Result<()> {
    let lost = lose_node(user).await?.context("no node can be lost")?;
    for (name, seconds) in [("impatient", 2), ("patient", 300)] {
        let mut pod = named(name, pod_spec("v0"));
        pod["spec"]["nodeName"] = lost.name.as_str().into();
        pod["spec"]["tolerations"] =
            json!([{ "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds }]);
        user.add("pods", &pod).await?;
    }

    let begun = Instant::now();
    loop {
        sleep(LOOK_EVERY).await;
        let outcome = check_move(user, &lost.name).await;
        if outcome.is_ok() || begun.elapsed() > MOVE_LIMIT {
            return outcome.with_context(|| format!("{} is lost", lost.name));
        }
    }
}

async fn check_move(user: &User<'_>, lost: &str) -> Result<()> {
    for (name, should_go) in [("impatient", true), ("patient", false)] {
        let is_evicted = user.get(&format!("pods/{name}")).await?.is_deleting();
        ensure!(is_evicted == should_go, "the {name} pod is evicted: {is_evicted}");
    }

    // The originals stay for their toleration, and the Deployment counts each with its spare as one pod.
    let mut pods = user.list(PODS).await?;
    pods.retain(|pod| node_of(pod) != lost);
    ensure_working(&pods, REPLICAS)?;
    check_deployment(user).await
}

pub async fn check(user: &User<'_>) -> Result<Checked> {
    ensure_working(&user.list(PODS).await?, REPLICAS)?;
    check_deployment(user).await.map(|()| Checked::Something)
}

async fn check_deployment(user: &User<'_>) -> Result<()> {
    ensure_status(&user.get("deployments/web").await?, &[("replicas", REPLICAS), ("availableReplicas", REPLICAS)])
}
