//! This server's snapshots over the API, for `coracle snapshot`.

use std::sync::Arc;
use std::time::Duration;

use admin_api::snapshots::{
    BackupCheck, DeletedSnapshots, PruneRequest, SaveEvent, SaveProgress, SaveRequest, SavedSnapshot, SnapshotList,
};
use apimachinery::{ApiError, ApiResult};
use apiserver::snapshots::{Saving as Progress, SnapshotService};
use async_trait::async_trait;
use backup::directory;
use backup::disk::SnapshotDisk;
use backup::{SaveHandle, SnapshotKeeper, keeper};
use component_base::task::{Returning, spawn_returning};
use config::ServerOptions;
use futures::{StreamExt as _, stream};
use offsite::{OffsiteTarget, VolumeFolder};
use parking_lot::Mutex;
use serde_json::json;
use storage::Storage;
use volume_relay::BackupPlace;

use crate::backup_audit;
use crate::backup_disk;
use crate::context::ServerContext;

const NO_QUORUM: &str = "this server reaches no quorum, so the snapshot may lack the newest changes";
/// How often a client that waits for a snapshot gets its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

fn keeper(context: &ServerContext, storage: Storage) -> SnapshotKeeper {
    let options = &context.options;
    SnapshotKeeper::new(keeper::SnapshotSource {
        storage,
        pki: context.pki.clone(),
        data_dir: options.common.data_dir.clone(),
        directory: backup::directory::snapshot_directory(
            &options.common.data_dir,
            options.snapshots.snapshot_dir.as_deref(),
        ),
        disk: backup_disk::chosen_disk(options),
        node: context.node_name.clone(),
        settings: options.shared_settings(),
        uploads: false,
    })
}

/// The API of snapshots. Clones share it.
#[derive(Clone)]
pub struct SnapshotApi(pub SnapshotKeeper, Arc<Mutex<BackupTargets>>);

#[derive(Clone, Default)]
struct BackupTargets {
    offsite: Option<OffsiteTarget>,
    /// The client with which the backups of volumes are checked.
    auditor: Option<client::Client>,
}

impl SnapshotApi {
    pub fn new(context: &ServerContext, storage: Storage) -> anyhow::Result<Self> {
        let api = Self(keeper(context, storage), Arc::default());
        api.follow(&context.options, None)?;
        Ok(api)
    }

    /// Uses the bucket of these options from now on, and returns it. `admin` is there once the API server runs.
    pub fn follow(
        &self,
        options: &ServerOptions,
        admin: Option<client::Client>,
    ) -> anyhow::Result<Option<OffsiteTarget>> {
        let offsite = if options.is_rehearsal { None } else { options.offsite.open()? };
        let offsite = offsite.and_then(|target| target.on_server(self.0.node(), &options.common.data_dir));
        let is_elsewhere = backup_disk::other_server(options, self.0.node()).is_some();
        let auditor = admin.filter(|_| options.volumes.volume_backups && !is_elsewhere);
        self.0.set_uploads(offsite.is_some());
        *self.1.lock() = BackupTargets { offsite: offsite.clone(), auditor };
        Ok(offsite)
    }

    /// All uploads of a server must go through this one, which keeps two of the same snapshot apart.
    pub fn offsite(&self) -> Option<OffsiteTarget> {
        self.targets().offsite
    }

    fn targets(&self) -> BackupTargets {
        self.1.lock().clone()
    }
}

fn api_error(error: backup::Error) -> ApiError {
    match error {
        backup::Error::NotFound { .. } => ApiError::new(404, "NotFound", error.to_string()),
        backup::Error::NotMounted(_) => ApiError::new(409, "Conflict", error.to_string()),
        backup::Error::Name(_) => ApiError::bad_request(error.to_string()),
        _ => ApiError::internal(error),
    }
}

#[async_trait]
impl SnapshotService for SnapshotApi {
    async fn list(&self) -> ApiResult<SnapshotList> {
        let mut listed = self.0.list_replaced().await.map_err(api_error)?;
        listed.extend(self.0.list().await.map_err(api_error)?);
        Ok(SnapshotList {
            node: self.0.node().to_owned(),
            cluster: self.0.storage().cluster_id(),
            directory: self.0.directory().to_owned(),
            snapshots: listed.iter().map(|snapshot| json!(snapshot)).collect(),
        })
    }

