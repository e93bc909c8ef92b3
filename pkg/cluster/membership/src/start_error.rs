//! Why a server cannot start as a member: the cause and the remedy, for the user who starts it.

use std::io;
use std::path::{Path, PathBuf};

use raft::Verdict;
use storage::StorageError;

const REJOIN: &str = "`coracle machine rejoin` sets its data aside and joins again";

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("{} holds keys of another cluster; `coracle machine rejoin` sets them aside and joins", .0.display())]
    ForeignKeys(PathBuf),
    #[error("the cluster removed this server while it joined; start it again")]
    RemovedWhileJoining,
    #[error("this server did not catch up with the cluster: {cause}; can the other servers reach {address}?")]
    Behind { address: String, cause: StorageError },
    #[error("this server was removed from its cluster; {REJOIN}")]
    Removed,
    #[error("{}; {}", .0, way_out(.0))]
    Outdated(Verdict),
    #[error(
        "the cluster's certificate authorities were replaced while this server was away, so it needs the new token from \
         server/token of another server; {REJOIN}"
    )]
    MissedRotation,
    #[error("this server's data belongs to another cluster than that of --server; {REJOIN}")]
    ForeignData,
    #[error("a restore was interrupted and has left {}: run it again", .0.display())]
    InterruptedRestore(PathBuf),
    #[error("settings differ from those of the snapshot: {}; leave them out to get the snapshot's", .0.join("; "))]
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

/// The command to run on this machine comes first, because the status repeats that one.
fn way_out(verdict: &Verdict) -> String {
    match verdict {
        Verdict::Replaced => REJOIN.to_owned(),
        Verdict::WentBack { newer_server } => format!(
            "run `coracle machine rejoin` here, once {newer_server} is ready. If it has no quorum, it first takes over with \
             `coracle server --cluster-reset`. To keep this server's data instead, and lose those writes, stop the other \
             servers and run that reset here"
        ),
    }
}

impl StartError {
    pub(crate) fn file(path: &Path, cause: impl Into<io::Error>) -> Self {
        Self::File { path: path.to_owned(), cause: cause.into() }
    }
}
