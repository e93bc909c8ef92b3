//! Errors of volumes, and the steps at which they happen.

use std::io;

use kubelet_base::fields::FieldError;
use kubelet_base::objects::ObjectError;

use super::csi::{AttachError, LifecycleError};
use super::empty_dir::MediumError;
use super::tokens::TokenError;
use crate::drivers::UnknownDriver;

/// The reason why a volume is not available (yet). Users see the messages in Events, so most are upstream's.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error(transparent)]
    Object(#[from] ObjectError),
    #[error("references non-existent config key: {0}")]
    MissingKey(String),
    #[error(transparent)]
    TooLarge(#[from] kubelet_base::budget::OverBudget),
    /// A refusal by the volume type that only people read, in upstream's words.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Field(#[from] FieldError),
    #[error("failed to fetch token: {0}")]
    Token(#[from] TokenError),
    #[error(transparent)]
    Medium(#[from] MediumError),
    /// A call to the API server failed.
    #[error(transparent)]
    Api(#[from] kube::Error),
    /// A call to a CSI driver failed.
    #[error(transparent)]
    Driver(#[from] csi::Error),
    #[error(transparent)]
    UnknownDriver(#[from] UnknownDriver),
    #[error("the volume may be shared with other machines, so it waits until this rehearsal is opened")]
    Confined,
    #[error("CSIDrivers has not been synced yet")]
    DriversNotSynced,
    #[error(transparent)]
    Lifecycle(#[from] LifecycleError),
    #[error(transparent)]
    Attach(#[from] AttachError),
    #[error("{what}: {source}")]
    Io {
        what: String,
        #[source]
        source: io::Error,
    },
    #[error("invalid path {0:?}")]
    BadPath(String),
    #[error("missing value for {}", .0.join(", "))]
    MissingVariables(Vec<String>),
    #[error("volume {0:?} is not defined")]
    Undefined(String),
    #[error("volume {0:?} is not mounted yet")]
    NotMade(String),
    #[error("{program} is not installed on this node: install {package}")]
    NoTool { program: String, package: &'static str },
    #[error(
        "failed to resolve recursive read-only mode: volume {0:?} requested recursive read-only mode, but it is not supported by the runtime"
    )]
    RecursiveReadOnly(String),
}

pub(crate) fn io_error(what: impl Into<String>) -> impl FnOnce(io::Error) -> VolumeError {
    move |source| VolumeError::Io { what: what.into(), source }
}

pub fn gone_is_fine(outcome: io::Result<()>) -> io::Result<()> {
    outcome.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// The step at which a volume failed, as named in upstream's Events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FailedStep {
    NodeAffinity,
    MountOptions,
    NewMounter,
    /// The directory of a local volume has missing or outdated data. Upstream has no such step.
    DataCheck,
    /// The volume is not attached to the node yet.
    WaitForAttach,
    /// The node cannot take more volumes of the driver, although its CSINode said so.
    AttachmentLimit,
    /// The node itself failed to attach the volume.
    Attach,
    MountDevice,
    #[default]
    SetUp,
    NodeExpand,
    FindMapper,
    NewMapper,
    SetUpDevice,
    MapPodDevice,
}

impl FailedStep {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NodeAffinity => "MountVolume.NodeAffinity check",
            Self::MountOptions => "MountVolume.MountOptionSupport check",
            Self::DataCheck => "MountVolume.Data check",
            Self::NewMounter => "MountVolume.NewMounter initialization",
            Self::WaitForAttach | Self::AttachmentLimit | Self::Attach => "MountVolume.WaitForAttach",
            Self::MountDevice => "MountVolume.MountDevice",
            Self::SetUp => "MountVolume.SetUp",
            Self::NodeExpand => "NodeExpandVolume.NodeExpandVolume",
            Self::FindMapper => "MapVolume.FindMapperPluginBySpec",
            Self::NewMapper => "MapVolume.NewBlockVolumeMapper initialization",
            Self::SetUpDevice => "MapVolume.SetUpDevice",
            Self::MapPodDevice => "MapVolume.MapPodDevice",
        }
    }

    /// The reason of the Event.
    pub fn reason(self) -> &'static str {
        match self {
            Self::NodeExpand => "VolumeResizeFailed",
            Self::FindMapper | Self::NewMapper | Self::SetUpDevice | Self::MapPodDevice => "FailedMapVolume",
            _ => "FailedMount",
        }
    }
}

/// An error with the step at which it happened.
#[derive(Debug)]
pub struct VolumeFailure {
    pub step: FailedStep,
    pub why: VolumeError,
}

impl VolumeFailure {
    /// For `map_err`: adds the step to an error.
    pub fn at<E: Into<VolumeError>>(step: FailedStep) -> impl Fn(E) -> Self {
        move |why| Self { step, why: why.into() }
    }
}

impl From<VolumeError> for VolumeFailure {
    fn from(why: VolumeError) -> Self {
        Self { step: FailedStep::default(), why }
    }
}
