//! The kind `VolumeOperation`. `volume_operation.yaml` defines it, and describes the fields for users.
//!
//! The status has the plan and the step, so a new leader goes on where the old one crashed. No pod can use the new data
//! before the step `Arriving`, so all earlier steps can be rolled back. No step deletes or changes the original.

use client::ObjectKey;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::VolumeNodeAffinity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use serde::{Deserialize, Serialize};

use crate::counter::CopyCounter;
use crate::job::Progress;
use crate::stamp::DataVersion;
use crate::stamp::is_default;
use crate::stamp::timeline::Timeline;

pub const DEFINITION: &str = include_str!("volume_operation.yaml");
/// Keeps an operation that is deleted until it is rolled back.
pub const FINALIZER: &str = "coracle.io/volume-operation";
/// Begins a `fromVolume` that names a version. No volume has a colon in its name.
const VERSION_PREFIX: &str = "version:";
/// The operations that commands and the controller create stay for a week.
const KEPT_SECONDS: u32 = 7 * 24 * 3600;

/// A command has waited in vain for a controller. Its operations have changed nothing, and no longer exist.
#[derive(Debug, thiserror::Error)]
#[error("no controller takes the operation, so it will not run; see `coracle status`")]
pub struct NoController;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeOperation {
    pub api_version: String,
    pub kind: String,
    pub metadata: ObjectMeta,
    pub spec: OperationSpec,
    #[serde(skip_serializing_if = "is_default")]
    pub status: OperationStatus,
}

impl k8s_openapi::Resource for VolumeOperation {
    const API_VERSION: &'static str = "coracle.io/v1";
    const GROUP: &'static str = "coracle.io";
    const KIND: &'static str = "VolumeOperation";
    const VERSION: &'static str = "v1";
    const URL_PATH_SEGMENT: &'static str = "volumeoperations";
    type Scope = k8s_openapi::NamespaceResourceScope;
}

impl k8s_openapi::Metadata for VolumeOperation {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl VolumeOperation {
    /// An operation with a generated name, which is deleted a while after its end.
    pub fn new(namespace: &str, spec: OperationSpec) -> Self {
        use k8s_openapi::Resource as _;

        let metadata = ObjectMeta {
            namespace: Some(namespace.to_owned()),
            generate_name: Some(format!("{}-", spec.action.noun())),
            ..ObjectMeta::default()
        };
        let spec = OperationSpec { ttl_seconds_after_finished: Some(KEPT_SECONDS), ..spec };
        Self { api_version: Self::API_VERSION.into(), kind: Self::KIND.into(), metadata, spec, ..Self::default() }
    }

