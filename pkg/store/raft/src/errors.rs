//! The errors of writes, and their causes in openraft and in the network.

use openraft::errors::{ClientWriteError, RaftError};

use crate::types::TypeConfig;

/// Why a transaction has no known outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The disk refuses writes. Nothing was written.
    #[error("the store cannot write to its disk: {0}; free space or repair the disk, then writes resume by themselves")]
    Disk(String),
    /// Too many writes are in flight. Nothing was written.
    #[error("the store has too many writes in flight, try again later")]
    Overloaded,
    /// Larger than the log accepts. Nothing was written.
    #[error("a write of {0} bytes is larger than the store accepts")]
    TooLarge(usize),
    /// The state has reached its size limit. Nothing was written.
    #[error("{0}")]
    NoSpace(String),
    /// Another member leads.
    #[error("this member is not the store's leader{}", leader.as_ref().map(|leader| format!(" ({leader})")).unwrap_or_default())]
    NotLeader {
        /// The leader, or why none is known.
        leader: Option<String>,
    },
    /// No quorum of the members is reachable. Nothing was written.
    #[error("the store has no leader: {0}")]
    NoQuorum(String),
    /// The requested membership change is not possible, or not now.
    #[error("cannot change the members of the store: {0}")]
    Membership(String),
    /// The write may or may not still happen.
    #[error("the write was not confirmed in time; it may still happen")]
    Timeout,
    /// The member was shut down, or failed beyond recovery.
    #[error("the store has stopped: {0}")]
    Stopped(String),
}

/// The request was not sent, so another member may be asked.
pub(crate) fn not_sent(error: std::io::Error) -> ProposeError {
    ProposeError::NotLeader { leader: Some(error.to_string()) }
}

/// Whether the request was refused before it was processed.
pub(crate) fn refused_before(status: &tonic::Status) -> bool {
    matches!(
        status.code(),
        tonic::Code::PermissionDenied | tonic::Code::Unauthenticated | tonic::Code::FailedPrecondition
    )
}

pub(crate) fn write_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ProposeError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            ProposeError::NotLeader { leader: forward.leader_node.map(|node| node.address) }
        }
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
            ProposeError::Membership(error.to_string())
        }
        // A new leader's log replaced the entry here. Another member may already have had it.
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => ProposeError::Timeout,
        RaftError::APIError(ClientWriteError::PreconditionFailed(error)) => ProposeError::Membership(error.to_string()),
        RaftError::Fatal(error) => ProposeError::Stopped(error.to_string()),
    }
}
