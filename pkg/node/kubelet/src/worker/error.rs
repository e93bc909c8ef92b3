//! Errors of a pod's worker.

use std::io;
use std::path::PathBuf;

use kubelet_devices::claims::ClaimError;
use kubelet_volumes::volumes::{Troubles, VolumeError};

use crate::lookup_error::LookupError;
use crate::userns::UserNamespaceError;

/// The reason why a sync or the removal of a pod must be retried.
#[derive(Debug, thiserror::Error)]
pub enum SyncError {
    #[error("reading the runtime's state: {0}")]
    Observe(#[source] cri::Error),
    #[error(transparent)]
    Runtime(#[from] cri::Error),
    #[error(transparent)]
    Lookup(#[from] LookupError),
    #[error("creating {}: {source}", path.display())]
    Folder {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to ensure that the pod: {uid} cgroups exist and are correctly applied: {source}")]
    Cgroups {
        uid: String,
        #[source]
        source: io::Error,
    },
    #[error("{0}")]
    Volumes(Troubles),
    #[error("Failed to prepare dynamic resources: prepare dynamic resources: {0}")]
    Claims(#[from] ClaimError),
    #[error("Failed to create pod sandbox: {0}")]
    Sandbox(#[source] SandboxError),
    #[error("filtering its traffic: {0}")]
    Network(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("its permit: {0}")]
    Permit(#[from] crate::permits::Error),
    #[error("releasing its volumes: {0}")]
    Release(#[source] VolumeError),
    #[error("removing its logs: {0}")]
    Logs(#[source] io::Error),
}

/// The reason why a pod has no sandbox.
#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
    #[error(transparent)]
    UserNamespace(#[from] UserNamespaceError),
    #[error(transparent)]
    Image(#[from] kubelet_images::images::SandboxImageError),
    #[error(transparent)]
    Runtime(#[from] cri::Error),
}
