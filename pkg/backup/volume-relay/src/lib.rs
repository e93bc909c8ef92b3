//! The server's side of jobs on volumes: it starts a job on a node, and answers the job's requests for files from the
//! place of the backups or from a second node.
//!
//! It must not know the format of repositories. Start reading at [`VolumeRelay`]; [`BackupShelf`] lists backups.

mod access;
mod connection;
mod locks;
mod objects;
mod passwords;
mod place;
mod relay;
mod room;
mod shelf;

pub use connection::DialKubelet;
pub use place::BackupPlace;
pub use relay::{RelayHost, VolumeRelay};
pub use shelf::{BackupShelf, ShelfContents, ShelvedBackup};
