//! The work that a server gives to a node. Every task can be repeated after a crash at any point.

use std::path::PathBuf;

use async_trait::async_trait;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::keys::Password;
use crate::location::VolumeLocation;
use crate::retention::Retention;
pub use crate::stamp::ClaimName;
use crate::stamp::timeline::{Timeline, TimelinePoint};
use crate::stamp::{DataStamp, DataVersion};
use crate::timelines::TimelineView;

/// The kubelet's path for jobs, and the protocol to which a request there upgrades.
pub const PATH: &str = "/volumeJobs";
pub const PROTOCOL: &str = "coracle-volume-job.v1";
/// The activity that a kubelet reports while a backup waits for a hook. Another backup may run meanwhile.
pub const RUNNING_HOOKS: &str = "running the hooks of the pods";
/// The start of a backup's warning that is not about damage.
pub const PRUNE_FAILED: &str = "cannot delete old backups";
/// A failure with one of these phrases has found damage in a repository.
pub const DAMAGED: &str = "the copy is damaged";
pub const LOST_DATA: &str = "has lost data of";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Job {
    pub task: Task,
    pub limits: CopyLimits,
    /// The ID of the server's cluster.
    pub cluster: String,
    /// The server's clock.
    pub now: Timestamp,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CopyLimits {
    pub bytes_per_second: Option<u64>,
    pub memory: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Task {
    Save(SaveTask),
    /// Answers requests for the repositories of these volumes on this node, until the connection ends.
    Serve(Vec<ServedRepository>),
    Unpack(UnpackTask),
    /// Tells whether the volume's directory has any entry.
    Inspect(VolumeLocation),
    /// Renames the volume's directory, and waits until no pod uses it. Tells whether there was one.
    SetAside {
        location: VolumeLocation,
        id: String,
        claim: ClaimName,
    },
    /// Undoes [`Self::SetAside`]. The directory keeps its stamp.
    PutBack {
        location: VolumeLocation,
        id: String,
    },
    /// Gives the volume's directory this stamp. Fails if there is none, unless `creates` asks for an empty one.
    Stamp {
        location: VolumeLocation,
        stamp: DataStamp,
        creates: bool,
    },
    /// Makes the unpacked copy of this instant the volume. Tells whether another directory had to be set aside for it,
    /// under `id`.
    Activate {
        location: VolumeLocation,
        id: String,
        time: Timestamp,
        stamp: Option<DataStamp>,
    },
    RemoveCopies(VolumeLocation),
    RemoveSetAside {
        location: VolumeLocation,
        id: String,
    },
}

impl Task {
    pub fn locations(&self) -> Vec<&VolumeLocation> {
        match self {
            Self::Save(task) => task.volumes.iter().map(|volume| &volume.location).collect(),
            Self::Serve(all) => all.iter().map(|served| &served.location).collect(),
            Self::Unpack(UnpackTask { location, .. })
            | Self::Inspect(location)
            | Self::RemoveCopies(location)
            | Self::SetAside { location, .. }
            | Self::PutBack { location, .. }
            | Self::Stamp { location, .. }
            | Self::Activate { location, .. }
            | Self::RemoveSetAside { location, .. } => vec![location],
        }
    }

    /// A new job ends the jobs of its node that have one of its slots: their server may be gone without a word.
    pub fn slots(&self) -> Vec<String> {
        let purpose = match self {
            Self::Save(SaveTask { purpose: SavePurpose::Backup { .. }, .. }) => "_backup-",
            Self::Save(SaveTask { purpose: SavePurpose::Standby, .. }) => "_standby-",
            _ => "",
        };
        self.locations().into_iter().map(|location| format!("{purpose}{}", location.volume)).collect()
    }
}

/// Copies volumes into their repositories.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SaveTask {
    pub purpose: SavePurpose,
    pub method: CopyMethod,
    pub volumes: Vec<VolumeToSave>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SavePurpose {
    /// Runs the pods' hooks, checks the repository, and deletes old backups.
    Backup {
        /// Always 0. A worker of 0.6 requires the field, and ignores its value.
        retention: usize,
        policy: Box<BackupPolicy>,
    },
    Standby,
    /// With the ID under which the directory was set aside, if the pods have stopped.
    Move {
        set_aside: Option<String>,
    },
}

impl SavePurpose {
    pub fn backup(policy: BackupPolicy) -> Self {
        Self::Backup { retention: 0, policy: policy.into() }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupPolicy {
    pub retention: Retention,
    pub is_requested: bool,
    /// Reads all stored data back, not only a share.
    pub reads_all: bool,
    /// The transport fills this in, and labels the descriptions.
    #[serde(rename = "lines")]
    pub timelines: TimelineView,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CopyMethod {
    /// All files show one instant, for which the pods are frozen.
    #[default]
    Frozen,
    /// One file after the other, while pods may write.
    Live,
}

impl CopyMethod {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Frozen => "frozen",
            Self::Live => "live",
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct VolumeToSave {
    pub location: VolumeLocation,
    pub claim: ClaimName,
    pub repository: String,
    pub password: Password,
    /// Stored with the copy.
    pub description: String,
    /// The job fails if the directory was created at another time.
    pub born: Option<Timestamp>,
    /// The job fails if the directory lacks this point.
    pub reached: Option<TimelinePoint>,
    /// The job fails if this version has replaced that of the directory. `None` if a person has named the directory.
    pub version: Option<DataVersion>,
}

impl VolumeToSave {
    /// Whether the directory with this stamp has gone back since the job was planned, or before that without being noticed.
    /// Its copy would replace newer data or push it out. `backups` are the points of the volume's backups.
    pub fn has_gone_back(&self, purpose: &SavePurpose, stamp: &DataStamp, backups: &[TimelinePoint]) -> bool {
        // A person may restore any version, and that is sent like a move.
        if matches!(purpose, SavePurpose::Move { .. }) && self.version.is_none() {
            return false;
        }
        let is_replaced = self.version.as_ref().is_some_and(|version| version.has_replaced(&stamp.version));
        is_replaced || stamp.missed_point(self.reached.iter().chain(backups)).is_some()
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ServedRepository {
    pub location: VolumeLocation,
    /// First deletes all copies of other instants. `None` deletes nothing.
    pub keep: Option<Vec<Timestamp>>,
}

/// Makes the node's unpacked copy equal to a copy in a repository.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct UnpackTask {
    pub location: VolumeLocation,
    /// A repository among the backups. `None` for the node's own.
    pub backup: Option<(String, Password)>,
    pub time: Timestamp,
    /// Hashes all files, and mends those that differ. An urgent pass right after such a pass hashes only its own writes.
    pub verifies: bool,
    /// A pod waits, so the limit of the rate does not apply.
    pub is_urgent: bool,
    /// Leaves out damaged files, and names them in the outcome's warnings.
    #[serde(default)]
    pub salvages: bool,
    /// The stamp of the original, for a standby copy. Any other copy has none, so that nobody promotes it.
    pub stamp: Option<DataStamp>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct JobOutcome {
    /// The answer of a task that tells something.
    pub found: bool,
    /// A saved copy has every write that ended before this time.
    pub time: Timestamp,
    pub pause_millis: u64,
    /// The size of each saved volume.
    pub bytes: Vec<u64>,
    /// When the directory of each saved volume was created.
    pub born: Vec<Option<Timestamp>>,
    /// The point of each saved volume's copy.
    pub points: Vec<Option<TimelinePoint>>,
    /// The timeline of the directory that a move has set aside and saved.
    pub timeline: Timeline,
    /// The ID of each saved volume's snapshot file.
    pub files: Vec<String>,
    /// Damage that the job has found, and failures that do not affect its copy.
    pub warnings: Vec<String>,
}

impl JobOutcome {
    /// The point of the volume with this index in the task.
    pub fn point(&self, index: usize) -> Option<&TimelinePoint> {
        self.points.get(index)?.as_ref()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    pub activity: String,
    pub done: u64,
    pub total: u64,
}

/// What a worker needs from its kubelet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum KubeletCall {
    /// Runs the commands that the claims' pods want before a backup.
    RunPreHooks(Vec<ClaimName>),
    /// Holds the probes of the claims' pods. The reply has their cgroups.
    BeginFreeze(Vec<ClaimName>),
    /// Fails if a pod has started meanwhile.
    EndFreeze,
    RunPostHooks,
    WaitUntilUnused {
        claim: ClaimName,
        directory: Option<PathBuf>,
    },
}

/// A job with its node, and the files that it may reach.
#[derive(Clone, Debug)]
pub struct JobDispatch {
    pub node: String,
    pub task: Task,
    pub files: FileRoute,
}

#[derive(Clone, Debug)]
pub enum FileRoute {
    None,
    /// The repositories among the backups that the task names. Only [`Task::Save`] may change them.
    Backups,
    /// The repositories on a second node, by the names of their volumes.
    Node(String, Vec<ServedRepository>),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JobError {
    /// The job may work when it is repeated.
    #[error("{}", crate::excerpt(.0, 2000))]
    Interrupted(String),
    /// The texts may quote a hook's output, and go into statuses. So they are shortened.
    #[error("{}", crate::excerpt(.0, 2000))]
    Failed(String),
}

/// Carries jobs to nodes.
#[async_trait]
pub trait JobTransport: Send + Sync {
    /// Dropping the future ends the job.
    async fn run(&self, dispatch: JobDispatch, progress: watch::Sender<Progress>) -> Result<JobOutcome, JobError>;

    /// Lets the present recovery key open the passwords of all repositories. `keys` is the Secret of [`crate::keys`].
    async fn renew_passwords(&self, keys: &Secret) -> Result<(), JobError>;
}
