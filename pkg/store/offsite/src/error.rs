use std::time::Duration;

use backup::ArchiveError;
use jiff::Timestamp;

use crate::line_id::LineId;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Settings(String),
    #[error("{location}: {why}")]
    Bucket { location: String, why: String },
    #[error("this machine is a rehearsal, so it does not change {0}")]
    ReadOnly(String),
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
    #[error("{location}: it is damaged: {why}")]
    Damaged { location: String, why: String },
    #[error("{0} has no snapshot")]
    Empty(String),
    #[error("{0} has no snapshot from before that time")]
    NoSnapshot(String),
    #[error("no snapshot of the line {line} can be used: {why}. `coracle snapshot lines` shows other lines for --line")]
    NoIntactSnapshot { line: LineId, why: String },
    #[error(
        "{location} has the backups of several lines, as after a restore while the cluster went on:\n  {}\n\
         Give --line ID to use one of them, or run `coracle snapshot choose ID` to settle it for good",
        lines.join("\n  ")
    )]
    SeveralLines { location: String, lines: Vec<String> },
    #[error("{location} has no line {line}; `coracle snapshot lines` lists them")]
    NoLine { location: String, line: LineId },
    #[error("{why}; the last time that can be restored is {last:.0}: give --to {last:.0}")]
    Incomplete { why: String, last: Timestamp },
    #[error("{0} is taken by another snapshot, and so are the next names")]
    NameTaken(String),
    #[error(transparent)]
    Missing(#[from] backup::replay::MissingHistory),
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

impl Error {
    /// The message without the object's location, for a list that already has it.
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::Bucket { why, .. } => format!("it cannot be read: {why}"),
            Self::Damaged { why, .. } => format!("it is damaged: {why}"),
            Self::Unusable { why, .. } => why.to_string(),
            Self::NotFound(_) => "it is missing".to_owned(),
            other => other.to_string(),
        }
    }

    /// Separates a bucket that does not answer (the outer error) from a fault of one object (the inner one).
    pub(crate) fn of_object<T>(outcome: Result<T, Self>) -> Result<Result<T, Self>, Self> {
        match outcome {
            Err(error @ Self::Timeout { .. }) => Err(error),
            outcome => Ok(outcome),
        }
    }
}
