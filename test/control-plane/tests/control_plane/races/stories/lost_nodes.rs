//! Nodes are lost and return. The pods of Deployments must end up on the others, and no spare may go to its original.

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use async_trait::async_trait;
use failover::spare::SPARE_FOR;
use failover::suspicion::REPORT;
use serde_json::{Value, json};

use super::{State, Story, User, View, workload};
use crate::races::kubelets::{Arrival, NODES, SERVER, node};
use crate::races::state::{describe, ensure_status, is_ready, node_of};

const FRAGILE: [&str; 3] = ["fragile-a", "fragile-b", "fragile-c"];
const REPLICAS: usize = 3;

/// How the cluster learns of a loss.
#[derive(Clone, Copy)]
enum Sign {
    /// The server gets no answer to its pings.
    Silent,
    NotReady,
}

#[derive(Default)]
pub struct LostNodes {
    lost: Option<(&'static str, Sign)>,
}

async fn set_lost(user: &mut User, (node, sign): (&str, Sign), is_lost: bool) {
    user.kubelets.set_off(node, is_lost);
    match sign {
        Sign::Silent => {
            let annotations = json!({ REPORT: is_lost.then_some(node) });
            user.merge(&format!("{NODES}/{SERVER}"), &json!({ "metadata": { "annotations": annotations } })).await;
        }
        Sign::NotReady => {
            let ready = json!({ "type": "Ready", "status": if is_lost { "Unknown" } else { "True" } });
            user.merge(&format!("{NODES}/{node}/status"), &json!({ "status": { "conditions": [ready] } })).await;
        }
    }
}

#[async_trait(?Send)]
impl Story for LostNodes {
    async fn begin(&mut self, user: &mut User) {
        for name in FRAGILE {
            user.create(NODES, &node(name, "fragile")).await;
        }
        user.create("deployments", &workload("web", REPLICAS, "fragile")).await;
    }

    async fn step(&mut self, user: &mut User, _: &State) {
        match (user.below(5), self.lost) {
            (0, _) => user.delete_some_pod().await,
            (_, Some(lost)) => {
                set_lost(user, lost, false).await;
                self.lost = None;
            }
            (_, None) => {
                let lost = (user.one_of(&FRAGILE), user.one_of(&[Sign::Silent, Sign::NotReady]));
                set_lost(user, lost, true).await;
                self.lost = Some(lost);
            }
        }
    }

    fn check(&self, view: &View<'_>) -> Result<()> {
        for Arrival { pod, neighbours } in view.arrivals() {
            let original = &pod["metadata"]["annotations"][SPARE_FOR];
            let meets_it = neighbours.iter().any(|other| original == other.name() && !other.is_deleting());
            ensure!(!meets_it, "the spare {} was bound to {}, the node of {original}", pod.name(), node_of(pod));
        }

        // Nobody can confirm the end of a pod on the lost node.
        let lost = self.lost.map(|(node, _)| node);
        let mut pods = view.all("pods");
        pods.retain(|pod| !(pod.is_deleting() && Some(node_of(pod)) == lost));
        let works = |pod: &&Value| is_ready(pod) && !pod.is_deleting() && Some(node_of(pod)) != lost;
        ensure!(pods.len() == REPLICAS && pods.iter().all(works), "{lost:?} is lost:{}", describe(&pods));

        ensure_status(view.get("deployments", "web")?, &[("replicas", REPLICAS), ("availableReplicas", REPLICAS)])
    }
}
