//! The messages of `/v1-coracle/snapshots`.
//!
//! `S` is `backup::directory::Listed`, which belongs to the file format. The API server passes it on as JSON.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The snapshots on the disk of one server.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SnapshotList<S = Value> {
    pub node: String,
    /// The cluster's ID; `None` while the server joins.
    pub cluster: Option<u64>,
    #[serde(rename = "folder")]
    pub directory: PathBuf,
    pub snapshots: Vec<S>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SaveRequest {
    /// The server appends its node's name and the time.
    pub name: String,
}

/// A line of the response to a [`SaveRequest`]. After a failure, the last line is a `Status` instead.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum SaveEvent<S = Value> {
    Running { progress: SaveProgress },
    Saved(SavedSnapshot<S>),
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SaveProgress {
    /// Zero while the snapshot waits for its start.
    pub objects: u64,
    pub written: u64,
    pub checked: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SavedSnapshot<S = Value> {
    pub node: String,
    #[serde(rename = "folder")]
    pub directory: PathBuf,
    /// Only the new one.
    pub snapshots: Vec<S>,
    /// Its location in the bucket.
    pub uploaded: Option<String>,
    pub warning: Option<String>,
}

/// Deletes the oldest snapshots that were saved under a name.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct PruneRequest {
    pub name: String,
    #[serde(default)]
    pub retention: usize,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DeletedSnapshots {
    pub deleted: Vec<String>,
}

/// Every problem of a [`BackupCheck`] begins with this.
pub const UNSAFE_RESTORE: &str = "a restore from the bucket is not safe: ";

/// Whether a restore from the bucket would bring the cluster back.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BackupCheck {
    pub checked_at: String,
    pub location: String,
    pub problems: Vec<String>,
    /// The time of the last write that a restore would contain.
    pub restores_to: Option<String>,
}
