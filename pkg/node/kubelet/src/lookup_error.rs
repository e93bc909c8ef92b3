//! The error of reads that the start of a pod depends on.

/// The API server or the runtime did not provide something that a pod needs.
#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    #[error("services have not yet been read at least once, cannot construct envvars")]
    ServicesNotSynced,
    #[error("this node has no API server to ask for the RuntimeClass")]
    NoServer,
    #[error("RuntimeClass \"{0}\" not found")]
    NoRuntimeClass(String),
    #[error("RuntimeClass \"{0}\" was not read in time")]
    RuntimeClassNotSynced(String),
    #[error(transparent)]
    Runtime(#[from] cri::Error),
}
