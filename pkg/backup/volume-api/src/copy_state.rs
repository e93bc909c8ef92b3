//! The part of a volume's record that describes its backups, or its standby copies.

use std::ops::Not;

use apimachinery::stored_time::is_in_future;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::backup_objects::BackupOccasion;
use crate::counter::CopyCounter;
use crate::job::CopyMethod;

/// Backups, or standby copies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CopyState {
    /// When the last attempt began, by the controller's clock.
    pub attempted: Option<Timestamp>,
    pub last: Option<CompleteCopy>,
    pub failure: Option<CopyFailure>,
    /// Backups are on, and the claim has not opted out.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_expected: bool,
    /// From this time on, the last backup is too old for the schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overdue_at: Option<Timestamp>,
    /// The request that the last backup has served. It may have reached only another claim of the pod by then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub served: Option<String>,
    /// A person wants the next backup to read all stored data back.
    #[serde(skip_serializing_if = "Not::not")]
    pub reads_all: bool,
    /// Names the bucket and the recovery keys of the last backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<String>,
    /// The settings have others by now.
    #[serde(skip_serializing_if = "Not::not")]
    pub has_old_destination: bool,
    /// The destination for which a released volume needs no further backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_for: Option<String>,
    /// The occasion of the last attempt, which its retry keeps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub occasion: Option<BackupOccasion>,
    /// When the last backup without an occasion began, unless that is `attempted`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub regular: Option<Timestamp>,
    /// The last backup was a retry, which lacks the other PVCs of the namespace. A backup of all follows.
    #[serde(skip_serializing_if = "Not::not")]
    pub lacks_others: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CompleteCopy {
    /// The copy has every write that ended before this time.
    pub time: Timestamp,
    /// For a backup, the volume's counter at its end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub counter: Option<CopyCounter>,
    pub method: CopyMethod,
    pub pause_millis: u64,
    pub bytes: u64,
    /// The ID of the snapshot's file in the repository.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub file: String,
    /// The node of a standby copy.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// Other volumes that were copied at the same instant.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub with: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CopyFailure {
    pub time: Timestamp,
    /// The number of failures in a row.
    pub count: u32,
    pub message: String,
}

impl CompleteCopy {
    pub fn counter(&self) -> CopyCounter {
        self.counter.unwrap_or(CopyCounter::at(self.time))
    }
}

impl CopyState {
    /// The instant of the last copy. If its node's clock was wrong, the start of the attempt stands in.
    pub fn last_time(&self, now: Timestamp) -> Option<Timestamp> {
        let time = self.last.as_ref()?.time;
        Some(self.attempted.filter(|begun| time < *begun || is_in_future(time, now)).unwrap_or(time))
    }

    /// The time from which the schedule counts. A backup with an occasion does not shift it.
    pub fn last_regular(&self) -> Option<Timestamp> {
        self.regular.or(self.attempted)
    }

    pub fn succeed(&mut self, attempted: Timestamp, copy: CompleteCopy) {
        self.attempted = Some(attempted);
        self.last = Some(copy);
        self.failure = None;
    }

    /// The message is shortened, because it may quote a user's values, and the record must fit into an annotation.
    pub fn fail(&mut self, now: Timestamp, message: &str) {
        let count = self.failure.as_ref().map_or(1, |failure| failure.count.saturating_add(1));
        self.failure = Some(CopyFailure { time: now, count, message: crate::excerpt(message, 2000) });
    }
}
