use std::io;
use std::path::{Path, PathBuf};

use crate::archive::ArchiveError;

/// Why an operation failed. Nothing was changed, and each message has a remedy.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The snapshot cannot be used.
    #[error("snapshot {}: {why}", path.display())]
    Archive {
        /// The snapshot's file.
        path: PathBuf,
        /// The problem.
        why: ArchiveError,
    },
    /// The store in the data directory cannot be used.
    #[error(transparent)]
    Store(#[from] raft::OpenError),
    /// The keys cannot be read or written.
    #[error(transparent)]
    Keys(#[from] pki::Error),
    #[error(transparent)]
    Write(#[from] component_base::durable::WriteError),
    /// An error of [`component_base::files`], which names the path.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// There is no such snapshot.
    #[error("there is no snapshot {name:?} in {}", directory.display())]
    NotFound { name: String, directory: PathBuf },
    /// The text is not a valid snapshot name.
    #[error("invalid snapshot name {0:?}: use letters, digits, dots, dashes and underscores")]
    Name(String),
    /// The client that requested the snapshot disconnected or cancelled it.
    #[error("cancelled: no snapshot was saved")]
    Cancelled,
    /// The data directory has no server to reset.
    #[error("{} has no data of a server: give the --data-dir of the server to reset", .0.display())]
    NoServer(PathBuf),
    /// Other servers run, so this one cannot be made the only one.
    #[error("other servers of the cluster are running: {0}; stop them first, or their new changes will be lost")]
    Running(String),
    /// The directory has neither snapshots nor the store of a server.
    #[error(
        "{} has no store of a cluster and no snapshots; give a snapshot, or the directory of the \
         backups, whose disk must be mounted",
        .0.display()
    )]
    NoOldStore(PathBuf),
    /// The configured directory of snapshots is not the one that this server has used.
    #[error(
        "the disk of {path} is not mounted: the directory lacks this server's mark. Mount the disk, or start a new one \
         with `coracle backup setup {path}`",
        path = .0.display()
    )]
    NotMounted(PathBuf),
    /// No directory around the store has the keys of its cluster.
    #[error("{} lacks the keys of its cluster; move it into a copy of that cluster's directory `server`", .0.display())]
    NoKeys(PathBuf),
    /// The directory for a drill has files.
    #[error("{} is not empty; the test needs a new directory", .0.display())]
    NotEmpty(PathBuf),
    /// The running store refused a write.
    #[error("cannot record the cluster's lineage: {0}")]
    StoreTimeline(#[from] storage::StorageError),
    /// A task panicked.
    #[error("{0}")]
    Task(#[from] tokio::task::JoinError),
    /// The file system failed.
    #[error("{}: {why}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        why: io::Error,
    },
}

impl Error {
    pub(crate) fn io(path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |why| Self::Io { path, why }
    }

    pub(crate) fn archive(path: &Path) -> impl FnOnce(ArchiveError) -> Self + use<> {
        let path = path.to_owned();
        move |why| Self::Archive { path, why }
    }
}
