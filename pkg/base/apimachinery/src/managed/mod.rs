//! Server-side apply and tracking of who set which field (KEP-555), without I/O.
//! Follows `k8s.io/apimachinery/pkg/util/managedfields`.
//!
//! A [`FieldSet`] is a set of fields; [`FieldManagers`] are the entries of `metadata.managedFields`. [`track_update`]
//! updates the ownership after a create, update or patch, and [`apply()`] merges an applied configuration into the live
//! object. The schema ([`crate::patch::MergeSchema`]) defines the fields; without one, entries of maps are fields and
//! lists are atomic.
//!
//! Start reading at [`FieldSet`], then `compare`, then `updater`.

mod apply;
mod check;
mod claims;
mod collect;
mod compare;
mod conflict;
mod element;
mod entry;
mod error;
mod fields_v1;
mod filter;
mod last_applied;
mod merge;
mod ordered;
mod overlay;
mod set;
mod shape;
mod track;
mod updater;

#[cfg(test)]
mod tests;

pub use apply::{AppliedConfiguration, apply};
pub use conflict::ApplyConflicts;
pub use element::{ElementPath, PathElement};
pub use entry::{FieldManagers, ManagerEntry, ManagerOperation};
pub use error::{EntryError, FieldsError, OverlayError};
pub use filter::{OwnershipFilter, Pattern};
pub use ordered::OrderedTree;
pub use overlay::overlay;
pub use set::{FieldSet, FieldSetNode};
pub use track::{MANAGER_LENGTH_MAX, WritingManager, managers_after_update, track_create, track_update};
pub use updater::{ManagedFieldsUpdater, VersionConverter};