    pub fn object_key(&self) -> ObjectKey {
        let ObjectMeta { namespace, name, .. } = &self.metadata;
        ObjectKey::new(namespace.as_deref().unwrap_or_default(), name.as_deref().unwrap_or_default())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OperationSpec {
    pub action: OperationAction,
    pub claims: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub node: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub time: Option<Timestamp>,
    #[serde(skip_serializing_if = "is_default")]
    pub from_volume: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub new_claim: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub replace: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub alone: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub salvage: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub machine_is_off: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub cancel: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub ttl_seconds_after_finished: Option<u32>,
}

impl OperationSpec {
    /// Gives one claim this version in place of its data.
    pub fn of_version(claim: &str, id: &str) -> Self {
        Self {
            action: OperationAction::Restore,
            claims: vec![claim.to_owned()],
            from_volume: Some(format!("{VERSION_PREFIX}{id}")),
            replace: true,
            alone: true,
            ..Self::default()
        }
    }

    pub fn version(&self) -> Option<&str> {
        self.from_volume.as_ref()?.strip_prefix(VERSION_PREFIX)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationAction {
    #[default]
    Backup,
    Move,
    /// Takes a backup, or any version that the spec names.
    Restore,
    /// Takes the standby copy.
    Promote,
    /// Takes the newest source of any kind.
    Recover,
    /// Takes one of two versions.
    Choose,
}

impl OperationAction {
    pub fn noun(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Move => "move",
            Self::Restore => "restore",
            Self::Promote => "promotion",
            Self::Recover => "recovery",
            Self::Choose => "choice",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OperationStatus {
    pub step: OperationStep,
    /// The result, the reason for a rollback, or the last interruption.
    pub message: String,
    /// Part of the names of the directories that are set aside.
    pub id: String,
    /// The cluster that made the plan. A restored one does not follow it.
    pub cluster: String,
    pub claims: Vec<ClaimPlan>,
    #[serde(skip_serializing_if = "is_default")]
    pub progress: Option<Progress>,
    /// The step has been interrupted again and again since this time.
    #[serde(skip_serializing_if = "is_default")]
    pub interrupted_since: Option<Timestamp>,
    /// The number of jobs that were interrupted after they had run for long.
    #[serde(skip_serializing_if = "is_default")]
    pub long_interruptions: u32,
    /// `Complete` or `Failed`, at the end.
    pub conditions: Vec<Condition>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OperationStep {
    #[default]
    Planning,
    /// Creates missing claims and volumes, and reserves the volumes.
    Preparing,
    /// The pods run, and the new nodes unpack the copies.
    Copying,
    /// No node matches the volumes. Their directories are set aside and their pods end. A move copies the rest.
    Stopping,
    /// The copies get the volumes' paths.
    Activating,
    /// The volumes get their new nodes.
    Arriving,
    RollingBack,
    Complete,
    Failed,
}

impl OperationStep {
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Complete | Self::Failed)
    }

    pub fn describe(self) -> &'static str {
        match self {
            Self::Planning | Self::Preparing => "preparing",
            Self::Copying => "copying",
            Self::Stopping => "stopping the pods",
            Self::Activating | Self::Arriving => "switching",
            Self::RollingBack => "rolling back",
            Self::Complete => "complete",
            Self::Failed => "failed",
        }
    }
}

/// The part of an operation that concerns one claim.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimPlan {
    pub claim: String,
    /// Empty until a new volume has a name.
    pub volume: String,
    pub source: DataSource,
    #[serde(skip_serializing_if = "is_default")]
    pub copied_from: Option<CopiedVersion>,
    /// The node that has the volume afterwards.
    pub node: String,
    /// The volume is created from the description in its backup.
    #[serde(skip_serializing_if = "is_default")]
    pub is_new: bool,
    /// The volume was retained, and gets a claim again.
    #[serde(skip_serializing_if = "is_default")]
    pub rebinds: bool,
    /// The result for people, after the operation has ended.
    #[serde(skip_serializing_if = "is_default")]
    pub message: String,
    #[serde(skip_serializing_if = "is_default")]
    pub state: ClaimState,
}

/// A directory or a standby copy of another volume or node, which stays where it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedVersion {
    pub claim: String,
    pub volume: String,
    pub id: String,
}

impl ClaimPlan {
    /// Whether the operation changes a directory. A claim without a volume and a backup is left to the provisioner.
    pub fn has_work(&self) -> bool {
        self.source != DataSource::Unchanged && (self.is_new || !self.volume.is_empty())
    }
}

/// The controller's notes between two steps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimState {
    /// The number of the step's jobs that are done.
    pub jobs_done: usize,
    /// The node of the volume before the operation.
    pub from: String,
    /// The volume's epoch before the operation.
    pub epoch: u64,
    /// The old node may have a directory to set aside.
    pub has_directory: bool,
    /// The plan knew that it replaces data.
    pub had_data: bool,
    /// The ID of the version that undoes the operation.
    pub replaced: Option<String>,
    /// The record's `follows_pod` afterwards.
    pub follows_pod: bool,
    /// A person has chosen among the claim's versions.
    pub is_chosen: bool,
    /// The claim has a backup that is newer than the source.
    pub has_later_backup: bool,
    /// The last backup that the plan knew. Another may end before the volume is reserved.
    pub last_backup: Option<Timestamp>,
    /// The highest counter among the listed backups. The next standby copy must outrank them.
    pub counter: Option<CopyCounter>,
    /// A drain has ended the pods already, so a move needs only one copy.
    pub is_idle: bool,
    /// The copy may have got the volume's path.
    pub may_be_active: bool,
    /// The volume's affinity before the operation.
    pub affinity: Option<VolumeNodeAffinity>,
    /// The version of the data afterwards.
    pub version: DataVersion,
    /// The instant of a move's last copy.
    pub copied: Option<Timestamp>,
    /// The old directory is set aside. Otherwise there is none, or its node is lost.
    pub has_set_aside: bool,
    /// The text of the claim's condition `WritesLost` afterwards.
    pub writes_lost: Option<String>,
    /// The same for the condition `Restored`.
    pub restored: Option<String>,
    /// Damaged backups that the plan has skipped, or the files that a salvage has left out.
    pub warnings: Vec<String>,
    /// The timeline that a move takes along.
    #[serde(skip_serializing_if = "is_default")]
    pub timeline: Timeline,
}

/// The origin of the data that a claim has after an operation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum DataSource {
    /// The volume keeps its directory. A retained volume gets its claim again.
    #[default]
    Unchanged,
    /// The volume's directory, copied to another node.
    Moved,
    /// A directory that has the volume's path on the plan's node.
    Directory,
    /// An earlier directory of the volume on the plan's node.
    SetAside {
        id: String,
        time: Timestamp,
    },
    Standby {
        time: Timestamp,
    },
    Backup {
        repository: String,
        time: Timestamp,
    },
    Empty,
}

impl DataSource {
    /// The instant of a source that lacks the later writes.
    pub fn time(&self) -> Option<Timestamp> {
        match self {
            Self::SetAside { time, .. } | Self::Standby { time } | Self::Backup { time, .. } => Some(*time),
            Self::Unchanged | Self::Moved | Self::Directory | Self::Empty => None,
        }
    }
}
