//! Why a data directory cannot be used.

use std::io;
use std::path::PathBuf;

use component_base::durable::WriteError;

#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    #[error(
        "--data-dir {} belongs to k3s: it has {file}. Give Coracle a directory of its own; `coracle import` copies the data",
        data_dir.display()
    )]
    OfK3s { data_dir: PathBuf, file: &'static str },
    #[error(
        "--data-dir {} belongs to a newer release of Coracle: its version is {found}, and this program knows only {known}. \
         Install that release again, or give this one an empty directory",
        data_dir.display()
    )]
    Newer { data_dir: PathBuf, found: usize, known: usize },
    #[error("cannot read {}: {cause}", path.display())]
    Unreadable { path: PathBuf, cause: io::Error },
    #[error(transparent)]
    Unwritable(#[from] WriteError),
}

impl DirectoryError {
    pub(crate) fn damaged(path: PathBuf, why: &impl ToString) -> Self {
        Self::Unreadable { path, cause: io::Error::new(io::ErrorKind::InvalidData, why.to_string()) }
    }
}
