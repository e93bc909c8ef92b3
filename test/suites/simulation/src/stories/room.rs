//! Large pods of two priorities compete for one node. It must be full, and with the most important ones.
//! The rule `pods_fit` checks that it is never overfull.

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use serde_json::{Value, json};

use super::objects::{describe, named, node_of, pod_spec};
use super::user::{Checked, NODES, User};
use crate::node::CORES;

const NODE: &str = "node-4";
/// The node has room for so many of the pods.
const ROOM: usize = 2;
const PODS_MAX: usize = 5;

pub async fn begin(user: &User<'_>) -> Result<()> {
    let class = json!({ "metadata": { "name": "high" }, "value": 1000 });
    user.add("/apis/scheduling.k8s.io/v1/priorityclasses", &class).await
}

async fn is_cordoned(user: &User<'_>) -> Result<bool> {
    Ok(user.get(&format!("{NODES}/{NODE}")).await?["spec"]["unschedulable"] == true)
}

pub async fn step(user: &User<'_>) -> Result<()> {
    let (is_cordoned, choice) = (is_cordoned(user).await?, user.below(8));
    if choice == 0 || is_cordoned && choice < 5 {
        return user.merge(&format!("{NODES}/{NODE}"), &json!({ "spec": { "unschedulable": !is_cordoned } })).await;
    }
    if choice == 1 || user.list("pods").await?.len() >= PODS_MAX {
        return user.delete_any("pods").await;
    }

    let mut spec = pod_spec("v0");
    spec["nodeSelector"] = json!({ "kubernetes.io/hostname": NODE });
    spec["containers"][0]["resources"] = json!({ "requests": { "cpu": (CORES / ROOM).to_string() } });
    spec["priorityClassName"] = user.one_of(&["", "high"]).into();
    user.add("pods", &named(&user.new_name(), spec)).await
}

pub async fn check(user: &User<'_>) -> Result<Checked> {
    let mut pods = user.list_settled("pods").await?;
    if is_cordoned(user).await? {
        return Ok(Checked::Nothing);
    }

    pods.retain(|pod| pod["status"]["phase"] != "Failed");
    let (waiting, bound): (Vec<&Value>, Vec<&Value>) = pods.iter().partition(|pod| node_of(pod).is_empty());
    ensure!(bound.len() == pods.len().min(ROOM), "the node should have {ROOM} pods: {}", describe(&pods));

    let least = bound.iter().map(|pod| pod.i64_at("spec/priority")).min();
    let is_in_order = waiting.iter().all(|pod| Some(pod.i64_at("spec/priority")) <= least);
    ensure!(is_in_order, "an important pod waits: {}", describe(&pods));
    Ok(Checked::something_if(!waiting.is_empty()))
}
