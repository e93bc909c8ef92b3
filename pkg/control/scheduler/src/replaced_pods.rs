//! An index of the placed pods that a spare would replace: its original, and the earlier spares for that pod.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use client::ObjectKey;

use crate::topology::NodeIndex;
use crate::types::Pod;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplacedPod {
    pub node: NodeIndex,
    pub is_original: bool,
}

/// By the name of the original. Any pod can become one, so all are listed until their deletion begins.
#[derive(Debug, Default)]
pub struct ReplacedPods(HashMap<ObjectKey, Vec<ReplacedPod>>);

impl ReplacedPods {
    pub fn of(&self, spare: &Pod) -> &[ReplacedPod] {
        let key = spare.spare_for().map(|original| ObjectKey::new(&spare.metadata.namespace, original));
        key.and_then(|key| self.0.get(&key)).map_or(&[], Vec::as_slice)
    }

    pub fn add(&mut self, pod: &Pod, node: NodeIndex) {
        for (key, replaced) in entries(pod, node) {
            self.0.entry(key).or_default().push(replaced);
        }
    }

    pub fn remove(&mut self, pod: &Pod, node: NodeIndex) {
        for (key, replaced) in entries(pod, node) {
            let Entry::Occupied(mut all) = self.0.entry(key) else { continue };
            if let Some(position) = all.get().iter().position(|one| *one == replaced) {
                all.get_mut().swap_remove(position);
            }
            if all.get().is_empty() {
                all.remove();
            }
        }
    }
}

/// A pod is listed under its own name, and a spare also under that of its original.
fn entries(pod: &Pod, node: NodeIndex) -> impl Iterator<Item = (ObjectKey, ReplacedPod)> {
    let names = [(Some(pod.metadata.name.as_str()), true), (pod.spare_for(), false)];
    names.into_iter().filter(|_| !pod.is_deleting()).filter_map(move |(name, is_original)| {
        Some((ObjectKey::new(&pod.metadata.namespace, name?), ReplacedPod { node, is_original }))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::ClusterState;

    fn pod(name: &str, mut metadata: Value) -> Arc<Pod> {
        metadata["name"] = name.into();
        metadata["uid"] = name.into();
        Arc::new(serde_json::from_value(json!({"metadata": metadata})).expect("a pod"))
    }

    #[test]
    fn the_index_follows_every_change_and_keeps_nothing() {
        let spare = |name| pod(name, json!({"annotations": {"coracle.io/spare-for": "original"}}));
        let original = ReplacedPod { node: 0, is_original: true };
        let earlier = ReplacedPod { node: 1, is_original: false };
        let mut cluster = ClusterState::default();
        cluster.place(pod("original", json!({})), "a");
        cluster.place(pod("unrelated", json!({})), "a");
        cluster.place(spare("first"), "b");
        cluster.place(spare("second"), "b");
        assert_eq!(cluster.replaced.of(&spare("next")), [original, earlier, earlier]);

        cluster.remove("first");
        assert_eq!(cluster.replaced.of(&spare("next")), [original, earlier]);
        cluster.place(pod("original", json!({"deletionTimestamp": "2026-01-01T00:00:00Z"})), "a");
        assert_eq!(cluster.replaced.of(&spare("next")), [earlier]);

        for uid in ["original", "unrelated", "second"] {
            cluster.remove(uid);
        }
        assert!(cluster.replaced.0.is_empty());
    }
}
