//! The file with which a recovery of the cluster goes on after an interruption, without a second restore of the store.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use backup::restore::cluster_in;
use backup_coverage::RunningWorkload;
use component_base::durable;
use serde::{Deserialize, Serialize};

use crate::error::RecoveryError;
use crate::plan::promise::PromisedData;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryJournal {
    /// The operations of this recovery have it as a label.
    pub id: String,
    /// The same text for all runs that ask for the same state. It is empty for the newest one.
    pub goal: String,
    /// The cluster that the data directory had before. The journal counts once another one is there.
    pub replaced: Option<u64>,
    /// That other one. A later restore by other means ends this recovery.
    pub restored: Option<u64>,
    pub was_blank: bool,
    /// The Nodes of the restored state. `None` once they have returned or are retired.
    pub old_nodes: Option<Vec<String>>,
    pub promised: Vec<PromisedData>,
    /// The workloads that ran in the restored state.
    #[serde(default)]
    pub ran: Vec<RunningWorkload>,
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(backup_coverage::unfinished::JOURNAL)
}

fn failed(data_dir: &Path) -> impl Fn(io::Error) -> RecoveryError {
    move |cause| RecoveryError::File { path: path(data_dir), cause }
}

impl RecoveryJournal {
    /// The journal of an earlier run with the same goal, if that has restored the store.
    pub fn unfinished(data_dir: &Path, goal: &str) -> Result<Option<Self>, RecoveryError> {
        match Self::read(data_dir)? {
            Some(other) if goal.is_empty() && !other.goal.is_empty() => Err(RecoveryError::OtherUnfinished(other.goal)),
            journal => Ok(journal.filter(|journal| journal.goal == goal)),
        }
    }

    /// The same, for any goal.
    pub fn read(data_dir: &Path) -> Result<Option<Self>, RecoveryError> {
        let text = match std::fs::read(path(data_dir)) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => return Ok(None),
            text => text.map_err(failed(data_dir))?,
        };
        let journal: Self =
            apimachinery::json::from_slice(&text).map_err(io::Error::other).map_err(failed(data_dir))?;

        let Ok(Some(cluster)) = cluster_in(data_dir) else { return Ok(None) };
        if journal.replaced == Some(cluster) || journal.restored.is_some_and(|restored| restored != cluster) {
            return Ok(None);
        }
        Ok(Some(Self { restored: Some(cluster), ..journal }))
    }

    pub fn save(&self, data_dir: &Path) -> Result<(), RecoveryError> {
        std::fs::create_dir_all(data_dir).map_err(failed(data_dir))?;
        Ok(durable::write_private(&path(data_dir), &serde_json::to_vec(self)?)?)
    }

    pub fn end(self, data_dir: &Path) -> Result<(), RecoveryError> {
        std::fs::remove_file(path(data_dir)).map_err(failed(data_dir))
    }
}
