//! Protects the other users of a directory. A restore or a move renames a volume's directory, and `backup delete` deletes
//! it later, so whoever else keeps files there would lose them.

use client::ObjectKey;
use volume_api::inventory::{DataRole, HeldData};
use volume_api::location::VolumeLocation;
use volume_api::volume::LocalVolume;
pub use workload_needs::StorageUsers;
use workload_needs::{Directory, NodeTraits, StorageUser, UserName};

use crate::disks::{self, claim_of, path_of};
use crate::facts::ClusterFacts;
use crate::refusal::{Refusal, SharedDirectory};

/// Fails if somebody else uses the volume's present directory.
pub(crate) fn require_unshared(facts: &ClusterFacts, volume: &LocalVolume, is_move: bool) -> Result<(), Refusal> {
    let is_empty = disks::directory_on(facts, volume, &volume.node).is_some_and(|own| own.is_empty);
    let Some(user) = other_user(facts, &volume.node, &volume.location(), &volume.claim, is_empty) else {
        return Ok(());
    };
    Err(Refusal::Shared(Box::new(SharedDirectory {
        claim: volume.claim.clone(),
        path: volume.path.clone(),
        node: volume.node.clone(),
        user: user.name,
        storage: user.storage,
        is_move,
    })))
}

/// Why old data on a node must not be deleted, if another user may need it.
pub fn reason_to_keep(facts: &ClusterFacts, node: &str, held: &HeldData) -> Option<String> {
    if let Some(user) = facts.storage_users.pointing_into(&path_of(held)) {
        return Some(format!("{} uses it; {}", user.name, way_to_free(&user.name)));
    }
    if matches!(held.role, DataRole::Copy { .. }) {
        return None;
    }

    // A directory that was set aside has taken along the files of everybody who used its old path.
    let user = other_user(facts, node, &held.location, &claim_of(facts, held), false).filter(|_| !held.is_empty)?;
    Some(format!(
        "it may have the only copy of files of {}, which uses {}; save those, and delete the directory on the node",
        user.name, user.storage
    ))
}

fn other_user(
    facts: &ClusterFacts,
    node: &str,
    location: &VolumeLocation,
    claim: &ObjectKey,
    is_empty: bool,
) -> Option<StorageUser> {
    let unknown = NodeTraits::default();
    let traits = facts.nodes.get(node).map_or(&unknown, |node| &node.traits);
    let directory = Directory { path: &location.path(), node, traits, volume: &location.volume, claim, is_empty };
    facts.storage_users.sharing(&directory).next().cloned()
}

fn way_to_free(user: &UserName) -> &'static str {
    match user {
        UserName::Volume { .. } => "delete that PersistentVolume first",
        UserName::Workload { .. } => "remove that mount first",
    }
}
