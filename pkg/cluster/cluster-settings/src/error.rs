use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("{}: {cause}", path.display())]
    File { path: PathBuf, cause: Box<dyn std::error::Error + Send + Sync> },
    /// It has no cause, because a parser's message may quote a secret.
    #[error("the stored settings are unreadable")]
    Unreadable,
    #[error(transparent)]
    Keys(#[from] pki::Error),
    #[error(transparent)]
    Write(#[from] component_base::durable::WriteError),
}

impl SettingsError {
    pub(crate) fn file<E: std::error::Error + Send + Sync + 'static>(path: &Path) -> impl Fn(E) -> Self {
        move |cause| Self::File { path: path.to_owned(), cause: Box::new(cause) }
    }
}
