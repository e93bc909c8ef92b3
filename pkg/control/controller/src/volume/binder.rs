//! The PersistentVolume controller: binds claims to volumes, and releases volumes whose claim is gone.
//! Follows `k8s.io/kubernetes/pkg/controller/volume/persistentvolume`.
//!
//! Upstream syncs every claim again every 15 s. Here a claim is synced when something changes that may help it, so
//! every such change must enqueue it: see the functions that handle changes.

mod recycle;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use client::recorder::reference;
use client::{Index, ObjectChange, ObjectKey, ObjectReference, Store, WatchScope, WorkQueue};
use compact_str::CompactString;
use k8s_openapi::api::storage::v1::StorageClass;
use parking_lot::Mutex;
use tokio::time::Instant;
use volume_binding::{Claim, Volume, VolumePhase};

use super::view::VolumeCache;
use super::{EventNote, plan, pods_by_claim, reclaim};
use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, is_not_found};

const NAME: &str = "persistentvolume";
const WORKERS: usize = 8;
/// A persistent problem is reported again before its Event expires.
const REPEAT: Duration = Duration::from_secs(30 * 60);

/// What to sync.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum BinderKey {
    Claim(ObjectKey),
    Volume(CompactString),
    /// All claims that wait for a volume of this class, or for a class.
    Class(CompactString),
}

pub struct VolumeBinder {
    pub context: ControllerContext,
    pub view: Mutex<VolumeCache>,
    pub claims: Store<Claim>,
    pub pods: Store<SlimPod>,
    volumes: Store<Volume>,
    classes: Store<StorageClass>,
    users: Index<SlimPod>,
    queue: WorkQueue<BinderKey>,
    /// The last Event about an object, by its UID.
    said: Mutex<HashMap<CompactString, (String, Instant)>>,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let informers = &context.informers;
    let claims = informers.get::<Claim>(WatchScope::all());
    let volumes = informers.get::<Volume>(WatchScope::all());
    let classes = informers.get::<StorageClass>(WatchScope::all());
    let pods = informers.get::<SlimPod>(WatchScope::all());
    claims.synced().await;
    volumes.synced().await;
    classes.synced().await;
    pods.synced().await;
    let binder = Arc::new(VolumeBinder {
        view: Mutex::default(),
        claims: claims.store(),
        pods: pods.store(),
        volumes: volumes.store(),
        classes: classes.store(),
        users: pods_by_claim(&pods.store()),
        queue: WorkQueue::new(NAME),
        said: Mutex::default(),
        context: context.clone(),
    });
    // If a claim were synced before its volume is known, it would be reported as lost.
    binder.view.lock().know(volumes.store().list());
    let mut tasks = ControllerTasks::new();
    tasks.feed_with(&volumes, &binder, |b, change| b.on_volume(change));
    tasks.feed_with(&claims, &binder, |b, change| b.on_claim(change));
    tasks.feed_with(&classes, &binder, |b, change| b.queue.add(BinderKey::Class(change.key.name.clone())));
    tasks.feed_with(&pods, &binder, |b, change| b.on_pod(change));
    tasks.work_with(NAME, &binder.queue, WORKERS, &binder, |b, key| async move { b.sync(key).await });
    tasks.run(&context).await
}

impl VolumeBinder {
    fn on_volume(&self, change: &ObjectChange<Volume>) {
        self.view.lock().see_volume(change);
        self.queue.add(BinderKey::Volume(change.key.name.clone()));
        let Some(volume) = change.latest() else { return };
        if let Some(owner) = &volume.claim {
            self.queue.add(BinderKey::Claim(owner.key()));
        }
        if change.new.as_deref().is_some_and(Volume::is_free) && !change.old.as_deref().is_some_and(Volume::is_free) {
            self.queue.add(BinderKey::Class(volume.class.clone()));
        }
        if change.new.is_none() {
            self.said.lock().remove(&volume.uid);
        }
    }

