//! Pods with ResourceClaims: after the choice of a node, their claims get devices in the API, some of which the drivers
//! must prepare. Only then is the pod bound.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{Change, Informers, ObjectKey, Scope, Subscription};
use device_allocation::Slice;
use k8s_openapi::api::resource::v1::{DeviceClass, DeviceTaintRule, ResourceClaim};
use tokio::sync::OwnedSemaphorePermit;

use super::{Driver, Report, slot};
use crate::cycle::FitError;
use crate::events::{Events, Wakes};
use crate::plugins::{Allotment, Readiness, allocation};
use crate::types::{Node, Pod};

/// The watches of devices and claims.
pub(super) struct Sources {
    claims: Subscription<ResourceClaim>,
    classes: Subscription<DeviceClass>,
    slices: Subscription<Slice>,
    rules: Subscription<DeviceTaintRule>,
}

impl Sources {
    pub fn new(informers: &Informers) -> Self {
        Self {
            claims: informers.get(Scope::all()).subscribe(),
            classes: informers.get(Scope::all()).subscribe(),
            slices: informers.get(Scope::all()).subscribe(),
            rules: informers.get(Scope::all()).subscribe(),
        }
    }

    /// Servers before Kubernetes 1.37 lack some of these kinds.
    pub async fn synced(informers: &Informers) {
        informers.get::<ResourceClaim>(Scope::all()).synced_if_served().await;
        informers.get::<DeviceClass>(Scope::all()).synced_if_served().await;
        informers.get::<Slice>(Scope::all()).synced_if_served().await;
        informers.get::<DeviceTaintRule>(Scope::all()).synced_if_served().await;
    }

    /// A change that has already arrived. Claims come last, because they refer to the others.
    pub fn try_next(&mut self) -> Option<Changed> {
        let change = self.classes.try_next().map(Changed::Class);
        let change = change.or_else(|| self.rules.try_next().map(Changed::Rule));
        let change = change.or_else(|| self.slices.try_next().map(Changed::Slice));
        change.or_else(|| self.claims.try_next().map(Changed::Claim))
    }

    pub async fn next(&mut self) -> Changed {
        tokio::select! {
            Some(change) = self.claims.next() => Changed::Claim(change),
            Some(change) = self.classes.next() => Changed::Class(change),
            Some(change) = self.slices.next() => Changed::Slice(change),
            Some(change) = self.rules.next() => Changed::Rule(change),
        }
    }
}

pub(super) enum Changed {
    Claim(Change<ResourceClaim>),
    Class(Change<DeviceClass>),
    Slice(Change<Slice>),
    Rule(Change<DeviceTaintRule>),
}

/// How far a pod with a node has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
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

struct Entry {
    key: ObjectKey,
    pod: Arc<Pod>,
    node: String,
    allotment: Arc<Allotment>,
    stage: Stage,
    /// How long the drivers may prepare the devices.
    timeout: Duration,
}

/// Pods that have a node and get devices, by UID.
#[derive(Default)]
pub(super) struct Allotted(HashMap<String, Entry>);

impl Allotted {
    pub fn next_deadline(&self) -> Option<Instant> {
        let until = |entry: &Entry| if let Stage::Preparing(until) = entry.stage { Some(until) } else { None };
        self.0.values().filter_map(until).min()
    }
}

impl Driver {
    pub(super) fn devices_changed(&mut self, change: Changed) {
        let devices = &self.state.devices;
        match change {
            Changed::Claim(change) => return self.device_claim_changed(change),
            Changed::Class(change) => {
                devices.set_class(&change.key.name, change.new);
                self.note(Events::CLASSES);
            }
            Changed::Slice(change) => devices.set_slice(&change.key.name, change.new),
            Changed::Rule(change) => devices.set_rule(&change.key.name, change.new),
        }
        self.note(Events::DEVICES);
    }

