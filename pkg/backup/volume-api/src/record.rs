//! The JSON in the annotation `coracle.io/copies` of a PersistentVolume. It has the results of copies and of the last
//! comparison with the disks. Each write fails if the volume has changed since it was read.

use std::collections::BTreeSet;
use std::path::PathBuf;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use serde::{Deserialize, Serialize};

use crate::backup_objects::{BackupOccasion, ObjectsState};
pub use crate::copy_state::{CompleteCopy, CopyFailure, CopyState};
use crate::counter::CopyCounter;
use crate::files::RepositoryName;
use crate::job::Progress;
use crate::location::VolumeLocation;
use crate::stamp::timeline::{NewerData, TimelinePoint};
use crate::stamp::{DataVersion, is_default};
use crate::timelines::BackupLabel;
use crate::upgrades::UpgradeState;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeRecord {
    #[serde(skip_serializing_if = "is_default")]
    pub backup: CopyState,
    /// Asks for a backup now. The controller removes it when a backup that began later has ended.
    #[serde(skip_serializing_if = "is_default")]
    pub backup_request: Option<String>,
    /// The same for a backup before a restore. Version 0.6 expects it in a field of its own.
    #[serde(skip_serializing_if = "is_default")]
    pub request_before_restore: Option<String>,
    /// The claim had opted out at the last time of the schedule.
    #[serde(skip_serializing_if = "is_default")]
    pub is_excluded: bool,
    /// Its pods serve the bucket, so each backup would copy the bucket into itself. The volume is then excluded too.
    #[serde(skip_serializing_if = "is_default")]
    pub holds_bucket: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub standby: CopyState,
    /// The node that gets the next standby copy.
    #[serde(skip_serializing_if = "is_default")]
    pub standby_node: Option<String>,
    /// The end of the last operation that has reserved the volume.
    #[serde(skip_serializing_if = "is_default")]
    pub outcome: Option<OperationOutcome>,
    /// Of the running backup.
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
    /// The ID of an operation that was rolled back. The volume's node may still have the directory set aside under it.
    #[serde(skip_serializing_if = "is_default")]
    pub put_back: Option<String>,
    /// When the directory of the last copy was created, if its file system knows that.
    #[serde(skip_serializing_if = "is_default")]
    pub directory_born: Option<Timestamp>,
    /// The version of the volume's directory. `None` until the controller has stamped one that it has not made.
    #[serde(skip_serializing_if = "is_default")]
    pub version: Option<DataVersion>,
    /// When the directory got that version. Older backups of other data belong to a history that the claim has left.
    #[serde(skip_serializing_if = "is_default")]
    pub version_time: Option<Timestamp>,
    /// The result of the last comparison with the disks.
    #[serde(skip_serializing_if = "is_default")]
    pub fault: Option<DataFault>,
    /// The point of the last complete copy, or else of a copy that the directory lacks.
    #[serde(skip_serializing_if = "is_default")]
    pub reached: Option<TimelinePoint>,
    /// The directory has gone back. The fault is then `Missing`, as version 0.6 expects.
    #[serde(skip_serializing_if = "is_default")]
    pub newer_data: Option<NewerData>,
    /// The counter of the standby copy that a person has passed over, by naming other data or for a directory that went back.
    #[serde(skip_serializing_if = "is_default")]
    pub considered_copy: Option<CopyCounter>,
    /// The run of the node's kubelet in which the directory was compared with its copies: see [`crate::inventory::run_of`].
    #[serde(skip_serializing_if = "is_default")]
    pub compared_in: String,
    /// These nodes have not reported since the store was restored, and may have newer data.
    #[serde(skip_serializing_if = "is_default")]
    pub unheard: BTreeSet<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub beginning: Beginning,
    /// The versions of operations that were rolled back. A copy may still have such a stamp, until the original outranks it.
    #[serde(skip_serializing_if = "is_default")]
    pub undone: Vec<DataVersion>,
    /// Describes the last replacement of the data that a person has asked for.
    #[serde(skip_serializing_if = "is_default")]
    pub restored: Option<String>,
    /// The highest counter that a backup or a standby copy may have.
    #[serde(skip_serializing_if = "is_default")]
    pub counter: Option<CopyCounter>,
    /// The cluster and the claim's UID for which `counter` was compared with the claim's backups.
    #[serde(skip_serializing_if = "is_default")]
    pub counted_for: String,
    /// A restore has guessed the node, and no pod has used the volume since.
    #[serde(skip_serializing_if = "is_default")]
    pub follows_pod: bool,
    /// The last operation took a version that a person had chosen.
    #[serde(skip_serializing_if = "is_default")]
    pub is_chosen: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub granted: Option<GrantedBackup>,
    /// `coracle recover` keeps new pods away until the application has its objects too.
    #[serde(skip_serializing_if = "is_default")]
    pub awaits_objects: bool,
    /// The ID of the [`crate::backup_objects`] that were last saved for this volume.
    #[serde(skip_serializing_if = "is_default")]
    pub objects: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub objects_state: ObjectsState,
    #[serde(skip_serializing_if = "is_default")]
    pub upgrades: UpgradeState,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OperationOutcome {
    pub id: String,
    pub time: Timestamp,
    pub result: OperationResult,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationResult {
    Done,
    /// Old stored records say `HasData` for a restore that was refused.
    #[serde(alias = "HasData")]
    Failed,
}

/// A backup of another namespace that may fill a new volume. Only those who may write PersistentVolumes can grant it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantedBackup {
    pub repository: String,
    pub id: String,
    pub time: Timestamp,
}

impl VolumeRecord {
    /// Why an excluded volume gets no backups, as the end of a sentence about its PVC.
    pub fn exclusion(&self) -> &'static str {
        if self.holds_bucket {
            "holds the bucket itself, and gets no backup into it"
        } else {
            "has opted out of backups"
        }
    }

    pub fn is_granted(&self, repository: &RepositoryName, time: Timestamp) -> bool {
        self.granted
            .as_ref()
            .is_some_and(|granted| granted.repository == repository.to_string() && granted.time == time)
    }

    pub fn note_backup(&mut self, attempted: Timestamp, copy: CompleteCopy) {
        self.backup.succeed(attempted, CompleteCopy { counter: self.counter, ..copy });
    }

    pub fn note_standby(&mut self, attempted: Timestamp, copy: CompleteCopy) {
        self.counter = self.counter.max(copy.counter);
        self.standby.succeed(attempted, copy);
    }

    /// Whether the claim shows that a person has to choose.
    pub fn has_two_versions(&self) -> bool {
        self.newer_data.is_some() || matches!(self.fault, Some(DataFault::Doubled(_)))
    }

    /// Takes the point of a complete copy. A backup may end after a standby copy that it has preceded.
    pub fn note_point(&mut self, point: Option<&TimelinePoint>) {
        let Some(point) = point.filter(|_| self.newer_data.is_none()) else { return };
        if self.reached.as_ref().is_none_or(|last| last.version != point.version || last.position < point.position) {
            self.reached = Some(point.clone());
        }
    }

    /// Drops the facts about a directory that is no longer the volume.
    pub fn forget_directory(&mut self) {
        self.loss = None;
        self.newer_data = None;
        self.directory_born = None;
        self.standby = CopyState::default();
    }

    /// The newest backup shows other data than the volume, so the volume needs a new one.
    pub fn forget_backup(&mut self) {
        self.backup = CopyState {
            is_expected: self.backup.is_expected,
            regular: self.backup.last_regular(),
            ..CopyState::default()
        };
    }

    /// The original of a move may go only while the volume continues its data.
    pub fn keep_old_directories(&mut self) {
        for old in &mut self.old_directories {
            old.remove_at = None;
        }
    }
}

