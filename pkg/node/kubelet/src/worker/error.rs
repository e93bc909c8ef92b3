//! Errors of a pod's worker.

use std::io;
use std::path::PathBuf;

use client::EventType::Warning;
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::events::KubeletEventRecorder;
use kubelet_base::objects::ObjectError;
use kubelet_devices::claims::ClaimError;
use kubelet_volumes::volumes::{PodVolumeErrors, VolumeError};

use crate::confinement::WayOut;
use crate::lookup_error::LookupError;
use crate::runtime::pod_network::PodNetworkError;
use crate::userns::UserNamespaceError;

/// The reason why a sync or the removal of a pod must be retried.
#[derive(Debug, thiserror::Error)]
pub enum SyncError {
    #[error("error determining status: {0}")]
    Observe(#[source] cri::Error),
    #[error(transparent)]
    Runtime(#[from] cri::Error),
    #[error("Cannot read the node to admit the pod: {0}")]
    Node(#[source] Box<kube::Error>),
    #[error("Container {0} did not stop")]
    StillRunning(String),
    #[error("error killing pod: {0}")]
    Kill(#[source] cri::Error),
    #[error("error making pod data directory {}: {source}", path.display())]
    Directory {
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
    Volumes(PodVolumeErrors),
    #[error("Failed to prepare dynamic resources: prepare dynamic resources: {0}")]
    Claims(#[from] ClaimError),
    #[error("Failed to create pod sandbox: {0}")]
    Sandbox(#[from] SandboxError),
    #[error("Cannot apply network policies to the pod: {0}")]
    Network(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("The pod waits until this rehearsal is opened, because {0}")]
    Confined(#[from] WayOut),
    #[error("Cannot get the pod's permit: {0}")]
    Permit(#[from] crate::permits::Error),
    #[error("Unable to attach or mount volumes: {0}")]
    PermitVolumes(#[source] ObjectError),
    #[error("Cannot release the pod's dynamic resources: {0}")]
    ReleaseClaims(#[source] ClaimError),
    #[error("Cannot release the pod's volumes: {0}")]
    Release(#[source] VolumeError),
    #[error("Cannot remove the pod's logs: {0}")]
    Logs(#[source] io::Error),
}

impl SyncError {
    /// Whether the node should try a pod of its own. Volumes often need a few attempts.
    pub fn may_be_fault_of_node(&self, earlier_failures: u32) -> bool {
        match self {
            Self::Sandbox(SandboxError::Network(_)) => false,
            Self::Directory { .. } | Self::Cgroups { .. } | Self::Sandbox(_) => true,
            Self::Volumes(_) => earlier_failures >= 4,
            _ => false,
        }
    }

    /// Tells the pod's owner in Warning Events, with upstream's reasons.
    pub fn record(&self, events: &KubeletEventRecorder, pod: &Pod) {
        let reason = match self {
            Self::Volumes(troubles) => {
                for message in troubles.0.iter().filter(|message| !message.is_early) {
                    events.pod(pod, Warning, message.step.reason(), &message.text);
                }
                return;
            }
            Self::Directory { .. } => "Failed",
            Self::Cgroups { .. } => "FailedCreatePodContainer",
            Self::Claims(_) => "FailedPrepareDynamicResources",
            Self::Sandbox(SandboxError::Network(PodNetworkError::NotReady(_))) => "NetworkNotReady",
            Self::Sandbox(_) => "FailedCreatePodSandBox",
            Self::Network(_) | Self::Confined(_) => "NetworkNotReady",
            Self::Permit(_) => "FailedPermit",
            Self::PermitVolumes(_) => "FailedMount",
            Self::Kill(_) => "FailedKillPod",
            Self::Release(_) => "FailedUnmount",
            Self::Observe(_)
            | Self::Node(_)
            | Self::StillRunning(_)
            | Self::Runtime(_)
            | Self::ReleaseClaims(_)
            | Self::Logs(_) => "FailedSync",
        };
        events.pod(pod, Warning, reason, &self.to_string());
    }
}

/// The reason why a pod has no sandbox.
#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
    #[error("cannot create the log directory {}: {source}", path.display())]
    LogDirectory { path: PathBuf, source: io::Error },
    #[error(
        "failed to construct FQDN from pod hostname and cluster domain, FQDN {name} is too long ({max} characters is the max, {length} characters requested)"
    )]
    LongFqdn { name: String, max: usize, length: usize },
    #[error(transparent)]
    Lookup(#[from] LookupError),
    #[error(transparent)]
    Network(#[from] PodNetworkError),
    #[error(transparent)]
    UserNamespace(#[from] UserNamespaceError),
    #[error(transparent)]
    Image(#[from] kubelet_images::images::SandboxImageError),
    #[error(transparent)]
    Runtime(#[from] cri::Error),
}
