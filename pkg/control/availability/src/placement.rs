//! Tries the replacements of a lost node's pods on the scheduler's own plugins, and takes them back afterwards.

use std::sync::Arc;

use apimachinery::json;
use k8s_openapi::api::core::v1::{Pod, Taint};
use scheduler::cluster::{ClusterState, NodeIndex};
use scheduler::configuration::ProfileSettings;
use scheduler::cycle::{FitError, Scheduler, tally};
use scheduler::preemption;
use scheduler::profile::Profile;
use scheduler::types::{self, NodeSpec};
use serde_json::json;
use volume_api::placement::Misfit;
use volume_api::volume::node_of;

use crate::fate::FailoverObstacle;
use crate::snapshot::ClusterSnapshot;

type ScheduledPod = Arc<types::Pod>;

/// The place that the scheduler finds for a replacement.
pub struct ReplacementNode {
    pod: ScheduledPod,
    node: String,
    /// All nodes that it may choose.
    pub candidates: Vec<String>,
    pub victims: Vec<ScheduledPod>,
}

pub struct PlacementSimulator<'a> {
    snapshot: &'a ClusterSnapshot,
    scheduler: Scheduler,
    cluster: ClusterState,
    lost: String,
    /// The UIDs of the pods that were added since the node was lost.
    added: Vec<String>,
    /// The pods that were removed since then.
    removed: Vec<ScheduledPod>,
}

/// The pod as the scheduler would see its replacement, or itself once it is evicted.
fn copy(pod: &Pod, is_evicted: bool) -> serde_json::Result<ScheduledPod> {
    let mut spec = pod.spec.clone().unwrap_or_default();
    // A replacement gets new claims for these.
    spec.resource_claims = None;
    spec.volumes.iter_mut().for_each(|volumes| volumes.retain(|volume| volume.ephemeral.is_none()));
    spec.node_name = None;
    let old = &pod.metadata;
    let metadata = json!({
        "namespace": old.namespace,
        "name": old.name,
        "uid": format!("{}/{is_evicted}", old.uid.as_deref().unwrap_or_default()),
        "labels": old.labels.clone().unwrap_or_default(),
        "deletionTimestamp": is_evicted.then_some(true),
    });
    json::from_value(&json!({"metadata": metadata, "spec": spec})).map(Arc::new)
}

/// A node that takes no pods. It keeps its labels, as spread rules still count it.
fn closed(node: &types::Node) -> Arc<types::Node> {
    let taint = Taint { key: failover::suspicion::TAINT.into(), effect: "NoSchedule".into(), ..Taint::default() };
    let mut closed = types::Node { spec: NodeSpec { unschedulable: false, taints: vec![taint] }, ..Default::default() };
    closed.metadata.name.clone_from(&node.metadata.name);
    closed.metadata.labels = node.metadata.labels.clone();
    Arc::new(closed)
}

impl<'a> PlacementSimulator<'a> {
    pub fn new(snapshot: &'a ClusterSnapshot) -> Self {
        let mut cluster = ClusterState::default();
        for (name, node) in &snapshot.scheduled_nodes {
            cluster.set_node(if snapshot.is_lost(name) { closed(node) } else { node.clone() });
        }
        for (name, namespace) in &snapshot.namespaces {
            cluster.set_namespace(name, Some(namespace.labels.clone().unwrap_or_default()));
        }
        for pod in snapshot.pods.iter().map(|pod| &pod.scheduled).filter(|pod| !pod.node_name.is_empty()) {
            cluster.place(pod.clone(), &pod.node_name);
        }
        let all_nodes = ProfileSettings { percentage_of_nodes_to_score: Some(100), ..ProfileSettings::default() };
        let scheduler = Scheduler::new(Profile::new(&all_nodes, &snapshot.storage));
        Self { snapshot, scheduler, cluster, lost: String::new(), added: Vec::new(), removed: Vec::new() }
    }

    /// Undoes all additions and removals of pods.
    pub fn take_back(&mut self) {
        for uid in self.added.drain(..) {
            self.cluster.remove(&uid);
        }
        for pod in self.removed.drain(..).filter(|pod| !pod.node_name.is_empty()) {
            self.cluster.place(pod.clone(), &pod.node_name);
        }
    }

    /// Takes back the previous loss with all that followed, and loses this node.
    pub fn lose(&mut self, node: &str) {
        self.take_back();
        let nodes = &self.snapshot.scheduled_nodes;
        if let Some(previous) = nodes.get(&self.lost).filter(|_| !self.snapshot.is_lost(&self.lost)) {
            self.cluster.set_node(previous.clone());
        }
        if let Some(node) = nodes.get(node) {
            self.cluster.set_node(closed(node));
        }
        node.clone_into(&mut self.lost);
    }

    pub fn remove(&mut self, pod: &ScheduledPod) {
        if self.cluster.remove(&pod.metadata.uid) {
            self.removed.push(pod.clone());
        }
    }

    /// The pod stays on the lost node, as one that is being deleted.
    pub fn evict(&mut self, scheduled: &ScheduledPod, whole: &Pod) {
        if let Ok(evicted) = copy(whole, true) {
            self.remove(scheduled);
            self.added.push(evicted.metadata.uid.clone());
            self.cluster.place(evicted, &self.lost);
        }
    }

    pub fn take(&mut self, place: ReplacementNode) {
        place.victims.iter().for_each(|victim| self.remove(victim));
        self.added.push(place.pod.metadata.uid.clone());
        self.cluster.place(place.pod, &place.node);
    }

