use std::iter::successors;
use std::time::Duration;

use backup::ArchiveError;
use component_base::manual::ManualPage;
use jiff::Timestamp;
use timeline::TimelineId;

use crate::DiskAddress;
use crate::transport::TemporaryFault;
use crate::versions::EmptiedFolder;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Settings(String),
    #[error("{location}: {why}")]
    Bucket { location: String, why: String },
    #[error("{location}: {why}; the bucket is busy or out of reach: try again")]
    Unavailable { location: String, why: String },
    #[error(
        "the disk of {path} is not mounted on this machine{}. Mount it, or to read it at another path, give that \
         directory as the argument",
        .0.server.as_ref().map(|server| format!("; it belongs to the server {server}")).unwrap_or_default(),
        path = .0.directory.display()
    )]
    NotMounted(DiskAddress),
    #[error("this machine is a rehearsal, so it does not change {0}")]
    ReadOnly(String),
    #[error("{0} does not exist")]
    NotFound(String),
    #[error("{location}: no answer within {limit:?}; try again")]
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
    #[error("{0}")]
    Emptied(Box<EmptiedFolder>),
    #[error(
        "{location} has no snapshot, and does not list earlier versions ({why}). If the bucket has versioning or Object \
         Lock, deleted backups may still exist behind delete markers: see {page}",
        page = ManualPage("docs/backup.md")
    )]
    PerhapsEmptied { location: String, why: String },
    #[error("{0} has no snapshot from before that time")]
    NoSnapshot(String),
    #[error("no snapshot of the cluster {timeline} can be used: {why}{}", name_others(others))]
    NoIntactSnapshot { timeline: TimelineId, why: String, others: Vec<String> },
    #[error(
        "{location} has the backups of several clusters, as after a restore while the original went on:\n  {}\n\
         Choose one with `coracle recover --version ID`; other commands take --line ID",
        timelines.join("\n  ")
    )]
    SeveralTimelines { location: String, timelines: Vec<String> },
    #[error("{location} has no cluster {timeline}{}", name_others(others))]
    NoTimeline { location: String, timeline: TimelineId, others: Vec<String> },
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

fn name_others(clusters: &[String]) -> String {
    if clusters.is_empty() {
        return String::new();
    }
    format!(". The bucket has these other clusters:\n  {}", clusters.join("\n  "))
}

impl Error {
    /// Takes S3's own message, or else the innermost cause. The rest of a response may repeat the request's credentials.
    pub(crate) fn of_request(location: String, error: &object_store::Error) -> Self {
        let causes = || successors(Some(error as &(dyn std::error::Error + 'static)), |&cause| cause.source());
        let text = causes().last().map(ToString::to_string).unwrap_or_default();
        let element = |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
        let why = match (element("Code"), error) {
            (Some("NoSuchKey") | None, object_store::Error::NotFound { .. }) => return Self::NotFound(location),
            (Some(code), _) => format!("{code}: {}", element("Message").unwrap_or_default()),
            (None, _) => text.lines().next().unwrap_or_default().chars().take(300).collect(),
        };

        // MinIO reports a full disk as an internal error.
        let is_temporary = causes().any(|cause| cause.is::<TemporaryFault>()) && !why.contains("no space left");
        if is_temporary { Self::Unavailable { location, why } } else { Self::Bucket { location, why } }
    }

    /// Whether the same request may succeed later. Such an error says nothing about the backups.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Unavailable { .. } | Self::Timeout { .. } | Self::NotMounted(_))
    }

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
            Err(error) if error.is_temporary() => Err(error),
            outcome => Ok(outcome),
        }
    }

    /// The same for a restore, which loses data if it goes around an object. A refusal, as for an expired token or a
    /// download cap, is no reason for that. Cold storage is.
    pub(crate) fn of_download<T>(outcome: Result<T, Self>) -> Result<Result<T, Self>, Self> {
        match outcome {
            Err(Self::Bucket { location, why }) if !why.starts_with("InvalidObjectState") => {
                Err(Self::Bucket { location, why })
            }
            outcome => Self::of_object(outcome),
        }
    }
}
