//! Claims and volumes as cached, or newer if this controller has just written them. With the cache alone it would offer
//! a volume that it has just bound to the next claim, and notice only by a conflict. This way several claims can be
//! bound at a time.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use client::{ObjectChange, ObjectKey, Store};
use volume_binding::{Claim, Volume, VolumeIndex, is_older};

#[derive(Default)]
pub struct VolumeCache {
    pub volumes: VolumeIndex,
    /// Claims that were written but have not come back through the cache.
    written: HashMap<ObjectKey, Arc<Claim>>,
    /// Claims that wait for a volume.
    pub pending: HashSet<ObjectKey>,
}

impl VolumeCache {
    /// Sets the initial volumes.
    pub fn know(&mut self, volumes: Vec<Arc<Volume>>) {
        volumes.into_iter().for_each(|volume| self.volumes.set(volume));
    }

    pub fn claim(&self, store: &Store<Claim>, key: &ObjectKey) -> Option<Arc<Claim>> {
        self.written.get(key).cloned().or_else(|| store.get_key(key))
    }

    pub fn see_claim(&mut self, change: &ObjectChange<Claim>) {
        let written = self.written.get(&change.key);
        let is_behind =
            |new: &Claim| written.is_some_and(|written| is_older(&new.resource_version, &written.resource_version));
        match &change.new {
            Some(new) if is_behind(new) => return,
            _ => drop(self.written.remove(&change.key)),
        }
        match &change.new {
            Some(new) if !new.is_fully_bound() => drop(self.pending.insert(change.key.clone())),
            _ => drop(self.pending.remove(&change.key)),
        }
    }

    /// Records the server's response to a write, unless the claim was deleted meanwhile.
    pub fn wrote_claim(&mut self, store: &Store<Claim>, claim: Claim) {
        let key = claim.key();
        let Some(known) = self.claim(store, &key) else { return };
        if known.uid == claim.uid && is_older(&known.resource_version, &claim.resource_version) {
            if claim.is_fully_bound() {
                self.pending.remove(&key);
            }
            self.written.insert(key, Arc::new(claim));
        }
    }

    /// Returns false if the known version is as new; the volume may have been reserved for a claim since.
    pub fn see_volume(&mut self, change: &ObjectChange<Volume>) -> bool {
        let Some(new) = &change.new else { return self.volumes.remove(&change.key.name).is_some() };
        let known = self.volumes.get(&new.name).filter(|known| known.uid == new.uid);
        let is_news = known.is_none_or(|known| is_older(&known.resource_version, &new.resource_version));
        if is_news {
            self.volumes.set(new.clone());
        }
        is_news
    }

    pub fn wrote_volume(&mut self, volume: Volume) {
        let known = self.volumes.get(&volume.name).filter(|known| known.uid == volume.uid);
        if known.is_some_and(|known| !is_older(&volume.resource_version, &known.resource_version)) {
            self.volumes.set(Arc::new(volume));
        }
    }

    /// Reserves the volume, so that no other claim gets it.
    pub fn promise(&mut self, volume: &Arc<Volume>, claim: &Claim) {
        if volume.claim.is_none() {
            self.volumes.set(Arc::new(volume.promised_to(claim)));
        }
    }

    /// Reverts a reservation after a failed binding, to the server's version of the volume.
    pub fn take_back(&mut self, store: &Store<Volume>, promised: &Volume) {
        match store.get("", &promised.name) {
            Some(cached) => {
                let known = self.volumes.get(&cached.name);
                if known.is_none_or(|known| !is_older(&cached.resource_version, &known.resource_version)) {
                    self.volumes.set(cached);
                }
            }
            None => drop(self.volumes.remove(&promised.name)),
        }
    }
}
