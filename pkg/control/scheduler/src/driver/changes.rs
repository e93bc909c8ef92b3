//! The scheduler's watches, and the effects of their changes.

use std::sync::Arc;

use client::{Informers, ObjectChange, ObjectKey, Subscription, WatchScope};
use component_helpers::namespaces::Namespace;

use super::{SchedulingLoop, devices, volumes};
use crate::events::{ClusterEventKinds, EventSubject};
use crate::groups::PodGroup;
use crate::types::{Node, Pod};

/// The number of changes read before decisions continue.
const CHANGES: usize = 4096;

/// Pods that use or need resources. Finished pods, of which there may be many, are not even read.
fn pods() -> WatchScope {
    WatchScope::all().fields("status.phase!=Succeeded,status.phase!=Failed")
}

/// The scheduler's watches.
pub(super) struct ClusterWatches {
    pods: Subscription<Pod>,
    nodes: Subscription<Node>,
    groups: Subscription<PodGroup>,
    namespaces: Subscription<Namespace>,
    storage: volumes::VolumeWatches,
    devices: devices::DeviceWatches,
}

impl ClusterWatches {
    pub fn new(informers: &Informers) -> Self {
        Self {
            pods: informers.get::<Pod>(pods()).subscribe(),
            nodes: informers.get::<Node>(WatchScope::all()).subscribe(),
            groups: informers.get::<PodGroup>(WatchScope::all()).subscribe(),
            namespaces: informers.get::<Namespace>(WatchScope::all()).subscribe(),
            storage: volumes::VolumeWatches::new(informers),
            devices: devices::DeviceWatches::new(informers),
        }
    }

    pub async fn synced(&self, informers: &Informers) {
        informers.get::<Node>(WatchScope::all()).synced().await;
        informers.get::<PodGroup>(WatchScope::all()).synced_if_served().await;
        informers.get::<Pod>(pods()).synced().await;
        informers.get::<Namespace>(WatchScope::all()).synced().await;
        volumes::VolumeWatches::synced(informers).await;
        devices::DeviceWatches::synced(informers).await;
    }

    /// Applies all changes that have already arrived.
    pub fn drain(&mut self, driver: &mut SchedulingLoop) {
        while let Some(change) = self.namespaces.try_next() {
            driver.namespace_changed(change);
        }
        while let Some(change) = self.nodes.try_next() {
            driver.node_changed(change);
        }
        self.storage.drain(driver);
        while let Some(change) = self.devices.try_next() {
            driver.devices_changed(change);
        }
        for _ in 0..CHANGES {
            let Some(change) = self.pods.try_next() else { break };
            driver.pod_changed(change);
        }
        while let Some(change) = self.groups.try_next() {
            driver.pod_group_changed(&change);
        }
    }

    /// Waits for one change and applies it.
    pub async fn next(&mut self, driver: &mut SchedulingLoop) {
        tokio::select! {
            Some(change) = self.pods.next() => driver.pod_changed(change),
            Some(change) = self.nodes.next() => driver.node_changed(change),
            Some(change) = self.groups.next() => driver.pod_group_changed(&change),
            Some(change) = self.namespaces.next() => driver.namespace_changed(change),
            () = self.storage.next(driver) => {}
            change = self.devices.next() => driver.devices_changed(change),
        }
    }
}

