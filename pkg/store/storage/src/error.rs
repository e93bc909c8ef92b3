//! The errors of reads and writes.

use mvcc::{OutOfRange, Revision};
use raft::ProposeError;

/// Why a request failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StorageError {
    /// An object with this key exists.
    #[error("key already exists: {key}")]
    KeyExists { key: String },
    /// The revision is too old; the client has to list again.
    #[error("required revision has been compacted")]
    Compacted {
        /// The oldest available revision.
        compacted: Revision,
    },
    /// The revision does not exist yet.
    #[error("Too large resource version: {requested}, current: {current}")]
    TooLarge {
        /// The requested revision.
        requested: u64,
        /// The newest revision.
        current: Revision,
    },
    /// The object exceeds the size limit.
    #[error("the object is too large: {bytes} bytes, at most {limit} are stored")]
    ObjectTooLarge { bytes: usize, limit: usize },
    /// The object could not be read again.
    #[error("the map key {0:?} is reserved; use another one")]
    ReservedKey(&'static str),
    /// The store has reached its size limit, and the write would make it larger; the text says what to do.
    #[error("{0}")]
    NoSpace(String),
    /// The write may or may not still happen.
    #[error("the write was not confirmed in time; it may still happen")]
    Unconfirmed,
    /// The request was refused and changed nothing; the text says why. Retrying later may help.
    #[error("the store is not available: {0}")]
    Unavailable(String),
}

impl StorageError {
    pub(crate) fn from_propose(error: &ProposeError) -> Self {
        match error {
            // Writes in flight when the store stopped may be in its log.
            ProposeError::Timeout | ProposeError::Stopped(_) => Self::Unconfirmed,
            ProposeError::NoSpace(why) => Self::NoSpace(why.clone()),
            other => Self::Unavailable(other.to_string()),
        }
    }

    /// The same conversion for operations that write nothing.
    pub(crate) fn from_read(error: &ProposeError) -> Self {
        Self::Unavailable(error.to_string())
    }

    pub(crate) fn out_of_range(error: OutOfRange, requested: u64) -> Self {
        match error {
            OutOfRange::Compacted { floor } => Self::Compacted { compacted: floor },
            OutOfRange::Future { current } => Self::TooLarge { requested, current },
        }
    }
}
