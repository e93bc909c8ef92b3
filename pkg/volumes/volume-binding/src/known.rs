//! An index of the cluster's volumes by what claims ask for: with 10,000 bound ones, a new claim looks only at the free
//! ones, and stops at the first that suits it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use client::ObjectKey;
use compact_str::CompactString;

use crate::claim::Claim;
use crate::matching::{VolumePreference, can_hold, is_on_offer, is_reserved_for, preference};
use crate::volume::Volume;

#[derive(Clone, Debug, Default)]
pub struct VolumeIndex {
    all: HashMap<CompactString, Arc<Volume>>,
    /// Volumes without a claim, by class.
    free: HashMap<CompactString, BTreeMap<VolumePreference, Arc<Volume>>>,
    /// Names of volumes reserved for or bound to a claim.
    claimed: HashMap<ObjectKey, Vec<CompactString>>,
}

impl VolumeIndex {
    pub fn get(&self, name: &str) -> Option<&Arc<Volume>> {
        self.all.get(name)
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<Volume>> {
        self.all.values()
    }

    /// Adds the volume, or replaces the known version of it.
    pub fn set(&mut self, volume: Arc<Volume>) {
        self.remove(&volume.name);
        match &volume.claim {
            Some(claim) => self.claimed.entry(claim.key()).or_default().push(volume.name.clone()),
            None => {
                drop(self.free.entry(volume.class.clone()).or_default().insert(preference(&volume), volume.clone()))
            }
        }
        self.all.insert(volume.name.clone(), volume);
    }

    pub fn remove(&mut self, name: &str) -> Option<Arc<Volume>> {
        let volume = self.all.remove(name)?;
        match &volume.claim {
            Some(claim) => self.remove_claimed(&claim.key(), name),
            None => self.remove_free(&volume),
        }
        Some(volume)
    }

    fn remove_claimed(&mut self, claim: &ObjectKey, name: &str) {
        let Some(names) = self.claimed.get_mut(claim) else { return };
        names.retain(|one| one != name);
        if names.is_empty() {
            self.claimed.remove(claim);
        }
    }

    fn remove_free(&mut self, volume: &Volume) {
        let Some(free) = self.free.get_mut(&volume.class) else { return };
        free.remove(&preference(volume));
        if free.is_empty() {
            self.free.remove(&volume.class);
        }
    }

    /// The volumes that refer to a claim with this name, which may be an earlier one.
    pub fn of_claim<'a>(&'a self, claim: &ObjectKey) -> impl Iterator<Item = &'a Arc<Volume>> + use<'a> {
        self.claimed.get(claim).into_iter().flatten().filter_map(|name| self.all.get(name))
    }

    /// All volumes that might suit the claim.
    pub fn for_claim<'a>(&'a self, claim: &Claim) -> impl Iterator<Item = &'a Arc<Volume>> + use<'a> {
        self.of_claim(&claim.key()).chain(self.free_of_class(claim))
    }

    fn free_of_class<'a>(&'a self, claim: &Claim) -> impl Iterator<Item = &'a Arc<Volume>> + use<'a> {
        self.free.get(claim.class_name()).into_iter().flat_map(BTreeMap::values)
    }

    /// The volume to which the controller binds a claim that names none: one that is reserved for it, or else the smallest
    /// one with the fewest access modes. With `is_delayed` the latter choice is left to the scheduler.
    pub fn best_for(&self, claim: &Claim, is_delayed: bool) -> Option<&Arc<Volume>> {
        let reserved = self.of_claim(&claim.key()).filter(|volume| is_reserved_for(volume, claim));
        let free = || self.free_of_class(claim).find(|volume| can_hold(volume, claim) && is_on_offer(volume, claim));
        reserved.min_by_key(|volume| preference(volume)).or_else(|| if is_delayed { None } else { free() })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn search<'a>(volumes: &'a VolumeIndex, claim: &Claim, is_delayed: bool) -> Option<&'a Arc<Volume>> {
        let is_free = |volume: &Volume| !is_delayed && can_hold(volume, claim) && is_on_offer(volume, claim);
        let suitable = volumes.iter().filter(|volume| is_reserved_for(volume, claim) || is_free(volume));
        suitable.min_by_key(|volume| (volume.claim.is_none(), preference(volume)))
    }

    /// Random name, size, class, and claim: none, or one of two names with one of two UIDs.
    fn volume() -> impl Strategy<Value = Arc<Volume>> {
        let claim = proptest::option::of((0..2_u8, 0..3_u8));
        (0..6_u8, 1..4_u8, 0..2_u8, claim).prop_map(|(name, size, class, claim)| {
            let claim = claim.map(|(name, uid)| {
                let uid = if uid == 0 { String::new() } else { uid.to_string() };
                json!({ "namespace": "ns", "name": format!("c{name}"), "uid": uid })
            });
            let volume = json!({
                "metadata": { "name": format!("v{name}") }, "status": { "phase": "Available" },
                "spec": { "capacity": { "storage": size }, "storageClassName": format!("{class}"), "claimRef": claim },
            });
            Arc::new(serde_json::from_value(volume).expect("a volume"))
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        /// The index finds the same volume as a search through all of them.
        #[test]
        fn nothing_is_missed(changes in prop::collection::vec((volume(), any::<bool>()), 0..24), delayed: bool) {
            let mut volumes = VolumeIndex::default();
            for (volume, stays) in changes {
                volumes.set(volume.clone());
                if !stays {
                    volumes.remove(&volume.name);
                }
                for (name, class) in [("c0", "0"), ("c1", "1")] {
                    let claim: Claim = serde_json::from_value(json!({
                        "metadata": { "namespace": "ns", "name": name, "uid": "1" },
                        "spec": { "resources": { "requests": { "storage": "2" } }, "storageClassName": class },
                    })).expect("a claim");
                    let expected = search(&volumes, &claim, delayed).map(|v| &v.name);
                    prop_assert_eq!(volumes.best_for(&claim, delayed).map(|v| &v.name), expected);
                    prop_assert!(expected.is_none_or(|name| volumes.for_claim(&claim).any(|v| v.name == *name)));
                }
            }
            let names: Vec<_> = volumes.iter().map(|volume| volume.name.clone()).collect();
            names.iter().for_each(|name| drop(volumes.remove(name)));
            prop_assert!(volumes.is_empty() && volumes.free.is_empty() && volumes.claimed.is_empty());
        }
    }
}
