//! Pods with ResourceClaims: after the choice of a node, their claims get devices in the API, some of which the drivers
//! must prepare. Only then is the pod bound.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use client::{Informers, ObjectChange, ObjectKey, Subscription, WatchScope};
use device_allocation::Slice;
use k8s_openapi::api::resource::v1::{DeviceClass, DeviceTaintRule, ResourceClaim};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::{SchedulingLoop, WriteOutcome, slot};
use crate::cycle::FitError;
use crate::events::{ClusterEventKinds, RequeueTriggers};
use crate::plugins::{DeviceReadiness, DeviceReservation, allocation};
use crate::types::{Node, Pod};

/// The watches of devices and claims.
pub(super) struct DeviceWatches {
    claims: Subscription<ResourceClaim>,
    classes: Subscription<DeviceClass>,
    slices: Subscription<Slice>,
    rules: Subscription<DeviceTaintRule>,
}

impl DeviceWatches {
    pub fn new(informers: &Informers) -> Self {
        Self {
            claims: informers.get(WatchScope::all()).subscribe(),
            classes: informers.get(WatchScope::all()).subscribe(),
            slices: informers.get(WatchScope::all()).subscribe(),
            rules: informers.get(WatchScope::all()).subscribe(),
        }
    }

    /// Servers before Kubernetes 1.37 lack some of these kinds.
    pub async fn synced(informers: &Informers) {
        informers.get::<ResourceClaim>(WatchScope::all()).synced_if_served().await;
        informers.get::<DeviceClass>(WatchScope::all()).synced_if_served().await;
        informers.get::<Slice>(WatchScope::all()).synced_if_served().await;
        informers.get::<DeviceTaintRule>(WatchScope::all()).synced_if_served().await;
    }

    /// A change that has already arrived. Claims come last, because they refer to the others.
    pub fn try_next(&mut self) -> Option<DeviceChange> {
        let change = self.classes.try_next().map(DeviceChange::Class);
        let change = change.or_else(|| self.rules.try_next().map(DeviceChange::Rule));
        let change = change.or_else(|| self.slices.try_next().map(DeviceChange::Slice));
        change.or_else(|| self.claims.try_next().map(DeviceChange::Claim))
    }

    pub async fn next(&mut self) -> DeviceChange {
        tokio::select! {
            Some(change) = self.claims.next() => DeviceChange::Claim(change),
            Some(change) = self.classes.next() => DeviceChange::Class(change),
            Some(change) = self.slices.next() => DeviceChange::Slice(change),
            Some(change) = self.rules.next() => DeviceChange::Rule(change),
        }
    }
}

pub(super) enum DeviceChange {
    Claim(ObjectChange<ResourceClaim>),
    Class(ObjectChange<DeviceClass>),
    Slice(ObjectChange<Slice>),
    Rule(ObjectChange<DeviceTaintRule>),
}

/// How far a pod with a node has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DeviceBindingStage {
    /// The devices are reserved, but only here.
    Reserved,
    /// The claims are being written.
    Writing,
    /// The same, but the pod no longer needs them.
    Abandoned,
    /// The drivers prepare the devices, until this time at the latest.
    Preparing(Instant),
    Binding,
}

struct DeviceBinding {
    key: ObjectKey,
    pod: Arc<Pod>,
    node: String,
    device_reservation: Arc<DeviceReservation>,
    stage: DeviceBindingStage,
    /// How long the drivers may prepare the devices.
    timeout: Duration,
}

/// Pods that have a node and get devices, by UID.
#[derive(Default)]
pub(super) struct DeviceBindings(HashMap<String, DeviceBinding>);

impl DeviceBindings {
    pub fn next_deadline(&self) -> Option<Instant> {
        let until = |entry: &DeviceBinding| {
            if let DeviceBindingStage::Preparing(until) = entry.stage { Some(until) } else { None }
        };
        self.0.values().filter_map(until).min()
    }
}