    fn on_claim(&self, change: &ObjectChange<Claim>) {
        let mut view = self.view.lock();
        view.see_claim(change);
        self.queue.add(BinderKey::Claim(change.key.clone()));
        let side = |claim: &Option<Arc<Claim>>| claim.as_ref().map(|claim| (claim.uid.clone(), claim.volume.clone()));
        let old = side(&change.old);
        let new = side(&change.new);
        if old == new {
            return;
        }
        // The volumes that refer to the claim, and the one that it referred to.
        for volume in view.volumes.of_claim(&change.key) {
            self.queue.add(BinderKey::Volume(volume.name.clone()));
        }
        if let Some((uid, volume)) = old {
            self.said.lock().remove(&uid);
            self.queue.add(BinderKey::Volume(volume));
        }
    }

    /// Events on claims name the pods they wait for.
    fn on_pod(&self, change: &ObjectChange<SlimPod>) {
        let Some(pod) = change.latest() else { return };
        if let Some(volume) = recycle::recycled_by(pod) {
            self.queue.add(BinderKey::Volume(volume.into()));
        }
        if pod.claims.is_empty() || !pod.node_name.is_empty() {
            return;
        }
        let view = self.view.lock();
        let keys =
            pod.claims.iter().map(|claim| ObjectKey { namespace: pod.namespace.clone(), name: claim.name.clone() });
        for key in keys.filter(|key| view.pending.contains(key)) {
            self.queue.add(BinderKey::Claim(key));
        }
    }

    async fn sync(&self, key: BinderKey) -> SyncResult {
        match key {
            BinderKey::Claim(key) => self.sync_claim(&key).await,
            BinderKey::Volume(name) => self.sync_volume(&name).await,
            BinderKey::Class(name) => {
                let view = self.view.lock();
                let waits = |claim: &Claim| claim.class.as_ref().is_none_or(|class| *class == name);
                for key in &view.pending {
                    if view.claim(&self.claims, key).is_some_and(|claim| waits(&claim)) {
                        self.queue.add(BinderKey::Claim(key.clone()));
                    }
                }
                Ok(None)
            }
        }
    }

    /// Pods that use the claim and have not ended.
    pub fn users(&self, claim: &ObjectKey) -> Vec<Arc<SlimPod>> {
        let mut pods = self.users.get(&claim.to_string());
        pods.retain(|pod| !pod.is_finished());
        pods.sort_by(|a, b| a.name.cmp(&b.name));
        pods
    }

    async fn sync_claim(&self, key: &ObjectKey) -> SyncResult {
        let (claim, plan) = {
            let mut view = self.view.lock();
            let Some(claim) = view.claim(&self.claims, key) else { return Ok(None) };
            let waiting = || {
                let pods = self.users(key).into_iter().filter(|pod| pod.node_name.is_empty());
                pods.map(|pod| pod.name.to_string()).collect()
            };
            let plan = plan::claim(&claim, &view.volumes, &self.classes.list(), waiting);
            if let plan::ClaimStep::Bind(volume) = &plan.step {
                view.promise(volume, &claim);
            }
            (claim, plan)
        };
        match &plan.step {
            plan::ClaimStep::Nothing => {}
            plan::ClaimStep::Bind(volume) => {
                let outcome = self.bind(volume, &claim).await;
                if outcome.is_err() {
                    self.view.lock().take_back(&self.volumes, volume);
                }
                outcome?;
            }
            plan::ClaimStep::SetClass(class) => self.set_class(&claim, class).await?,
            plan::ClaimStep::Provision(provisioner) => self.ask(&claim, provisioner).await?,
            plan::ClaimStep::Phase(phase) => self.put_claim_phase(&claim, *phase).await?,
        }
        let Some(note) = plan.note else { return Ok(None) };
        self.say(&claim.uid, &claim.reference(), &note);
        Ok(Some(REPEAT))
    }

