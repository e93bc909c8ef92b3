//! Rules that match PersistentVolumes with claims. The controller that binds them and the scheduler that chooses nodes
//! use the same rules, and the same compact forms of the objects. Follows `k8s.io/component-helpers/storage/volume`.
//!
//! The crate does not know its callers and writes nothing. Start reading at [`VolumeIndex::best_for`].

mod claim;
mod class;
pub mod in_tree;
mod known;
mod matching;
mod volume;
mod wire;

pub use claim::{Claim, ClaimPhase};
pub use class::{NO_PROVISIONER, allows, default_class, is_default, waits_for_consumer};
pub use known::VolumeIndex;
pub use matching::{VolumeCandidates, VolumeMismatch, satisfies};
pub use pod_rules::references::ephemeral_claim;
pub use volume::{ClaimRef, CsiSource, ReclaimPolicy, SourceKind, Volume, VolumePhase};
pub use wire::AccessModes;

/// Marks the claim's part of the binding as written. This and the next annotation count whatever their value is.
pub const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// Says that a controller made the binding, not the object's author.
pub const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// The node for which the scheduler wants a volume to be created.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// The provisioner that is to create a volume for the claim.
pub const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
pub const PROVISIONER_BETA: &str = "volume.beta.kubernetes.io/storage-provisioner";
/// The provisioner that created the volume.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// The provisioner whose volumes are directories on nodes.
pub const LOCAL_PATH: &str = "rancher.io/local-path";
/// The record of a local volume's backups, standby copies and moves.
pub const COPIES: &str = "coracle.io/copies";
/// On a hand-written volume that gets backups: the node with its directory.
pub const DATA_NODE: &str = "coracle.io/data-node";

/// Whether a resourceVersion is older than another. False if one of them is not a number.
pub fn is_older(version: &str, than: &str) -> bool {
    matches!((version.parse::<u64>(), than.parse::<u64>()), (Ok(a), Ok(b)) if a < b)
}

client::compiled_here! {
    read: Claim, Volume;
}
