use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use rustic_core::RusticError;
use volume_api::files::FileError;
use volume_api::job::{ClaimName, DAMAGED, LOST_DATA};
use volume_api::room::{NO_SPACE, NoRoom};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The path is quoted, because pods choose the names of their files.
    #[error("cannot {action} {path:?}: {cause}")]
    Io { action: &'static str, path: PathBuf, cause: io::Error },
    #[error("{0:?} is not the directory of a volume on this node")]
    NoDirectory(PathBuf),
    #[error(
        "{0:?} was created anew since the last copy; `coracle backup ls -n {namespace} {name}` lists the versions to restore, \
         and `coracle volume acknowledge -n {namespace} {name}` accepts it",
        namespace = .1.namespace, name = .1.name
    )]
    AnotherDirectory(PathBuf, ClaimName),
    #[error("{0:?} has gone back to older data than its copies have; see `coracle status`")]
    WentBack(PathBuf),
    #[error("{0:?} changed while it was read")]
    Changed(PathBuf),
    #[error("the pods would have been frozen for more than {} s; they change too much data or have too many files", .0.as_secs())]
    FreezeTooLong(Duration),
    #[error(transparent)]
    NoRoom(#[from] NoRoom),
    #[error(
        "{0:?} has other data on this node, which Coracle does not replace; move that away, or choose another node"
    )]
    Occupied(PathBuf),
    #[error(
        "{0:?} is a mount point or a link, so Coracle cannot set its data aside; move the data away, or restore into a new PVC"
    )]
    Immovable(PathBuf),
    #[error(transparent)]
    Key(#[from] volume_api::keys::MissingKey),
    #[error(transparent)]
    Files(#[from] FileError),
    #[error(
        "the cluster's key does not open the repository {0}; run `coracle volume unlock --recovery-key recovery.key`"
    )]
    WrongPassword(String),
    #[error("the repository has no copy of {0}")]
    NoCopy(Timestamp),
    #[error("{DAMAGED}: {0}")]
    Damaged(String),
    #[error("the copy {LOST_DATA} {}", name_some(.0))]
    LostFiles(Vec<PathBuf>),
    #[error("the backup {LOST_DATA} {}; `coracle backup ls` lists the earlier ones for `coracle recover`, whose --salvage takes the other files", name_some(.0))]
    PartlyLost(Vec<PathBuf>),
    #[error("{DAMAGED}: its list of files is lost")]
    NoListOfFiles,
    #[error("the repository had damaged data; the next attempt stores it again")]
    DamageFound,
    #[error("the backup is stored, but its older data cannot be read back: {0}")]
    Unchecked(Box<Error>),
    #[error(
        "{holder:?} has locked the repository {repository}; a lock that nobody renews ends after {minutes} minutes"
    )]
    Locked { repository: String, holder: String, minutes: u64 },
    #[error("the unused data of the repository {0} is being deleted; try again")]
    Pruning(String),
    #[error("the lock on the repository {0} was not renewed in time")]
    LockLapsed(String),
    #[error("cannot encode a file of the repository")]
    Encoding,
    #[error("{}", .0.display_log().trim_start_matches("Error: ").lines().next().unwrap_or_default())]
    Repository(#[from] Box<RusticError>),
    /// The kubelet's own words.
    #[error("{0}")]
    Kubelet(String),
    #[error("the job is invalid: {0}")]
    InvalidJob(&'static str),
}

impl Error {
    /// Whether a disk is full, here or where the repository is.
    pub(crate) fn is_lack_of_room(&self) -> bool {
        match self {
            Self::NoRoom(_) => true,
            Self::Io { cause, .. } => is_full(cause),
            Self::Files(FileError::Failed(message)) => message.contains(NO_SPACE),
            _ => false,
        }
    }
}

pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

pub(crate) const NAMES_MAX: usize = 10;

/// Quotes the first names, for a message of one line.
pub(crate) fn name_some(all: &[impl std::fmt::Debug]) -> String {
    let names: Vec<String> =
        all.iter().take(NAMES_MAX).map(|name| format!("{name:?}").chars().take(200).collect()).collect();
    match all.len() - names.len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// Names the action and the path in the error of a system call.
pub(crate) trait AtPath<T> {
    fn at(self, action: &'static str, path: &Path) -> Result<T>;
}

impl<T, E: Into<io::Error>> AtPath<T> for Result<T, E> {
    fn at(self, action: &'static str, path: &Path) -> Result<T> {
        self.map_err(|cause| Error::Io { action, path: path.to_owned(), cause: cause.into() })
    }
}

/// Turns "not found" into `None`.
pub(crate) fn unless_missing<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