    async fn check(&self) -> Option<BackupCheck> {
        let keeper = &self.0;
        let BackupTargets { offsite, auditor } = &self.targets();
        let check = match offsite {
            Some(offsite) => Some(offsite.check(keeper).await),
            None => None,
        };
        let Some(admin) = auditor else { return check };
        // A disk that is not mounted is a problem of its own, and no damage.
        if check.as_ref().is_some_and(|check| !check.problems.is_empty())
            || keeper.on_disk(SnapshotDisk::check).await.is_err()
        {
            return check;
        }

        // Otherwise the audit's time would end during the retries, and a busy bucket would pass.
        let folder = offsite.clone().map(|target| VolumeFolder::from(target).impatient());
        let place = BackupPlace::new(folder, keeper.directory().to_owned());
        let problems = backup_audit::problems(admin, keeper, &place).await;
        if problems.is_empty() {
            return check;
        }

        let checked_at = apimachinery::time::format(k8s_openapi::jiff::Timestamp::now());
        let of_directory = BackupCheck { checked_at, location: place.location(""), ..BackupCheck::default() };
        Some(BackupCheck { problems, ..check.unwrap_or(of_directory) })
    }

    async fn save(&self, request: SaveRequest) -> ApiResult<Progress> {
        directory::check_name(&request.name).map_err(api_error)?;
        let warning = self.0.check_state().map_err(|why| ApiError::new(409, "Conflict", why.to_string()))?;
        let keeper = self.0.clone();
        let offsite = self.offsite();
        let saving = Arc::<SaveHandle>::default();
        let watched = saving.clone();
        let task = spawn_returning(async move {
            let saved = keeper.save(&request.name, watched.clone()).await.map_err(api_error)?;
            let warnings =
                Vec::from_iter(warning.as_deref().into_iter().chain(watched.lacks_quorum().then_some(NO_QUORUM)));
            let failed = |error| {
                let name = &saved.name;
                ApiError::service_unavailable(format!(
                    "{name} is saved, but not uploaded yet; the server keeps trying: {error}"
                ))
            };
            let uploaded = match offsite {
                Some(offsite) => Some(offsite.bucket.location(&offsite.upload(&keeper, &saved).await.map_err(failed)?)),
                None => None,
            };
            Ok(SavedSnapshot {
                node: keeper.node().to_owned(),
                directory: keeper.directory().to_owned(),
                snapshots: vec![json!(saved)],
                uploaded,
                warning: (!warnings.is_empty()).then(|| warnings.join("; ")),
            })
        });
        Ok(InProgress { saving, task }.into_stream())
    }

    async fn prune(&self, request: PruneRequest) -> ApiResult<DeletedSnapshots> {
        directory::check_name(&request.name).map_err(api_error)?;
        let deleted = self.0.prune(&request.name, request.retention).await.map_err(api_error)?;
        Ok(DeletedSnapshots { deleted })
    }

    async fn delete(&self, name: &str) -> ApiResult<()> {
        self.0.delete(name).await.map_err(api_error)
    }
}

/// A snapshot that a client waits for. Dropping it cancels the snapshot.
struct InProgress {
    saving: Arc<SaveHandle>,
    task: Returning<ApiResult<SavedSnapshot>>,
}

impl InProgress {
    fn into_stream(self) -> Progress {
        stream::unfold(Some(self), async |saving| Some(saving?.next().await)).boxed()
    }

    /// The next line of the response. After the last one there is no `Self` left.
    async fn next(mut self) -> (ApiResult<SaveEvent>, Option<Self>) {
        let Ok(finished) = tokio::time::timeout(PROGRESS_INTERVAL, &mut self.task).await else {
            let done = self.saving.progress();
            let progress = SaveProgress { objects: done.objects, written: done.written, checked: done.checked };
            return (Ok(SaveEvent::Running { progress }), Some(self));
        };
        let saved = finished.unwrap_or_else(|panicked| Err(ApiError::internal(panicked)));
        (saved.map(SaveEvent::Saved), None)
    }
}

impl Drop for InProgress {
    fn drop(&mut self) {
        self.saving.cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn lines(outcome: Result<SavedSnapshot, backup::Error>) -> Vec<ApiResult<SaveEvent>> {
        let task = spawn_returning(async move {
            tokio::time::sleep(PROGRESS_INTERVAL * 2 + PROGRESS_INTERVAL / 2).await;
            outcome.map_err(api_error)
        });
        InProgress { saving: Arc::default(), task }.into_stream().collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiting_client_gets_the_progress_and_the_outcome() {
        let saved = lines(Ok(SavedSnapshot::default())).await;
        assert!(matches!(
            saved[..],
            [Ok(SaveEvent::Running { .. }), Ok(SaveEvent::Running { .. }), Ok(SaveEvent::Saved(_))]
        ));
        let failed = lines(Err(backup::Error::Cancelled)).await;
        assert!(failed.len() == 3 && failed[2].as_ref().is_err_and(|error| error.message().contains("cancelled")));
    }

    #[tokio::test]
    async fn a_client_that_disconnects_cancels_the_snapshot() {
        let saving = Arc::<SaveHandle>::default();
        let task = spawn_returning(std::future::pending());
        let stream = InProgress { saving: saving.clone(), task }.into_stream();
        assert!(!saving.is_cancelled());
        drop(stream);
        assert!(saving.is_cancelled());
    }
}
