//! Reads what a workload needs besides its own object, and lists everything that uses a directory or a remote volume.
//!
//! | Type | Question |
//! |---|---|
//! | [`PodNeeds`] | Which objects, images, nodes and data does a pod need? Start reading here |
//! | [`PodVolume`] | Where does one volume of a pod keep its data, and does the pod write to it? |
//! | [`StorageUsers`] | Who else uses this directory or share? A step that replaces or deletes data asks this first |
//!
//! Only [`listing`] reaches the API. The crate must not know its callers, and it writes nothing.

pub mod listing;
mod needs;
mod nodes;
mod pod_volume;
mod storage;
mod template;
#[cfg(test)]
mod tests;
mod users;

pub use needs::{CLAIMS, PodNeeds};
pub use nodes::{NodeConstraint, NodeNeed, NodeTraits};
pub use pod_volume::PodVolume;
pub use storage::{RemoteVolume, Storage};
pub use template::{claims_of, containers, is_system_daemon, pod_spec, pod_template, uses_claim};
pub use users::{Directory, StorageUser, StorageUsers, UserName};
