//! The one pipeline for the data of local volumes: take a copy of one instant, store it in restic's format, and unpack it
//! elsewhere. Backups, moves and standby copies all use it.
//!
//! Everything here blocks, and runs in a process of its own, the [`worker`]. It must not know the API server.
//! Start reading at [`save`], then [`unpack`] and [`switch`].

mod archive;
mod backend;
mod blocks;
mod channel;
mod directory;
mod entry;
mod error;
mod exclusive;
mod fingerprint;
pub mod freezer;
mod hand_written;
pub mod holdings;
mod lock;
mod manifest;
mod mend;
mod meter;
mod pack;
mod packer;
mod raw;
mod repository;
mod room;
mod save;
mod shadow;
mod share;
mod staging;
mod stamps;
mod switch;
#[cfg(test)]
mod tests;
mod timeline;
mod trees;
mod unpack;
mod upkeep;
mod walk;
pub mod worker;

pub use backend::RepositoryFiles;
pub use directory::{DirectoryFiles, check_room, directory_request};
pub use error::Error;
pub use exclusive::ExclusiveRepository;
pub use lock::{LockMode, RepositoryLock};
pub use repository::{StoredCopies, StoredCopy, VolumeRepository};
pub use staging::remove_abandoned_stages;
