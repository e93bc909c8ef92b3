use std::time::Duration;

use backup::ArchiveError;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Settings(String),
    #[error("{location}: {why}")]
    Bucket { location: String, why: String },
    #[error("{0} does not exist")]
    NotFound(String),
    #[error("{location}: no answer within {limit:?}")]
    Timeout { location: String, limit: Duration },
    #[error("{0} came back from the bucket with other contents")]
    Changed(String),
    #[error("{0} is not encrypted for this recovery key")]
    WrongKey(String),
    #[error("{location}: {why}")]
    Unusable { location: String, why: ArchiveError },
    #[error("{0}")]
    Key(String),
    #[error("{0} has no snapshot from before that time")]
    NoSnapshot(String),
    #[error("{0} has the backups of several clusters; move those of the others to another folder")]
    SeveralClusters(String),
    #[error(transparent)]
    Missing(#[from] backup::replay::Missing),
    #[error("the bucket does not keep up with the changes")]
    Behind,
    #[error(transparent)]
    Snapshot(#[from] backup::Error),
    #[error(transparent)]
    State(#[from] backup::keeper::WrongState),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}
