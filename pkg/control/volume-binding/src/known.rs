//! An index of the cluster's volumes by what claims ask for: with 10,000 bound ones, a new claim looks only at the free
//! ones.

use std::collections::HashMap;
use std::sync::Arc;

use client::ObjectKey;
use compact_str::CompactString;

use crate::claim::Claim;
use crate::volume::Volume;

#[derive(Clone, Debug, Default)]
pub struct VolumeIndex {
    all: HashMap<CompactString, Arc<Volume>>,
    /// Names of volumes without a claim, by class.
    free: HashMap<CompactString, Vec<CompactString>>,
    /// Names of volumes reserved for or bound to a claim.
    claimed: HashMap<ObjectKey, Vec<CompactString>>,
}

/// Removes a name from a list, and the list itself if that leaves it empty.
fn leave<K: Eq + std::hash::Hash>(lists: &mut HashMap<K, Vec<CompactString>>, key: &K, name: &str) {
    let Some(names) = lists.get_mut(key) else { return };
    names.retain(|one| one != name);
    if names.is_empty() {
        lists.remove(key);
    }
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
        let names = match &volume.claim {
            Some(claim) => self.claimed.entry(claim.key()).or_default(),
            None => self.free.entry(volume.class.clone()).or_default(),
        };
        names.push(volume.name.clone());
        self.all.insert(volume.name.clone(), volume);
    }

    pub fn remove(&mut self, name: &str) -> Option<Arc<Volume>> {
        let volume = self.all.remove(name)?;
        match &volume.claim {
            Some(claim) => leave(&mut self.claimed, &claim.key(), name),
            None => leave(&mut self.free, &volume.class, name),
        }
        Some(volume)
    }

    /// The volumes that refer to a claim with this name, which may be an earlier one.
    pub fn of_claim<'a>(&'a self, claim: &ObjectKey) -> impl Iterator<Item = &'a Arc<Volume>> + use<'a> {
        self.claimed.get(claim).into_iter().flatten().filter_map(|name| self.all.get(name))
    }

    /// All volumes that might suit the claim.
    pub fn for_claim<'a>(&'a self, claim: &Claim) -> impl Iterator<Item = &'a Arc<Volume>> + use<'a> {
        let free = self.free.get(claim.class_name()).into_iter().flatten();
        self.of_claim(&claim.key()).chain(free.filter_map(|name| self.all.get(name)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::find;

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
                    let (all, indexed) = (find(&claim, volumes.iter(), delayed), find(&claim, volumes.for_claim(&claim), delayed));
                    prop_assert_eq!(all.map(|v| &v.name), indexed.map(|v| &v.name));
                }
            }
            let names: Vec<_> = volumes.iter().map(|volume| volume.name.clone()).collect();
            names.iter().for_each(|name| drop(volumes.remove(name)));
            prop_assert!(volumes.is_empty() && volumes.free.is_empty() && volumes.claimed.is_empty());
        }
    }
}
