//! Plugins for pods with claims: VolumeRestrictions, NodeVolumeLimits, VolumeBinding and VolumeZone.
//!
//! [`ClusterVolumes`] holds the state of claims and volumes, including decisions that are not written yet. All of these
//! plugins ignore pods without claims.

mod binding;
mod limits;
mod needs;
mod objects;
mod reservation;
mod restrictions;
mod zone;

use std::collections::HashMap;
use std::sync::Arc;

use client::ObjectKey;
use compact_str::CompactString;
use k8s_openapi::api::storage::v1::StorageClass;
use parking_lot::RwLock;
use volume_binding::{Claim, Volume, is_older};

pub use binding::VolumeBinding;
pub use limits::NodeVolumeLimits;
pub use objects::{Attachment, CsiDriver, CsiNode, CsiStorageCapacity};
pub use reservation::{VolumeBindingProgress, VolumeReservation, WrittenVersions};
pub use restrictions::VolumeRestrictions;
pub use zone::VolumeZone;

/// The cluster's claims, volumes and storage classes. Cheap to clone.
#[derive(Clone, Default)]
pub struct ClusterVolumes(Arc<RwLock<VolumeBindingCache>>);

#[derive(Default)]
struct VolumeBindingCache {
    claims: HashMap<ObjectKey, Arc<Claim>>,
    volumes: volume_binding::VolumeIndex,
    classes: HashMap<CompactString, Arc<StorageClass>>,
    /// The volume limits of each node's drivers.
    nodes: HashMap<CompactString, Arc<CsiNode>>,
    drivers: HashMap<CompactString, Arc<CsiDriver>>,
    /// By their own name.
    attachments: HashMap<CompactString, Arc<Attachment>>,
    storage_capacities: HashMap<ObjectKey, Arc<CsiStorageCapacity>>,
}

fn put<K: Eq + std::hash::Hash, V>(all: &mut HashMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => all.insert(key, value),
        None => all.remove(&key),
    };
}

impl ClusterVolumes {
    /// A decision about a claim holds until a newer version of the claim arrives.
    pub fn set_claim(&self, key: ObjectKey, claim: Option<Arc<Claim>>) {
        let claims = &mut self.0.write().claims;
        let is_known = claims.get(&key).zip(claim.as_ref()).is_some_and(|(known, new)| {
            known.uid == new.uid && !is_older(&known.resource_version, &new.resource_version)
        });
        if !is_known || claim.as_ref().is_some_and(|claim| claim.resource_version.is_empty()) {
            put(claims, key, claim);
        }
    }

    pub fn set_volume(&self, name: &str, volume: Option<Arc<Volume>>) {
        let volumes = &mut self.0.write().volumes;
        let Some(new) = volume else { return drop(volumes.remove(name)) };
        let is_known = volumes
            .get(name)
            .is_some_and(|known| known.uid == new.uid && !is_older(&known.resource_version, &new.resource_version));
        if !is_known || new.resource_version.is_empty() {
            volumes.set(new);
        }
    }

    pub fn set_class(&self, name: &str, class: Option<Arc<StorageClass>>) {
        put(&mut self.0.write().classes, name.into(), class);
    }

    pub fn set_node(&self, name: &str, node: Option<Arc<CsiNode>>) {
        put(&mut self.0.write().nodes, name.into(), node);
    }

    pub fn set_driver(&self, name: &str, driver: Option<Arc<CsiDriver>>) {
        put(&mut self.0.write().drivers, name.into(), driver);
    }

    pub fn set_attachment(&self, name: &str, attachment: Option<Arc<Attachment>>) {
        put(&mut self.0.write().attachments, name.into(), attachment);
    }

    pub fn set_room(&self, key: ObjectKey, room: Option<Arc<CsiStorageCapacity>>) {
        put(&mut self.0.write().storage_capacities, key, room);
    }
}

#[cfg(test)]
mod tests;