    /// Looks for a node for the replacement of a pod.
    pub fn find(&mut self, pod: &Pod) -> Result<ReplacementNode, FailoverObstacle> {
        let pod = copy(pod, false).map_err(|error| FailoverObstacle::NoMatchingNode(error.to_string()))?;
        let error = match self.scheduler.search(&pod, &mut self.cluster, false) {
            Ok(found) => match self.emptiest(&found.feasible) {
                Some(node) => {
                    let nodes = found.feasible.iter().filter_map(|index| self.cluster.node(*index));
                    let mut candidates: Vec<String> = nodes.map(|node| node.name.clone()).collect();
                    candidates.sort();
                    return Ok(ReplacementNode { pod, node, candidates, victims: Vec::new() });
                }
                None => found.others,
            },
            Err(error) => error,
        };
        let mut rooms =
            preemption::candidates(&self.scheduler, &pod, &error, &mut self.cluster, &[]).unwrap_or_default();
        rooms.sort_by_key(|room| room.node);
        let room = preemption::nominate(&rooms, &self.cluster).ok_or_else(|| self.obstacle(&error))?;
        Ok(ReplacementNode { pod, candidates: vec![room.node.clone()], node: room.node, victims: room.victims })
    }

    /// Puts replacements of all these pods on `node`, as if their local volumes of this class were there. `named_node` is
    /// the `nodeName` of their template.
    pub fn follow_volumes(
        &mut self,
        pods: &[&Pod],
        class: &str,
        named_node: Option<&str>,
        node: &str,
    ) -> Result<(), Misfit> {
        let misfit = |reason| Misfit { is_forbidden: false, reason };
        let known = self.snapshot.classes.get(class).zip(self.snapshot.scheduled_nodes.get(node));
        if known.is_some_and(|(class, node)| !volume_binding::allows(class, &|key| node.label(key))) {
            let reason = format!("the allowedTopologies of the class {class} exclude the node");
            return Err(Misfit { is_forbidden: true, reason });
        }
        if let Some(named) = named_node {
            return if named == node {
                Ok(())
            } else {
                Err(misfit(format!("the pod's template names the node {named}")))
            };
        }

        // A pod may have an affinity to a later one, so it gets a second try.
        let mut refused = Vec::new();
        for pod in pods {
            if self.place_on(pod, node).is_err() {
                refused.push(pod);
            }
        }
        for pod in refused {
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            self.place_on(pod, node).map_err(|why| misfit(format!("the pod {name} cannot run there: {why}")))?;
        }
        Ok(())
    }

    /// The error is the scheduler's reason.
    fn place_on(&mut self, pod: &Pod, node: &str) -> Result<(), String> {
        let pod = copy(&self.without_local_volumes(pod), false).map_err(|error| error.to_string())?;
        let index = match self.cluster.node_named(node) {
            Some((index, _)) if !self.snapshot.is_lost(node) => index,
            _ => return Err("the node is lost".to_owned()),
        };
        let filters = self.scheduler.compile(&pod, &mut self.cluster).map_err(|it| it.rejection.unwrap_or_default())?;

        let mut victims = Vec::new();
        if let Err((_, reason)) = filters.check(index, &self.cluster) {
            let text = reason.text.to_string();
            let error = FitError { nodes: 1, reasons: vec![(index, reason)], ..FitError::default() };
            let rooms = preemption::candidates(&self.scheduler, &pod, &error, &mut self.cluster, &[]);
            victims = preemption::nominate(&rooms.unwrap_or_default(), &self.cluster).ok_or(text)?.victims;
        }
        self.take(ReplacementNode { pod, node: node.to_owned(), candidates: Vec::new(), victims });
        Ok(())
    }

    /// Only the bound volumes of other drivers tie the result to nodes.
    fn without_local_volumes(&self, pod: &Pod) -> Pod {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let mut pod = pod.clone();
        pod.spec.get_or_insert_default().volumes.get_or_insert_default().retain(|volume| {
            let claim = volume.persistent_volume_claim.as_ref();
            let bound = claim.and_then(|claim| self.snapshot.bound(namespace, &claim.claim_name));
            bound.is_some_and(|(volume, _)| node_of(volume).is_none())
        });
        pod
    }

    /// The scheduler prefers empty nodes too, but chooses among equals by chance. A prediction must be repeatable.
    fn emptiest(&self, nodes: &[NodeIndex]) -> Option<String> {
        let share = |used: i64, all: i64| i128::from(used) * 1000 / i128::from(all.max(1));
        let emptiest = nodes.iter().filter_map(|index| self.cluster.node(*index)).min_by_key(|node| {
            let cpu = share(node.requested.scored_cpu_milli, node.allocatable.cpu_milli);
            (cpu + share(node.requested.scored_memory, node.allocatable.memory), &node.name)
        });
        emptiest.map(|node| node.name.clone())
    }

    fn obstacle(&self, error: &FitError) -> FailoverObstacle {
        if let Some(rejection) = &error.rejection {
            return FailoverObstacle::NoMatchingNode(rejection.clone());
        }
        let stays = |index: NodeIndex| {
            self.cluster.node(index).is_some_and(|node| node.name != self.lost && !self.snapshot.is_lost(&node.name))
        };
        let reasons = || error.reasons.iter().filter(|(index, _)| stays(*index)).map(|(_, reason)| &*reason.text);
        if reasons().next().is_none() {
            FailoverObstacle::NoMatchingNode("there is no other node".to_owned())
        } else if reasons().any(|text| text.starts_with("Insufficient ") || text == "Too many pods") {
            FailoverObstacle::NoRoom(tally(reasons()))
        } else {
            FailoverObstacle::NoMatchingNode(tally(reasons()))
        }
    }
}