impl SchedulingLoop {
    pub(super) fn devices_changed(&mut self, change: DeviceChange) {
        let devices = &self.state.devices;
        match change {
            DeviceChange::Claim(change) => return self.device_claim_changed(change),
            DeviceChange::Class(change) => {
                devices.set_class(&change.key.name, change.new);
                self.note(ClusterEventKinds::CLASSES);
            }
            DeviceChange::Slice(change) => devices.set_slice(&change.key.name, change.new),
            DeviceChange::Rule(change) => devices.set_rule(&change.key.name, change.new),
        }
        self.note(ClusterEventKinds::DEVICES);
    }

    fn device_claim_changed(&mut self, change: ObjectChange<ResourceClaim>) {
        let key = change.key;
        let old = change.old.as_deref();
        let new = change.new.as_deref();
        let is_free = new.and_then(allocation).is_none();
        let status = |claim: Option<&ResourceClaim>| claim.and_then(|claim| claim.status.clone());
        let matters = old.is_none() || status(old) != status(new);
        if old.and_then(allocation).is_some() && is_free || new.is_none() {
            self.note(ClusterEventKinds::DEVICES);
        }
        self.state.devices.set_claim(&key, change.new);
        if matters {
            self.queue.claim_changed(&key, Instant::now());
        }
        let users = self.allotted.0.iter().filter(|(_, entry)| entry.device_reservation.uses(&key));
        for uid in users.map(|(uid, _)| uid.clone()).collect::<Vec<_>>() {
            self.look_at_devices(&uid);
        }
    }

    /// Reserves devices on the pod's node. If they are gone, the pod is scheduled again.
    pub(super) fn reserve_devices(&mut self, key: &ObjectKey, pod: &Arc<Pod>, node: &Node) -> bool {
        let profile = self.profile_of(pod);
        let timeout = profile.and_then(|profile| profile.device_timeout).filter(|_| self.state.devices.concern(pod));
        let Some(timeout) = timeout else { return true };
        match self.state.devices.reserve(pod, node) {
            Ok(device_reservation) => {
                let device_reservation = Arc::new(device_reservation);
                let stage = DeviceBindingStage::Reserved;
                let key = key.clone();
                let pod = pod.clone();
                let node = node.metadata.name.clone();
                let entry = DeviceBinding { key, pod: pod.clone(), node, device_reservation, stage, timeout };
                self.allotted.0.insert(pod.metadata.uid.clone(), entry);
                true
            }
            Err(why) => {
                tracing::debug!(pod = %key, %why, "devices are no longer available");
                self.queue.failed(key, RequeueTriggers::BACKOFF, Instant::now());
                false
            }
        }
    }

    /// Binds the pod, after its claims have their devices.
    pub(super) fn bind(&mut self, key: ObjectKey, pod: Arc<Pod>, node: String, permit: Option<OwnedSemaphorePermit>) {
        let Some(entry) = self.allotted.0.get_mut(&pod.metadata.uid) else {
            return self.write_binding(key, pod, node, permit);
        };
        entry.stage = DeviceBindingStage::Writing;
        let device_reservation = entry.device_reservation.clone();
        let devices = self.state.devices.clone();
        let writer = self.writer.clone();
        let reports = self.reports.clone();
        let places = self.bindings.clone();
        self.shutdown.spawn(async move {
            let permit = slot(permit, places).await;
            let outcome = writer.allot(&pod, &device_reservation, &devices).await;
            drop(permit);
            // The receiver lives until shutdown, after which there is nothing left to do.
            let _ = reports.send(WriteOutcome::Devices { uid: pod.metadata.uid.clone(), outcome }).await;
        });
    }

    pub(super) fn devices_written(&mut self, uid: &str, outcome: Result<(), kube::Error>) {
        let Some(entry) = self.allotted.0.get_mut(uid) else { return };
        match outcome {
            _ if entry.stage == DeviceBindingStage::Abandoned => self.return_devices(uid),
            Ok(()) => {
                entry.stage = DeviceBindingStage::Preparing(Instant::now() + entry.timeout);
                if self.state.devices.readiness(&entry.device_reservation) == DeviceReadiness::Waiting {
                    self.writer.waits_for_devices(&entry.pod, &entry.node);
                }
                self.look_at_devices(uid);
            }
            Err(error) => self.give_up_devices(uid, &error.to_string()),
        }
    }

