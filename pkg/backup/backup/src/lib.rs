//! Backups of a cluster: saving snapshots, restoring one, and turning one of several servers into a cluster of its own.
//!
//! A snapshot holds the whole cluster: its objects at one revision, its CAs with their keys, its server token,
//! and the settings that its servers must share. It is as secret as those keys. Everyone who trusted the cluster
//! (kubeconfigs, tokens, certificates) trusts a restored one too, on any host and address. Its servers do not: for them
//! it is a new cluster (see [`raft::offline`]). Its revisions continue far beyond the old ones ([`revision`]), so that
//! no client confuses the two histories.
//!
//! Nothing is overwritten: one atomic step moves the old directory aside and the new one into its place. The old one
//! then becomes a snapshot ([`replaced`]).
//!
//! It must not know HTTP, flags, or what an object means. Start reading at [`archive`], then [`directory`] and
//! [`restore`]; [`keeper`] saves the snapshots of a running server, and [`replay`] moves one on to a later moment.

pub mod age;
pub mod archive;
pub mod directory;
pub mod disk;
pub mod drill;
mod error;
pub mod health;
pub mod keeper;
pub mod mounted;
mod outbox;
mod place;
pub mod presence;
pub mod rehearsal;
pub mod replaced;
pub mod replay;
pub mod restore;
pub mod revision;
pub mod revocations;
mod saving;
pub mod schedule;
mod server_files;
mod start;
pub mod timeline;

pub use archive::{ALL_KEYS, Archive, ArchiveError, KeyFilter, SnapshotContents, SnapshotHeader};
pub use error::Error;
pub use health::BackupHealth;
pub use keeper::SnapshotKeeper;
pub use saving::{SaveHandle, SaveProgress};
pub use timeline::StoreTimeline;
