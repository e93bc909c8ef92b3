//! The part of a volume's record that describes its backups, or its standby copies.

use std::ops::Not;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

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

impl CopyState {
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
