//! The file with which a recovery of the cluster goes on after an interruption, without a second restore of the store.

use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use backup::restore::cluster_in;
use component_base::durable;
use serde::{Deserialize, Serialize};

use super::promise::PromisedData;
use super::request::RecoveryRequest;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryJournal {
    /// The operations of this recovery have it as a label.
    pub id: String,
    /// See [`RecoveryRequest::goal`].
    pub goal: String,
    /// The cluster that the data directory had before. The journal counts once another one is there.
    pub replaced: Option<u64>,
    /// That other one. A later restore by other means ends this recovery.
    pub restored: Option<u64>,
    pub was_blank: bool,
    /// The Nodes of the restored state. `None` once they have returned or are retired.
    pub old_nodes: Option<Vec<String>>,
    pub promised: Vec<PromisedData>,
}

fn path(request: &RecoveryRequest) -> PathBuf {
    request.data_dir().join("recovery.json")
}

impl RecoveryJournal {
    /// The journal of an earlier run with the same goal, if that has restored the store.
    pub fn unfinished(request: &RecoveryRequest) -> anyhow::Result<Option<Self>> {
        let file = path(request);
        let text = match std::fs::read(&file) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => return Ok(None),
            text => text.with_context(|| file.display().to_string())?,
        };
        let journal: Self = apimachinery::json::from_slice(&text).with_context(|| file.display().to_string())?;

        let Ok(Some(cluster)) = cluster_in(request.data_dir()) else { return Ok(None) };
        if journal.replaced == Some(cluster) || journal.restored.is_some_and(|restored| restored != cluster) {
            return Ok(None);
        }
        ensure!(
            journal.goal.is_empty() || !request.goal().is_empty(),
            "`coracle recover {}` has not finished; repeat it, or remove {} to give it up",
            journal.goal,
            file.display()
        );
        Ok((journal.goal == request.goal()).then_some(Self { restored: Some(cluster), ..journal }))
    }

    pub fn save(&self, request: &RecoveryRequest) -> anyhow::Result<()> {
        std::fs::create_dir_all(request.data_dir()).context("--data-dir")?;
        Ok(durable::write_private(&path(request), &serde_json::to_vec(self)?)?)
    }

    pub fn end(self, request: &RecoveryRequest) -> anyhow::Result<()> {
        let file = path(request);
        std::fs::remove_file(&file).with_context(|| file.display().to_string())
    }
}
