//! The requests of version 0.3.0 for moves, restores and promotions, which stand in the record of each of their volumes.
//! The controller turns them into VolumeOperations. A command writes one only while a server of that version leads.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::VolumeNodeAffinity;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Operation {
    pub id: String,
    pub kind: OperationKind,
    /// The node that gets the volume.
    pub to: String,
    /// Other volumes with the same operation. All of them arrive, or none.
    #[serde(default)]
    pub with: Vec<String>,
    /// The instant of the copy. A move learns it as it goes.
    pub time: Timestamp,
    /// A person has declared that the volume's lost node runs no pod.
    #[serde(default)]
    pub machine_is_off: bool,
    pub step: OperationStep,
    /// When the controller finished the first step.
    pub copied_at: Option<Timestamp>,
    /// The volume's affinity before its pods were stopped.
    pub affinity: Option<VolumeNodeAffinity>,
    /// The old directory is set aside. Otherwise there is none, or its node is lost.
    #[serde(default)]
    pub has_set_aside: bool,
    /// A rollback has begun after the copy may have got the volume's path.
    #[serde(default)]
    pub may_be_active: bool,
    /// Since when the step has been interrupted again and again.
    pub interrupted_since: Option<Timestamp>,
    /// How often a job was interrupted after it had run for long.
    #[serde(default)]
    pub long_interruptions: u32,
    /// The reason for the rollback, or for the last interruption.
    pub failure: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationKind {
    Move,
    Restore {
        repository: String,
        /// The volume may have data.
        replaces: bool,
    },
    Promote,
}

impl OperationKind {
    pub fn noun(&self) -> &'static str {
        match self {
            Self::Move => "move",
            Self::Restore { .. } => "restore",
            Self::Promote => "promotion",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OperationStep {
    /// The pods run, and the new node unpacks the copy.
    Copying,
    /// Waits for the other volumes.
    Copied,
    /// No node matches the volume. Its directory is set aside and its pods end. A move copies the rest.
    Stopping,
    /// The copy gets the volume's path.
    Activating,
    /// Waits for the other volumes.
    Activated,
    RollingBack,
}

impl OperationStep {
    pub fn describe(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Copied | Self::Activated => "waiting for the other volumes",
            Self::Stopping => "stopping the pods",
            Self::Activating => "switching",
            Self::RollingBack => "rolling back",
        }
    }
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
    Failed,
    /// A restore has found data that it may not replace.
    HasData,
}

impl Operation {
    pub fn new(id: String, kind: OperationKind, to: &str, time: Timestamp) -> Self {
        Self {
            id,
            kind,
            to: to.to_owned(),
            with: Vec::new(),
            time,
            machine_is_off: false,
            step: OperationStep::Copying,
            copied_at: None,
            affinity: None,
            has_set_aside: false,
            may_be_active: false,
            interrupted_since: None,
            long_interruptions: 0,
            failure: None,
        }
    }

    /// It becomes part of the names of directories, so it begins with the time.
    pub fn new_id(now: Timestamp) -> String {
        format!("{}-{:04x}", now.strftime("%Y%m%dT%H%M%SZ"), rand::random::<u16>())
    }

    /// The same for one of `all` volumes.
    #[must_use]
    pub fn among(mut self, all: &[String], own: &str) -> Self {
        self.with = all.iter().filter(|name| *name != own).cloned().collect();
        self
    }
}
