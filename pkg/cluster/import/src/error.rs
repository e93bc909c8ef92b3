//! What an import tells its caller.

use std::io;
use std::path::{Path, PathBuf};

use client::raw::root_cause;

#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("{0}")]
    Kubeconfig(client::Error),
    #[error("{server}: {}", explain(.error))]
    Api { server: String, error: Box<kube::Error> },
    #[error("the old and the new cluster are the same")]
    SameCluster,
    #[error("it is no file of `coracle import --save`: {0}")]
    NoInventory(serde_json::Error),
    #[error("--node: the {cluster} cluster has no node {name}")]
    UnknownNode { cluster: &'static str, name: String },
    #[error("--skip-data: the old cluster has no PVC {0}")]
    UnknownClaim(String),
    #[error("the new cluster has no node for the volumes of {0}; join one, or name one with --node")]
    NoNode(String),
    #[error("{0}")]
    Blocked(String),
    #[error(
        "the new cluster would lack these changes of the old one since an earlier import: {}. Import into an empty cluster, \
         make the same changes in the new one, or add --keep-existing",
        .0.join(", ")
    )]
    Outdated(Vec<String>),
    #[error("{}: {cause}", .path.display())]
    File { path: PathBuf, cause: io::Error },
    #[error("gave up waiting: {0}")]
    Timeout(String),
    #[error("a command in the pod {pod} failed: {cause}")]
    Command { pod: String, cause: String },
    #[error("{}", .0.join("\n"))]
    Incomplete(Vec<String>),
}

fn explain(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => format!("no answer ({})", root_cause(other)),
    }
}

impl ImportError {
    pub(crate) fn file(path: &Path) -> impl Fn(io::Error) -> Self {
        move |cause| Self::File { path: path.to_owned(), cause }
    }

    /// The status of the API's answer, if there was one.
    pub fn code(&self) -> Option<u16> {
        let Self::Api { error, .. } = self else { return None };
        if let kube::Error::Api(status) = &**error { Some(status.code) } else { None }
    }

    /// The text without the name of the server.
    pub fn cause(&self) -> String {
        if let Self::Api { error, .. } = self { explain(error) } else { self.to_string() }
    }
}

pub enum ImportProgress {
    /// Something that has happened.
    Done(String),
    /// What is going on now.
    Activity(String),
    /// `total` is an estimate.
    Copying { claim: String, done: u64, total: u64 },
}

pub type Reporter<'a> = &'a dyn Fn(ImportProgress);
