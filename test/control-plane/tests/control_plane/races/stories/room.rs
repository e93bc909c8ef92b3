//! Pods of two priorities compete for one small node. It must be full, with the most important ones, and never overfull.

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use async_trait::async_trait;
use serde_json::{Value, json};

use super::{State, Story, User, View, pod};
use crate::races::kubelets::{NODES, node};
use crate::races::state::{describe, node_of};

const NODE: &str = "small";
/// The node has room for so many pods.
const ROOM: usize = 2;

#[derive(Default)]
pub struct Room {
    is_cordoned: bool,
}

#[async_trait(?Send)]
impl Story for Room {
    async fn begin(&mut self, user: &mut User) {
        let class = json!({ "metadata": { "name": "high" }, "value": 1000 });
        user.create("/apis/scheduling.k8s.io/v1/priorityclasses", &class).await;
        user.create(NODES, &node(NODE, NODE)).await;
    }

    async fn step(&mut self, user: &mut User, _: &State) {
        match user.below(6) {
            choice if choice == 0 || self.is_cordoned && choice == 1 => {
                self.is_cordoned = !self.is_cordoned;
                user.merge(&format!("{NODES}/{NODE}"), &json!({ "spec": { "unschedulable": self.is_cordoned } })).await;
            }
            2 => user.delete_some_pod().await,
            _ => {
                let mut pod = pod(&user.new_name(), NODE);
                pod["spec"]["containers"][0]["resources"] = json!({ "requests": { "cpu": "1" } });
                pod["spec"]["priorityClassName"] = user.one_of(&["", "high"]).into();
                user.create("pods", &pod).await;
            }
        }
    }

    fn check(&self, view: &View<'_>) -> Result<()> {
        for arrival in view.arrivals() {
            ensure!(arrival.neighbours.len() < ROOM, "{} was bound to the full node", arrival.pod.name());
        }
        if self.is_cordoned {
            return Ok(());
        }

        let pods = view.all("pods");
        let (waiting, bound): (Vec<&Value>, Vec<&Value>) = pods.iter().partition(|pod| node_of(pod).is_empty());
        ensure!(bound.len() == pods.len().min(ROOM), "the node has room:{}", describe(&pods));

        let priority = |pod: &Value| pod.i64_at("spec/priority");
        let is_passed_over = |pod: &&Value| bound.iter().any(|other| priority(other) < priority(pod));
        ensure!(!waiting.iter().any(is_passed_over), "an important pod waits:{}", describe(&pods));
        Ok(())
    }
}
