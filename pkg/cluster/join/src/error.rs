//! Why a join fails. Each error is one line for the user who started it: the cause and the remedy.

use std::io;
use std::path::{Path, PathBuf};

use client::balanced::AddressError;

use crate::protocol::ClusterMismatch;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("--server {url}: {problem}")]
    Server { url: String, problem: ServerProblem },
    #[error("--token: {0}")]
    Token(TokenProblem),
    #[error(
        "a token is needed to join: give --token, --token-file or CORACLE_TOKEN; `coracle token create` on a server creates one"
    )]
    TokenNeeded,
    #[error(
        "{0}, so this node needs a new token: create one on a server with `coracle token create`, and give it to `coracle machine rejoin` here"
    )]
    LockedOut(LockoutReason),
    #[error("{}. The token that it has does not help ({problem})", Self::LockedOut(*.cause))]
    OldToken { cause: LockoutReason, problem: TokenProblem },
    #[error("{cause}, and joining again with the token failed: {error}")]
    Rejoin { cause: LockoutReason, error: Box<Self> },
    #[error(transparent)]
    Mismatch(#[from] ClusterMismatch),
    #[error("response of {path}: {cause}")]
    Response { path: &'static str, cause: serde_json::Error },
    #[error("cannot create --data-dir {}: {cause}", .path.display())]
    DataDir { path: PathBuf, cause: io::Error },
    #[error("{}: {cause}", .path.display())]
    File { path: PathBuf, cause: io::Error },
    #[error("{} cannot be used; to join again, delete its Node and run `coracle machine rejoin`: {cause}", .path.display())]
    NodeKey { path: PathBuf, cause: pki::Error },
    #[error("{} is damaged; to join again, delete this machine's Node and run `coracle machine rejoin`: {cause}", .path.display())]
    Damaged { path: PathBuf, cause: serde_json::Error },
    #[error("joining as node {node:?}: {cause}")]
    Node { node: String, cause: Box<Self> },
    /// A CertificateSigningRequest was denied, or has failed.
    #[error("{0}")]
    Denied(String),
    #[error("the CertificateSigningRequest {0} was deleted")]
    RequestDeleted(String),
    #[error(
        "the CertificateSigningRequest {0} is still pending; see `kubectl get csr` and `kubectl certificate approve`"
    )]
    RequestPending(String),
    #[error("the issued certificate cannot be read")]
    IssuedCertificate,
    #[error("cannot watch this machine's Node")]
    NodeWatch,
    #[error(transparent)]
    Api(#[from] kube::Error),
    #[error(transparent)]
    Keys(#[from] pki::Error),
    #[error(transparent)]
    Write(#[from] component_base::durable::WriteError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// Why a node that has joined cannot work with its servers any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LockoutReason {
    #[error("the cluster's certificate authorities were replaced while this node was away")]
    AuthoritiesReplaced,
    #[error(
        "the cluster's certificate authorities were replaced by ones that this node does not know, as after a restore \
         from before `coracle certificate rotate-ca`"
    )]
    UnknownAuthority,
    #[error("this node's certificate has expired")]
    Expired,
    #[error("the servers refuse this node's certificate (their clock may have been set)")]
    Refused,
}

/// A problem with the server of `--server`.
#[derive(Debug, thiserror::Error)]
pub enum ServerProblem {
    #[error("{0}")]
    Address(AddressError),
    #[error("this is not a Coracle server")]
    NotCoracle,
    #[error("{0}")]
    Refusal(String),
    #[error(
        "its certificate is not valid at this machine's time; set the clock (with systemd: timedatectl set-ntp true)"
    )]
    Clock,
    #[error("its certificate is not from the cluster that the token is for")]
    Certificate,
    #[error("no server answers there; is it running, and does a firewall block its port? ({0})")]
    Unreachable(String),
}

/// A problem with the token of `--token`.
#[derive(Debug, thiserror::Error)]
pub enum TokenProblem {
    #[error("{0}")]
    Form(pki::Error),
    #[error("it has invalid characters")]
    Characters,
    #[error(
        "it is for another cluster than --server {url} (the token has the CA hash {expected:.12}…, the server has {found:.12}…), \
         or from before its CAs were replaced"
    )]
    NotThisServer { url: String, expected: String, found: String },
    #[error(
        "it is for another cluster than the one that this machine belongs to; to join that one instead, \
         run `coracle machine rejoin`"
    )]
    NotThisMachine,
    #[error("the cluster of --server {0} does not know it; it may have expired or been replaced")]
    Unknown(String),
    #[error(
        "{0} does not prove that it knows this token, so it did not get it. Check the address. A server of release \
         0.6 needs the full token (K10…) from its server/token"
    )]
    Unproven(String),
    #[error("it has no CA hash, so it cannot vouch for another CA; use a full token (K10…)")]
    NoHash,
    #[error("it is for a CA that the cluster has retired, and only a new token brings that CA back")]
    Unchanged,
    #[error("it is for agents, not servers; the server token is in server/token in the data directory of a server")]
    ForAgents,
}

impl Error {
    /// Whether a server has answered whose release is too old to run beside this one.
    pub fn is_too_old(&self) -> bool {
        matches!(self, Self::Mismatch(ClusterMismatch::Release(_)))
    }

    pub(crate) fn server(url: &str, problem: ServerProblem) -> Self {
        Self::Server { url: pki::JoinToken::hide_in(url).to_owned(), problem }
    }

    pub(crate) fn file(path: &Path, cause: io::Error) -> Self {
        Self::File { path: path.to_owned(), cause }
    }
}