impl SchedulingLoop {
    fn pod_changed(&mut self, change: ObjectChange<Pod>) {
        let key = change.key;
        // If the pod was replaced by another one of the same name, remove the old one first.
        if let Some(old) = &change.old
            && change.new.as_ref().is_none_or(|new| new.metadata.uid != old.metadata.uid)
        {
            self.forget(&key, old);
        }
        let Some(pod) = change.new else { return };
        if pod.is_terminal() {
            self.forget(&key, &pod);
        } else if !pod.node_name.is_empty() {
            // Most changes of a running pod affect only its status, which does not matter here.
            if let Some(old) = change.old {
                if old.is_same_to_others(&pod) {
                    return;
                }
                // A pod that was never seen is not waiting.
                self.stop_waiting(&key);
                if !old.node_name.is_empty() && old.gives_way_to_others(&pod) {
                    self.note_about(ClusterEventKinds::POD_GONE, EventSubject::Pod(old));
                }
            }
            let node = pod.node_name.clone();
            self.cluster.place(pod.clone(), &node);
            self.note_about(ClusterEventKinds::POD_PLACED, EventSubject::Pod(pod));
        } else if self.schedulers.contains_key(&pod.spec.scheduler_name) && !pod.is_deleting() {
            if !self.assumed.contains_key(&key) {
                self.nominate(&key, change.old.as_deref(), &pod);
                // The condition names the generation that it speaks of.
                if change.old.as_ref().is_some_and(|old| old.metadata.generation != pod.metadata.generation) {
                    self.said.remove(&key);
                }
                let gates = |pod: &Pod| pod.spec.scheduling_gates.len();
                let is_news = change.old.is_none_or(|old| gates(&old) != gates(&pod));
                let group = pod.group().filter(|_| is_news);
                self.queue.set(key, pod);
                if let Some(group) = group {
                    self.group_changed(&group);
                }
            }
        } else {
            if self.cancel(&key).is_some() {
                self.give_back(&key, &pod);
            }
            self.end_nomination(&key, &pod);
            self.queue.remove(&key);
        }
    }

    fn nominate(&mut self, key: &ObjectKey, old: Option<&Pod>, pod: &Arc<Pod>) {
        let node = &pod.status.nominated_node_name;
        if old.is_some_and(|old| !["", node].contains(&&*old.status.nominated_node_name)) {
            self.end_nomination(key, pod);
        }
        if !node.is_empty() {
            self.cluster.nominated.insert(key.clone(), node, pod.clone());
        }
    }

    /// Frees the room that was kept for a pod, for which others may be waiting. Returns false if there was none.
    pub(super) fn end_nomination(&mut self, key: &ObjectKey, pod: &Arc<Pod>) -> bool {
        let was_nominated = self.cluster.nominated.remove(key).is_some();
        if was_nominated {
            self.note_about(ClusterEventKinds::POD_GONE, EventSubject::Pod(pod.clone()));
        }
        was_nominated
    }

    /// The pod has a node, or no longer needs one.
    fn stop_waiting(&mut self, key: &ObjectKey) {
        self.queue.remove(key);
        self.said.remove(key);
        self.condition_writes.remove(key);
        self.cluster.nominated.remove(key);
        if let Some(pod) = self.assumed.remove(key) {
            self.forget_devices(&pod.metadata.uid);
        }
        self.cancel(key);
    }

    fn forget(&mut self, key: &ObjectKey, pod: &Arc<Pod>) {
        self.end_nomination(key, pod);
        self.stop_waiting(key);
        self.state.devices.forget(pod);
        if self.cluster.remove(&pod.metadata.uid) {
            self.note_about(ClusterEventKinds::POD_GONE, EventSubject::Pod(pod.clone()));
        }
    }

    fn node_changed(&mut self, change: ObjectChange<Node>) {
        match (change.old, change.new) {
            (_, None) => {
                self.cluster.remove_node(&change.key.name);
                self.note(ClusterEventKinds::NODE_REMOVED);
            }
            (None, Some(node)) => {
                self.note_about(ClusterEventKinds::NODE_ADDED, EventSubject::Node(node.clone()));
                self.cluster.set_node(node);
            }
            (Some(old), Some(node)) => {
                let differs = |differs: bool, events| if differs { events } else { ClusterEventKinds::NONE };
                let taints = old.spec.taints != node.spec.taints || old.spec.unschedulable != node.spec.unschedulable;
                let labels = differs(old.metadata.labels != node.metadata.labels, ClusterEventKinds::NODE_LABELS);
                let room =
                    differs(old.status.allocatable != node.status.allocatable, ClusterEventKinds::NODE_ALLOCATABLE);
                let features = differs(
                    old.status.declared_features != node.status.declared_features,
                    ClusterEventKinds::NODE_FEATURES,
                );
                let kinds = labels.and(room).and(features).and(differs(taints, ClusterEventKinds::NODE_TAINTS));
                self.note_about(kinds, EventSubject::Node(node.clone()));
                self.cluster.set_node(node);
            }
        }
    }

    fn namespace_changed(&mut self, change: ObjectChange<Namespace>) {
        let labels = change.new.map(|namespace| namespace.metadata.labels.clone());
        self.cluster.set_namespace(&change.key.name, labels);
    }
}
