//! Spare pods: a pod on a lost node gets another one beside it, if its Deployment accepts overlap.
//!
//! A spare names its original in an annotation, and the two count as one replica until one of them is deleted. So any
//! process can go on from the pods alone. Only Kubernetes' own rules end the original, such as its toleration. This file
//! finds the pods that need a spare, and [`plan`] decides what to do.

pub(super) mod handover;
pub(super) mod plan;

use std::collections::HashSet;
use std::sync::Arc;

use client::{Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use failover::suspicion::{is_mass_failure, report, strands_pods};
use k8s_openapi::api::core::v1::Node;
use parking_lot::Mutex;

use self::plan::StrandedPods;
use super::kind::ReplicaKind;
use super::overlap::{OverlapPolicy, follows_deployment};
use crate::node::lifecycle::pods_by_node;
use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, ControllerTasks};

const LOST: &str = "lost";

/// The settings for spare pods.
#[derive(Clone, Copy, Debug)]
pub struct SparePods {
    /// The seconds for which admission lets pods stay on an unreachable node. A template that asks for more gets no spare.
    pub default_toleration: i64,
}

impl Default for SparePods {
    /// With upstream's toleration.
    fn default() -> Self {
        Self { default_toleration: 300 }
    }
}

/// What decides about the spares of ReplicaSets.
pub(super) struct SparePodPolicy {
    settings: SparePods,
    queue: WorkQueue<ObjectKey>,
    nodes: Store<Node>,
    nodes_by_state: Index<Node>,
    pods_by_node: Index<SlimPod>,
    overlap: Arc<OverlapPolicy>,
    /// The sets that wait for the end of a mass failure.
    held_back: Mutex<HashSet<ObjectKey>>,
}

impl SparePodPolicy {
    /// Adds a set to `queue` whenever a node changes the decision.
    pub async fn follow(
        settings: SparePods,
        overlap: Arc<OverlapPolicy>,
        context: &ControllerContext,
        queue: &WorkQueue<ObjectKey>,
        tasks: &mut ControllerTasks,
    ) -> Arc<Self> {
        let informers = &context.informers;
        let nodes = informers.get::<Node>(WatchScope::all());
        nodes.synced().await;
        let spares = Arc::new(Self {
            settings,
            queue: queue.clone(),
            nodes: nodes.store(),
            nodes_by_state: nodes
                .store()
                .index("lost", |node| strands_pods(node).then(|| LOST.into()).into_iter().collect()),
            pods_by_node: pods_by_node(&informers.get::<SlimPod>(WatchScope::all()).store()),
            overlap,
            held_back: Mutex::default(),
        });
        tasks.feed_with(&nodes, &spares, |spares, change| spares.on_node(change));
        spares
    }

    fn on_node(&self, change: &ObjectChange<Node>) {
        let old = change.old.as_deref();
        let new = change.new.as_deref();
        if old.is_some_and(strands_pods) != new.is_some_and(strands_pods) {
            for pod in self.pods_by_node.get(&change.key.name) {
                if let Some(set) = pod.controller().filter(|owner| owner.kind == "ReplicaSet") {
                    self.queue.add(ObjectKey::new(&pod.namespace, &set.name));
                }
            }
        }
        if old.map(|node| (strands_pods(node), report(node))) != new.map(|node| (strands_pods(node), report(node))) {
            let held_back = std::mem::take(&mut *self.held_back.lock());
            held_back.into_iter().for_each(|key| self.queue.add(key));
        }
    }

    /// The pods of the set that are on a lost node and may have a spare.
    pub fn stranded(&self, set: &impl ReplicaKind, pods: &[Arc<SlimPod>]) -> StrandedPods {
        if self.nodes_by_state.count(LOST) == 0 || !self.overlap.accepts_spares(set, self.settings.default_toleration) {
            return StrandedPods::default();
        }
        let is_stranded = |pod: &&Arc<SlimPod>| {
            follows_deployment(pod) && self.nodes.get("", &pod.node_name).is_some_and(|node| strands_pods(&node))
        };
        StrandedPods::of(pods.iter().filter(is_stranded))
    }

    /// Whether so many nodes are lost that the fault is probably elsewhere. The set is synced again when that may be over.
    pub fn holds_back(&self, set: &ObjectKey) -> bool {
        // First, so that no change is missed.
        self.held_back.lock().insert(set.clone());
        let is_held = is_mass_failure(&self.nodes.list());
        if !is_held {
            self.held_back.lock().remove(set);
        }
        is_held
    }
}
