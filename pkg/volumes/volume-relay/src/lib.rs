//! The server's side of jobs on volumes: it starts a job on a node, and answers the job's requests for files from the
//! place of the backups or from a second node.
//!
//! It must not know what a job is for. Start reading at [`VolumeRelay`].

mod connection;
mod place;
mod relay;

pub use place::BackupPlace;
pub use relay::VolumeRelay;
