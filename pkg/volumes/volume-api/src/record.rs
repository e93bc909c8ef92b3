//! The JSON in the annotation `coracle.io/copies` of a PersistentVolume. The command writes requests into it, and the
//! controller everything else. Each write fails if the volume has changed since it was read.

use std::collections::BTreeSet;
use std::path::PathBuf;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use serde::{Deserialize, Serialize};

use crate::job::{CopyMethod, Progress};
use crate::location::VolumeLocation;
use crate::operation::{Operation, OperationOutcome};

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeRecord {
    #[serde(skip_serializing_if = "is_default")]
    pub backup: CopyState,
    /// Asks for a backup now. The controller removes it when a backup that began later has ended.
    #[serde(skip_serializing_if = "is_default")]
    pub backup_request: Option<String>,
    /// The claim had opted out at the last time of the schedule.
    #[serde(skip_serializing_if = "is_default")]
    pub is_excluded: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub standby: CopyState,
    /// The node that gets the next standby copy.
    #[serde(skip_serializing_if = "is_default")]
    pub standby_node: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub operation: Option<Operation>,
    #[serde(skip_serializing_if = "is_default")]
    pub outcome: Option<OperationOutcome>,
    /// Of the running operation or backup.
    #[serde(skip_serializing_if = "is_default")]
    pub progress: Option<Progress>,
    #[serde(skip_serializing_if = "is_default")]
    pub loss: Option<NodeLoss>,
    /// Says which writes a promotion has lost, until a person acknowledges it.
    #[serde(skip_serializing_if = "is_default")]
    pub writes_lost: Option<String>,
    /// The nodes that may have a repository or an unpacked copy. A node is listed before it gets one.
    #[serde(skip_serializing_if = "is_default")]
    pub copies_on: BTreeSet<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub old_directories: Vec<OldDirectory>,
    /// The ID of an operation that was rolled back while the volume's node was lost. That node may have set the directory
    /// aside, and puts it back when it returns.
    #[serde(skip_serializing_if = "is_default")]
    pub put_back: Option<String>,
    /// When the directory of the last copy was created, if its file system knows that.
    #[serde(skip_serializing_if = "is_default")]
    pub directory_born: Option<Timestamp>,
}

/// Backups, or standby copies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyState {
    /// When the last attempt began, by the controller's clock.
    pub attempted: Option<Timestamp>,
    pub last: Option<CompleteCopy>,
    pub failure: Option<CopyFailure>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CompleteCopy {
    /// The copy has every write that ended before this time, by the clock of the volume's node.
    pub time: Timestamp,
    pub method: CopyMethod,
    pub pause_millis: u64,
    pub bytes: u64,
    /// The node of a standby copy.
    #[serde(skip_serializing_if = "is_default")]
    pub node: String,
    /// Other volumes that were copied at the same instant.
    #[serde(skip_serializing_if = "is_default")]
    pub with: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CopyFailure {
    pub time: Timestamp,
    /// The number of failures in a row.
    pub count: u32,
    pub message: String,
}

impl CopyState {
    pub fn succeed(&mut self, attempted: Timestamp, copy: CompleteCopy) {
        *self = Self { attempted: Some(attempted), last: Some(copy), failure: None };
    }

    pub fn fail(&mut self, now: Timestamp, message: &str) {
        let count = self.failure.as_ref().map_or(1, |failure| failure.count.saturating_add(1));
        self.failure = Some(CopyFailure { time: now, count, message: message.to_owned() });
    }
}

/// The node of a volume with a standby copy is lost.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeLoss {
    pub since: Timestamp,
    /// The UIDs of the volume's pods at that time, if each of them had a permit. Otherwise empty.
    pub permits: Vec<String>,
}

/// A directory that was the volume.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OldDirectory {
    pub node: String,
    pub id: String,
    /// Its path when it is set aside.
    pub path: PathBuf,
    /// Otherwise its node has to return first.
    pub is_set_aside: bool,
    /// Only after a move, whose copy was verified. All others stay until a person removes them.
    pub remove_at: Option<Timestamp>,
}

/// Stored with each backup, so that the claim can return without a snapshot of the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupDescription {
    pub node: String,
    pub location: VolumeLocation,
    pub volume: PersistentVolume,
    pub claim: PersistentVolumeClaim,
    /// The names of the other claims of the same instant.
    pub with: Vec<String>,
}