/// The disks contradict the record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DataFault {
    /// The volume's node has no directory, or an outdated one.
    Missing,
    /// These other nodes have a directory that may have writes of its own.
    Doubled(BTreeSet<String>),
}

/// The relation of a new volume to the backups of earlier claims of the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Beginning {
    /// There were none, the volume continues them, or a person has declined them.
    #[default]
    Settled,
    /// The volume began empty, and the controller has not looked for backups yet.
    Unchecked,
    /// The class has `restoreOnCreate`, so the volume has no directory yet.
    AwaitsRestore,
    /// The volume began empty, although this other one has a backup.
    Blank { volume: String, time: Timestamp },
}

impl Beginning {
    pub fn is_blank(&self) -> bool {
        matches!(self, Self::Blank { .. })
    }
}

/// The node of a volume with a standby copy is lost.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeLoss {
    pub since: Timestamp,
    /// The UIDs of the volume's pods at that time, if each of them had a permit. Otherwise empty.
    pub permits: Vec<String>,
    /// The volume had no pod on the node at that time.
    #[serde(default, rename = "wasUnused")]
    pub was_unused: bool,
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
    /// The volume got other data while the node was away, and no person has decided against this directory.
    #[serde(default, skip_serializing_if = "is_default")]
    pub was_passed_over: bool,
}

/// Stored with each backup, so that the claim can return without a snapshot of the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupDescription {
    /// The ID of the run over the namespace, which all its PVCs share. Backups up to version 0.6 have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    pub node: String,
    pub location: VolumeLocation,
    pub volume: PersistentVolume,
    pub claim: PersistentVolumeClaim,
    /// The names of the other claims of the same instant.
    pub with: Vec<String>,
    #[serde(default)]
    pub version: Option<DataVersion>,
    #[serde(default)]
    pub beginning: Beginning,
    /// The claim was deleted before this backup.
    #[serde(default, rename = "isLast")]
    pub is_last: bool,
    /// The last backup of a volume that the claim has left. A restore takes it only by name, or for want of another.
    #[serde(default, rename = "isFallback")]
    pub is_fallback: bool,
    #[serde(default)]
    pub counter: Option<CopyCounter>,
    /// See [`VolumeRecord::directory_born`].
    #[serde(default)]
    pub born: Option<Timestamp>,
    /// The node adds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<TimelinePoint>,
    /// The server adds it, with [`BackupLabel::attach`].
    #[serde(default, skip_serializing)]
    pub label: Option<BackupLabel>,
    /// The ID of the file with the backup's [`crate::backup_objects`]. `None` in the backups of version 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objects: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub occasion: Option<BackupOccasion>,
}
