//! Saves a snapshot when a PVC that no snapshot has gets a backup.
//!
//! Without the log archive, the recovery of a whole cluster restores its newest snapshot, and would leave out an
//! application that is younger. The backup ends only after that snapshot, so a command that waits for it has both.

use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::Secret;
use tokio::sync::{Mutex, watch};
use volume_api::job::{JobDispatch, JobError, JobOutcome, JobTransport, Progress, SavePurpose, SaveTask, Task};

use crate::snapshots::SnapshotApi;

/// These snapshots have a name of their own, so they push out no others. A server keeps only its newest one.
const NAME: &str = "new-pvc";

pub struct SnapshotAfterFirstBackup {
    transport: Arc<dyn JobTransport>,
    snapshots: SnapshotApi,
    /// Backups that end together share one snapshot.
    saving: Mutex<()>,
}

/// The keys in the store of the PVCs and volumes that a job backs up.
fn keys_of(task: &Task) -> Vec<String> {
    let Task::Save(SaveTask { purpose: SavePurpose::Backup { .. }, volumes, .. }) = task else { return Vec::new() };
    let keys = volumes.iter().flat_map(|volume| {
        [
            format!("/registry/core/persistentvolumeclaims/{}/{}", volume.claim.namespace, volume.claim.name),
            format!("/registry/core/persistentvolumes/{}", volume.location.volume),
        ]
    });
    keys.collect()
}

impl SnapshotAfterFirstBackup {
    pub fn new(transport: Arc<dyn JobTransport>, snapshots: SnapshotApi) -> Self {
        Self { transport, snapshots, saving: Mutex::default() }
    }

    async fn save_if_lacking(&self, keys: &[String]) -> anyhow::Result<()> {
        for key in keys {
            let _only = self.saving.lock().await;
            if backup::schedule::lacks(&self.snapshots.0, key).await {
                self.save().await?;
            }
        }
        Ok(())
    }

    /// The uploader repeats an upload that fails here.
    async fn save(&self) -> anyhow::Result<()> {
        let keeper = &self.snapshots.0;
        keeper.check_state()?;
        let saved = keeper.save(NAME, Arc::default()).await?;
        keeper.prune(NAME, 1).await?;

        if let Some(offsite) = self.snapshots.offsite() {
            offsite.upload(keeper, &saved).await?;
            offsite.bucket.prune(keeper.storage().cluster_id(), NAME, keeper.node(), 1).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl JobTransport for SnapshotAfterFirstBackup {
    async fn run(&self, dispatch: JobDispatch, progress: watch::Sender<Progress>) -> Result<JobOutcome, JobError> {
        let keys = keys_of(&dispatch.task);
        let outcome = self.transport.run(dispatch, progress).await?;
        // The backup itself is whole, and a recovery names it if its snapshot is missing.
        if let Err(error) = self.save_if_lacking(&keys).await {
            tracing::warn!(%error, "cannot renew the snapshot for a new PVC");
        }
        Ok(outcome)
    }

    async fn renew_passwords(&self, keys: &Secret) -> Result<(), JobError> {
        self.transport.renew_passwords(keys).await
    }
}