    fn device_claim_changed(&mut self, change: Change<ResourceClaim>) {
        let key = change.key;
        let old = change.old.as_deref();
        let new = change.new.as_deref();
        let is_free = new.and_then(allocation).is_none();
        let status = |claim: Option<&ResourceClaim>| claim.and_then(|claim| claim.status.clone());
        let matters = old.is_none() || status(old) != status(new);
        if old.and_then(allocation).is_some() && is_free || new.is_none() {
            self.note(Events::DEVICES);
        }
        self.state.devices.set_claim(&key, change.new);
        if matters {
            self.queue.claim_changed(&key, Instant::now());
        }
        let users = self.allotted.0.iter().filter(|(_, entry)| entry.allotment.uses(&key));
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
            Ok(allotment) => {
                let allotment = Arc::new(allotment);
                let stage = Stage::Reserved;
                let key = key.clone();
                let pod = pod.clone();
                let node = node.metadata.name.clone();
                let entry = Entry { key, pod: pod.clone(), node, allotment, stage, timeout };
                self.allotted.0.insert(pod.metadata.uid.clone(), entry);
                true
            }
            Err(why) => {
                tracing::debug!(pod = %key, %why, "devices are no longer available");
                self.queue.failed(key, Wakes::BACKOFF, Instant::now());
                false
            }
        }
    }

    /// Binds the pod, after its claims have their devices.
    pub(super) fn bind(&mut self, key: ObjectKey, pod: Arc<Pod>, node: String, permit: Option<OwnedSemaphorePermit>) {
        let Some(entry) = self.allotted.0.get_mut(&pod.metadata.uid) else {
            return self.write_binding(key, pod, node, permit);
        };
        entry.stage = Stage::Writing;
        let allotment = entry.allotment.clone();
        let devices = self.state.devices.clone();
        let writer = self.writer.clone();
        let reports = self.reports.clone();
        let places = self.bindings.clone();
        self.shutdown.spawn(async move {
            let permit = slot(permit, places).await;
            let outcome = writer.allot(&pod, &allotment, &devices).await;
            drop(permit);
            // The receiver lives until shutdown, after which there is nothing left to do.
            let _ = reports.send(Report::Devices { uid: pod.metadata.uid.clone(), outcome }).await;
        });
    }

    pub(super) fn devices_written(&mut self, uid: &str, outcome: Result<(), kube::Error>) {
        let Some(entry) = self.allotted.0.get_mut(uid) else { return };
        match outcome {
            _ if entry.stage == Stage::Abandoned => self.return_devices(uid),
            Ok(()) => {
                entry.stage = Stage::Preparing(Instant::now() + entry.timeout);
                if self.state.devices.readiness(&entry.allotment) == Readiness::Waiting {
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
        if !matches!(entry.stage, Stage::Preparing(_)) {
            return;
        }
        match self.state.devices.readiness(&entry.allotment) {
            Readiness::Waiting => {}
            Readiness::Failed(why) => self.give_up_devices(uid, &why),
            Readiness::Ready => {
                entry.stage = Stage::Binding;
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
        self.state.devices.unreserve(&entry.allotment);
        self.note(Events::DEVICES);
        if entry.stage != Stage::Reserved {
            let writer = self.writer.clone();
            self.shutdown.spawn(async move { writer.release(&entry.pod, &entry.allotment).await });
        }
    }

    /// The pod is on its node or gone.
    pub(super) fn forget_devices(&mut self, uid: &str) {
        match self.allotted.0.get_mut(uid) {
            Some(entry) if matches!(entry.stage, Stage::Writing | Stage::Abandoned) => entry.stage = Stage::Abandoned,
            Some(entry) if entry.stage == Stage::Reserved => self.return_devices(uid),
            _ => drop(self.allotted.0.remove(uid)),
        }
    }

    /// Gives up on pods whose devices were not ready in time.
    pub(super) fn end_waiting_for_devices(&mut self, now: Instant) {
        let is_late = |entry: &Entry| matches!(entry.stage, Stage::Preparing(until) if until <= now);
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