    /// Sends an Event unless the same was just sent.
    fn say(&self, uid: &CompactString, regarding: &ObjectReference, note: &EventNote) {
        let now = Instant::now();
        let mut said = self.said.lock();
        let is_old = said.get(uid).is_some_and(|(text, at)| *text == note.text && now < *at + REPEAT);
        if !is_old {
            said.insert(uid.clone(), (note.text.clone(), now));
            self.context.recorder.event(regarding, note.kind, note.reason, &note.text);
        }
    }

    async fn sync_volume(&self, name: &str) -> SyncResult {
        let (volume, claim) = {
            let view = self.view.lock();
            let Some(volume) = view.volumes.get(name).cloned() else { return Ok(None) };
            let owner = volume.claim.as_ref().map(|owner| owner.key());
            (volume, owner.and_then(|owner| view.claim(&self.claims, &owner)))
        };
        if let Some(finalizers) = reclaim::finalizers(&volume) {
            let mut live = self.live_volume(&volume).await?;
            live.metadata.finalizers = Some(finalizers);
            self.put_volume(&live).await?;
            return Ok(None);
        }
        match (reclaim::volume(&volume, claim.as_deref()), claim) {
            (reclaim::VolumeStep::Phase(phase), _) if volume.phase == phase => {}
            (reclaim::VolumeStep::Phase(phase), _) => {
                self.put_phase(self.live_volume(&volume).await?, phase, "").await?;
            }
            (reclaim::VolumeStep::BindClaim, Some(claim)) => self.queue.add(BinderKey::Claim(claim.key())),
            (reclaim::VolumeStep::Mismatch, Some(claim)) => {
                let [to_volume, to_claim] = reclaim::mismatch(&volume.name, &claim.name);
                self.say(&volume.uid, &volume.reference(), &to_volume);
                self.context.recorder.event(&claim.reference(), to_claim.kind, to_claim.reason, &to_claim.text);
            }
            (reclaim::VolumeStep::Unbind, _) => self.unbind(&volume).await?,
            (reclaim::VolumeStep::Release, _) => return self.release(&volume).await,
            (reclaim::VolumeStep::BindClaim | reclaim::VolumeStep::Mismatch, None) => {}
        }
        Ok(None)
    }

    /// The claim is gone: the volume is retained, recycled, or left to its provisioner to delete.
    async fn release(&self, volume: &Volume) -> SyncResult {
        let is_released = matches!(volume.phase, VolumePhase::Released | VolumePhase::Failed);
        if !is_released && self.is_still_claimed(volume).await? {
            return Err(Error::Wait("the claim is not in the cache yet"));
        }
        let mut live = self.live_volume(volume).await?;
        if !is_released {
            live = self.put_phase(live, VolumePhase::Released, "").await?;
        }
        match reclaim::fate(volume, &live) {
            reclaim::ReclaimAction::Left => Ok(None),
            reclaim::ReclaimAction::Recycled => {
                let volume = self.view.lock().volumes.get(&volume.name).cloned();
                match volume {
                    Some(volume) => self.recycle(&volume, live).await,
                    None => Ok(None),
                }
            }
            reclaim::ReclaimAction::Failed(note) => {
                if volume.phase != VolumePhase::Failed {
                    let failed = self.put_phase(live, VolumePhase::Failed, &note.text).await?;
                    self.context.recorder.event(&reference(&failed), note.kind, note.reason, &note.text);
                }
                Ok(None)
            }
        }
    }

    /// Read live: data must not be deleted because a cache lags.
    async fn is_still_claimed(&self, volume: &Volume) -> Result<bool, Error> {
        let Some(owner) = &volume.claim else { return Ok(false) };
        match self.claims_api(&owner.namespace).get(&owner.name).await {
            Ok(claim) => {
                let elsewhere = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
                let has_other = elsewhere.is_some_and(|name| !name.is_empty() && name != volume.name);
                Ok(claim.metadata.uid.as_deref() == Some(&owner.uid) && !has_other)
            }
            Err(error) if is_not_found(&error) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}
