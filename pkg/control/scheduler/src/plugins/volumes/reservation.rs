//! The volumes that a pod still needs once it has a node: to be bound to its claims, or to be created for them.

use std::collections::HashMap;
use std::sync::Arc;

use client::ObjectKey;
use compact_str::CompactString;
use volume_binding::{Claim, Volume, is_older};

use super::needs::VolumeNeeds;
use super::{ClusterVolumes, VolumeBindingCache};
use crate::types::{Node, Pod};

/// A decision about volumes, with the objects as they were before it.
#[derive(Debug)]
pub struct VolumeReservation {
    pub node: Arc<Node>,
    pub bindings: Vec<(Arc<Claim>, Arc<Volume>)>,
    pub provisions: Vec<Arc<Claim>>,
}

/// The versions that writing a reservation produced: of volumes by name, and of claims.
#[derive(Debug, Default)]
pub struct WrittenVersions {
    pub volumes: HashMap<CompactString, String>,
    pub claims: HashMap<ObjectKey, String>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum VolumeBindingProgress {
    Waiting,
    Bound,
    /// The decision is no longer valid; the pod must be rescheduled.
    Failed(String),
}

impl VolumeReservation {
    pub fn claims(&self) -> impl Iterator<Item = &Arc<Claim>> {
        self.bindings.iter().map(|(claim, _)| claim).chain(&self.provisions)
    }
}

impl ClusterVolumes {
    /// Reserves the volumes that the pod needs on this node. `None` if all claims are bound.
    pub fn reserve(&self, pod: &Pod, node: &Arc<Node>) -> Option<VolumeReservation> {
        let known = &mut *self.0.write();
        let choice = VolumeNeeds::of(known, pod).ok()??.choose(node).ok()?;
        if choice.bindings.is_empty() && choice.provisions.is_empty() {
            return None;
        }
        for (claim, volume) in &choice.bindings {
            known.volumes.set(Arc::new(volume.promised_to(claim)));
        }
        for claim in &choice.provisions {
            let selected_node = Some(node.metadata.name.as_str().into());
            known.claims.insert(claim.key(), Arc::new(Claim { selected_node, ..(**claim).clone() }));
        }
        Some(VolumeReservation { node: node.clone(), bindings: choice.bindings, provisions: choice.provisions })
    }

    /// Releases everything that has not changed since the reservation.
    pub fn unreserve(&self, reservation: &VolumeReservation) {
        let known = &mut *self.0.write();
        for (_, volume) in &reservation.bindings {
            if known.volumes.get(&volume.name).is_some_and(|now| now.resource_version == volume.resource_version) {
                known.volumes.set(volume.clone());
            }
        }
        for claim in &reservation.provisions {
            if let Some(now) = known.claims.get_mut(&claim.key())
                && now.resource_version == claim.resource_version
            {
                *now = claim.clone();
            }
        }
    }

    /// The progress of a requested binding.
    pub fn progress(&self, reservation: &VolumeReservation, written: &WrittenVersions) -> VolumeBindingProgress {
        let known = self.0.read();
        let bindings = reservation.bindings.iter().map(|(claim, volume)| known.binding(claim, volume, written));
        let provisions = reservation.provisions.iter().map(|claim| known.provision(claim, &reservation.node, written));
        let mut all = VolumeBindingProgress::Bound;
        for progress in bindings.chain(provisions) {
            match progress {
                VolumeBindingProgress::Bound => {}
                VolumeBindingProgress::Waiting => all = VolumeBindingProgress::Waiting,
                failed => return failed,
            }
        }
        all
    }
}

impl VolumeBindingCache {
    fn binding(&self, claim: &Claim, volume: &Volume, written: &WrittenVersions) -> VolumeBindingProgress {
        let Some(volume) = self.volumes.get(&volume.name) else {
            return VolumeBindingProgress::Failed(format!(
                "failed to check binding: could not find v1.PersistentVolume {:?}",
                volume.name
            ));
        };
        if written.volumes.get(&volume.name).is_some_and(|version| is_older(&volume.resource_version, version)) {
            return VolumeBindingProgress::Waiting;
        }
        if volume.claim.as_ref().is_none_or(|owner| owner.uid.is_empty()) {
            return VolumeBindingProgress::Failed(format!("ClaimRef got reset for pv {:?}", volume.name));
        }
        match self.claims.get(&claim.key()).filter(|now| now.uid == claim.uid) {
            Some(claim) if claim.is_fully_bound() => VolumeBindingProgress::Bound,
            Some(_) => VolumeBindingProgress::Waiting,
            None => lost(claim),
        }
    }

    fn provision(&self, claim: &Claim, node: &Node, written: &WrittenVersions) -> VolumeBindingProgress {
        let key = claim.key();
        let Some(claim) = self.claims.get(&key).filter(|now| now.uid == claim.uid) else { return lost(claim) };
        if written.claims.get(&key).is_some_and(|version| is_older(&claim.resource_version, version)) {
            return VolumeBindingProgress::Waiting;
        }
        // A provisioner that cannot create the volume removes the selected node from the claim.
        if claim.selected_node.as_deref() != Some(&node.metadata.name) {
            return VolumeBindingProgress::Failed(format!("provisioning failed for PVC {:?}", claim.name));
        }
        let Some(volume) = self.volumes.get(&claim.volume) else { return VolumeBindingProgress::Waiting };
        if !volume.is_reachable(&node.metadata.name, &|key| node.label(key)) {
            let volume = &volume.name;
            let node = &node.metadata.name;
            return VolumeBindingProgress::Failed(format!(
                "pv {volume:?} node affinity doesn't match node {node:?}: no matching NodeSelectorTerms"
            ));
        }
        if claim.is_fully_bound() { VolumeBindingProgress::Bound } else { VolumeBindingProgress::Waiting }
    }
}

fn lost(claim: &Claim) -> VolumeBindingProgress {
    VolumeBindingProgress::Failed(format!(
        "failed to check provisioning pvc: could not find v1.PersistentVolumeClaim {:?}",
        claim.key().to_string()
    ))
}
