//! Pods that wait for volumes after they got a node.
//!
//! A waiting pod is an entry in a table, which changes of its claims look up. It needs no task and no binding slot, so
//! it does not delay other pods. (Upstream polls each waiting pod every second.)

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use client::{Informers, ObjectChange, ObjectKey, Subscription, WatchScope};
use k8s_openapi::api::storage::v1::StorageClass;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use volume_binding::{Claim, Volume};

use super::{SchedulingLoop, WriteOutcome, slot};
use crate::events::ClusterEventKinds;
use crate::plugins::{
    Attachment, CsiDriver, CsiNode, CsiStorageCapacity, VolumeBindingProgress, VolumeReservation, WrittenVersions,
};
use crate::types::Pod;

/// The watches of storage objects.
pub(super) struct VolumeWatches {
    claims: Subscription<Claim>,
    volumes: Subscription<Volume>,
    classes: Subscription<StorageClass>,
    nodes: Subscription<CsiNode>,
    drivers: Subscription<CsiDriver>,
    storage_capacities: Subscription<CsiStorageCapacity>,
    attachments: Subscription<Attachment>,
}

impl VolumeWatches {
    pub fn new(informers: &Informers) -> Self {
        Self {
            claims: informers.get(WatchScope::all()).subscribe(),
            volumes: informers.get(WatchScope::all()).subscribe(),
            classes: informers.get(WatchScope::all()).subscribe(),
            nodes: informers.get(WatchScope::all()).subscribe(),
            drivers: informers.get(WatchScope::all()).subscribe(),
            storage_capacities: informers.get(WatchScope::all()).subscribe(),
            attachments: informers.get(WatchScope::all()).subscribe(),
        }
    }

    pub async fn synced(informers: &Informers) {
        informers.get::<Claim>(WatchScope::all()).synced().await;
        informers.get::<Volume>(WatchScope::all()).synced().await;
        informers.get::<StorageClass>(WatchScope::all()).synced().await;
        informers.get::<CsiNode>(WatchScope::all()).synced().await;
        informers.get::<CsiDriver>(WatchScope::all()).synced().await;
        informers.get::<CsiStorageCapacity>(WatchScope::all()).synced().await;
        informers.get::<Attachment>(WatchScope::all()).synced().await;
    }

    /// Applies all changes that have already arrived.
    pub fn drain(&mut self, driver: &mut SchedulingLoop) {
        while let Some(change) = self.classes.try_next() {
            driver.class_changed(change);
        }
        while let Some(change) = self.nodes.try_next() {
            driver.csi_node_changed(change);
        }
        while let Some(change) = self.drivers.try_next() {
            driver.csi_driver_changed(change);
        }
        while let Some(change) = self.storage_capacities.try_next() {
            driver.room_changed(change);
        }
        while let Some(change) = self.attachments.try_next() {
            driver.attachment_changed(change);
        }
        while let Some(change) = self.volumes.try_next() {
            driver.volume_changed(change);
        }
        while let Some(change) = self.claims.try_next() {
            driver.claim_changed(change);
        }
    }

    /// Waits for one change and applies it.
    pub async fn next(&mut self, driver: &mut SchedulingLoop) {
        tokio::select! {
            Some(change) = self.claims.next() => driver.claim_changed(change),
            Some(change) = self.volumes.next() => driver.volume_changed(change),
            Some(change) = self.classes.next() => driver.class_changed(change),
            Some(change) = self.nodes.next() => driver.csi_node_changed(change),
            Some(change) = self.drivers.next() => driver.csi_driver_changed(change),
            Some(change) = self.storage_capacities.next() => driver.room_changed(change),
            Some(change) = self.attachments.next() => driver.attachment_changed(change),
        }
    }
}

/// A pod that has a node and waits for its volumes.
pub(super) struct VolumeWaiter {
    pod: Arc<Pod>,
    reservation: VolumeReservation,
    /// Set once all requests for volumes are written.
    written: Option<WrittenVersions>,
}

#[derive(Default)]
pub(super) struct VolumeWaiters {
    pods: HashMap<ObjectKey, VolumeWaiter>,
    by_claim: HashMap<ObjectKey, Vec<ObjectKey>>,
    /// The deadline of each pod, with its UID.
    until: BTreeSet<(Instant, ObjectKey, String)>,
}

impl VolumeWaiters {
    fn add(&mut self, key: ObjectKey, waiter: VolumeWaiter, until: Instant) {
        for claim in waiter.reservation.claims() {
            self.by_claim.entry(claim.key()).or_default().push(key.clone());
        }
        self.until.insert((until, key.clone(), waiter.pod.metadata.uid.clone()));
        self.pods.insert(key, waiter);
    }

    fn remove(&mut self, key: &ObjectKey) -> Option<VolumeWaiter> {
        let waiter = self.pods.remove(key)?;
        for claim in waiter.reservation.claims() {
            let claim = claim.key();
            if let Some(pods) = self.by_claim.get_mut(&claim) {
                pods.retain(|pod| pod != key);
                if pods.is_empty() {
                    self.by_claim.remove(&claim);
                }
            }
        }
        Some(waiter)
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.until.first().map(|(until, ..)| *until)
    }
}

impl SchedulingLoop {
    fn claim_changed(&mut self, change: ObjectChange<Claim>) {
        let key = change.key;
        self.state.volumes.set_claim(key.clone(), change.new);
        self.queue.claim_changed(&key, Instant::now());
        self.look_at_users(&key);
    }

