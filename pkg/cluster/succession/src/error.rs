//! Why a step of a succession fails.

use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}: {cause}", .path.display())]
    File { path: PathBuf, cause: io::Error },
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error("cannot seal the notice for the other servers")]
    Seal,
    #[error(transparent)]
    Write(#[from] component_base::durable::WriteError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Join(#[from] join::Error),
    #[error(transparent)]
    Api(#[from] kube::Error),
}

impl Error {
    pub(crate) fn file(path: &Path, cause: impl Into<io::Error>) -> Self {
        Self::File { path: path.to_owned(), cause: cause.into() }
    }
}
