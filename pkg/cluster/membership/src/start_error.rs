//! Why a server cannot start as a member: the cause and the remedy, for the user who starts it.

use std::io;
use std::path::{Path, PathBuf};

use storage::StorageError;

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("{} holds keys of another cluster; remove it to join, or give another --data-dir", .0.display())]
    ForeignKeys(PathBuf),
    #[error("the cluster removed this server while it joined; start it again")]
    RemovedWhileJoining,
    #[error("this server did not catch up with the cluster: {cause}; can the other servers reach {address}?")]
    Behind { address: String, cause: StorageError },
    #[error(
        "this server was removed from its cluster; to join again, start it once with --server, --token and \
         --resync, which moves its data aside"
    )]
    Removed,
    #[error(
        "the cluster was reset or restored without this server, so its data is outdated; to join again, \
         start it once with --server, --token and --resync, which moves its data aside"
    )]
    Replaced,
    #[error(
        "the cluster's certificate authorities were replaced while this server was away; to let it join again, start it once \
         with --resync and the new token from server/token of another server"
    )]
    MissedRotation,
    /// The data does not belong to the cluster of `--server`, for this reason.
    #[error("{0}; start it once with --resync to move the data aside and join again")]
    ForeignData(&'static str),
    #[error("a restore was interrupted: run it again, or remove {} to start with an empty cluster", .0.display())]
    InterruptedRestore(PathBuf),
    #[error("settings differ from those of the snapshot: {}", .0.join("; "))]
    Settings(Vec<String>),
    #[error("{}: {cause}", .path.display())]
    File { path: PathBuf, cause: io::Error },
    #[error(transparent)]
    Join(#[from] join::Error),
    #[error(transparent)]
    Keys(#[from] pki::Error),
    #[error(transparent)]
    Write(#[from] component_base::durable::WriteError),
    #[error(transparent)]
    Store(#[from] raft::OpenError),
    #[error(transparent)]
    Backup(#[from] backup::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl StartError {
    pub(crate) fn file(path: &Path, cause: impl Into<io::Error>) -> Self {
        Self::File { path: path.to_owned(), cause: cause.into() }
    }
}