    fn volume_changed(&mut self, change: ObjectChange<Volume>) {
        let owner = change.latest().and_then(|volume| volume.claim.as_ref()).map(|owner| owner.key());
        let helps = |new: &Volume, old: &Volume| {
            new.labels != old.labels || new.affinity != old.affinity || new.is_free() && !old.is_free()
        };
        if change.new.as_ref().is_some_and(|new| change.old.as_ref().is_none_or(|old| helps(new, old))) {
            self.note(ClusterEventKinds::VOLUMES);
        }
        self.state.volumes.set_volume(&change.key.name, change.new);
        if let Some(owner) = owner {
            self.look_at_users(&owner);
        }
    }

    fn class_changed(&mut self, change: ObjectChange<StorageClass>) {
        self.state.volumes.set_class(&change.key.name, change.new);
        self.note(ClusterEventKinds::VOLUMES);
    }

    fn csi_node_changed(&mut self, change: ObjectChange<CsiNode>) {
        self.state.volumes.set_node(&change.key.name, change.new);
        self.note(ClusterEventKinds::VOLUME_LIMITS);
    }

    fn csi_driver_changed(&mut self, change: ObjectChange<CsiDriver>) {
        self.state.volumes.set_driver(&change.key.name, change.new);
        self.note(ClusterEventKinds::VOLUMES);
    }

    fn attachment_changed(&mut self, change: ObjectChange<Attachment>) {
        if change.new.is_none() {
            self.note(ClusterEventKinds::VOLUME_LIMITS);
        }
        self.state.volumes.set_attachment(&change.key.name, change.new);
    }

    fn room_changed(&mut self, change: ObjectChange<CsiStorageCapacity>) {
        let bytes = |room: &Option<Arc<CsiStorageCapacity>>| room.as_ref().and_then(|room| room.bytes);
        if bytes(&change.new) > bytes(&change.old) {
            self.note(ClusterEventKinds::VOLUMES);
        }
        self.state.volumes.set_room(change.key, change.new);
    }

    /// Requests the volumes of a pod that has a node.
    pub(super) fn ask_for_volumes(
        &mut self,
        key: ObjectKey,
        pod: Arc<Pod>,
        reservation: VolumeReservation,
        timeout: Duration,
        permit: Option<OwnedSemaphorePermit>,
    ) {
        let places = self.bindings.clone();
        let writer = self.writer.clone();
        let reports = self.reports.clone();
        let uid = pod.metadata.uid.clone();
        let requests = writer.requests(&reservation);
        self.waiting.add(key.clone(), VolumeWaiter { pod, reservation, written: None }, Instant::now() + timeout);
        self.shutdown.spawn(async move {
            let permit = slot(permit, places).await;
            let outcome = writer.ask_for_volumes(requests).await;
            drop(permit);
            // The receiver lives until shutdown, after which there is nothing left to do.
            let _ = reports.send(WriteOutcome::Volumes { key, uid, outcome }).await;
        });
    }

    pub(super) fn volumes_asked_for(
        &mut self,
        key: &ObjectKey,
        uid: &str,
        outcome: Result<WrittenVersions, kube::Error>,
    ) {
        let Some(waiter) = self.waiting.pods.get_mut(key).filter(|waiter| waiter.pod.metadata.uid == uid) else {
            return;
        };
        match outcome {
            Ok(written) => {
                waiter.written = Some(written);
                self.look_at(key);
            }
            Err(error) => self.give_up(key, &error.to_string()),
        }
    }

    fn look_at_users(&mut self, claim: &ObjectKey) {
        for pod in self.waiting.by_claim.get(claim).cloned().unwrap_or_default() {
            self.look_at(&pod);
        }
    }

    /// Binds the pod if its volumes are ready.
    fn look_at(&mut self, key: &ObjectKey) {
        let Some(waiter) = self.waiting.pods.get(key) else { return };
        let Some(written) = &waiter.written else { return };
        match self.state.volumes.progress(&waiter.reservation, written) {
            VolumeBindingProgress::Waiting => {}
            VolumeBindingProgress::Failed(why) => self.give_up(key, &format!("binding volumes: {why}")),
            VolumeBindingProgress::Bound => {
                if let Some(waiter) = self.waiting.remove(key) {
                    self.bind(key.clone(), waiter.pod, waiter.reservation.node.metadata.name.clone(), None);
                }
            }
        }
    }

    /// Puts the pod back in the queue of pods without a node.
    fn give_up(&mut self, key: &ObjectKey, why: &str) {
        let Some(waiter) = self.cancel(key) else { return };
        self.give_back(key, &waiter.pod);
        self.report_error(key.clone(), waiter.pod, format!("running PreBind plugin \"VolumeBinding\": {why}"));
    }

    /// Stops waiting for the pod's volumes and releases them for others.
    pub(super) fn cancel(&mut self, key: &ObjectKey) -> Option<VolumeWaiter> {
        let waiter = self.waiting.remove(key)?;
        self.state.volumes.unreserve(&waiter.reservation);
        self.note(ClusterEventKinds::VOLUMES);
        Some(waiter)
    }

    /// Gives up on pods that have waited too long.
    pub(super) fn end_waiting(&mut self, now: Instant) {
        while let Some((until, _, _)) = self.waiting.until.first()
            && *until <= now
            && let Some((_, key, uid)) = self.waiting.until.pop_first()
        {
            if self.waiting.pods.get(&key).is_some_and(|waiter| waiter.pod.metadata.uid == uid) {
                self.give_up(&key, "binding volumes: context deadline exceeded");
            }
        }
    }
}