    /// Binds the pod if its devices are ready.
    fn look_at_devices(&mut self, uid: &str) {
        let Some(entry) = self.allotted.0.get_mut(uid) else { return };
        if !matches!(entry.stage, DeviceBindingStage::Preparing(_)) {
            return;
        }
        match self.state.devices.readiness(&entry.device_reservation) {
            DeviceReadiness::Waiting => {}
            DeviceReadiness::Failed(why) => self.give_up_devices(uid, &why),
            DeviceReadiness::Ready => {
                entry.stage = DeviceBindingStage::Binding;
                let key = entry.key.clone();
                let pod = entry.pod.clone();
                let node = entry.node.clone();
                self.write_binding(key, pod, node, None);
            }
        }
    }

    /// Puts the pod back in the queue of pods without a node.
    fn give_up_devices(&mut self, uid: &str, why: &str) {
        let Some(entry) = self.allotted.0.get(uid) else { return };
        let key = entry.key.clone();
        let pod = entry.pod.clone();
        self.give_back(&key, &pod);
        self.report_error(key, pod, format!("running PreBind plugin \"DynamicResources\": {why}"));
    }

    /// The pod does not go to its node: others may use its claims and devices.
    pub(super) fn return_devices(&mut self, uid: &str) {
        let Some(entry) = self.allotted.0.remove(uid) else { return };
        self.state.devices.unreserve(&entry.device_reservation);
        self.note(ClusterEventKinds::DEVICES);
        if entry.stage != DeviceBindingStage::Reserved {
            let writer = self.writer.clone();
            self.shutdown.spawn(async move { writer.release(&entry.pod, &entry.device_reservation).await });
        }
    }

    /// The pod is on its node or gone.
    pub(super) fn forget_devices(&mut self, uid: &str) {
        match self.allotted.0.get_mut(uid) {
            Some(entry) if matches!(entry.stage, DeviceBindingStage::Writing | DeviceBindingStage::Abandoned) => {
                entry.stage = DeviceBindingStage::Abandoned
            }
            Some(entry) if entry.stage == DeviceBindingStage::Reserved => self.return_devices(uid),
            _ => drop(self.allotted.0.remove(uid)),
        }
    }

    /// Gives up on pods whose devices were not ready in time.
    pub(super) fn end_waiting_for_devices(&mut self, now: Instant) {
        let is_late =
            |entry: &DeviceBinding| matches!(entry.stage, DeviceBindingStage::Preparing(until) if until <= now);
        let late = self.allotted.0.iter().filter(|(_, entry)| is_late(entry)).map(|(uid, _)| uid.clone());
        for uid in late.collect::<Vec<_>>() {
            self.give_up_devices(&uid, "device binding timeout");
        }
    }

    /// No node fits the pod: takes the devices from one of its claims, if that gives it a choice of other nodes.
    pub(super) fn free_devices(&self, pod: &Arc<Pod>, error: &FitError) {
        if let Some(claim) = error.rejection.as_ref().and_then(|_| self.state.devices.leftover(pod)) {
            let writer = self.writer.clone();
            self.shutdown.spawn(async move { writer.delete_claim(&claim).await });
        }
        let profile = self.profile_of(pod);
        let timeout = profile.filter(|profile| profile.frees_devices).and_then(|profile| profile.device_timeout);
        let Some(timeout) = timeout.filter(|_| error.rejection.is_none() && !pod.spec.resource_claims.is_empty())
        else {
            return;
        };
        let Some(claim) = self.state.devices.obstacle(pod, &self.cluster, timeout) else { return };
        let writer = self.writer.clone();
        self.shutdown.spawn(async move { writer.deallocate(&claim).await });
    }
}
