//! Snapshots of a running server: saved on request or by schedule, kept in one directory of this machine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use component_base::clock::{Clock as _, SystemClock};
use component_base::metrics::register;
use component_base::task::spawn_blocking;
use pki::Pki;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use storage::{IntegrityReport, Storage};
use tokio::sync::watch;

use crate::archive::{Files, SnapshotContents, SnapshotHeader};
use crate::directory::{self, ListedSnapshot, snapshot_directory};
use crate::disk::SnapshotDisk;
use crate::error::Error;
use crate::health::BackupHealth;
use crate::saving::SaveHandle;
use crate::timeline::StoreTimeline;
use crate::{outbox, replaced, restore};

/// Why this server's state is not worth saving.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WrongState {
    #[error("this server saves no snapshots: {0}")]
    Damaged(String),
    #[error("this server saves no snapshots: {0}. Save one on another server")]
    Diverged(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OutcomeLabel {
    outcome: &'static str,
}

static SAVES: LazyLock<Family<OutcomeLabel, Counter>> =
    LazyLock::new(|| register("coracle_snapshot_saves", "Snapshots by outcome", Family::default()));
static SAVED_AT: LazyLock<Gauge> = LazyLock::new(|| {
    register(
        "coracle_snapshot_saved_timestamp_seconds",
        "Unix time of the newest snapshot of this process",
        Gauge::default(),
    )
});

/// Deletes the snapshot `name`, which is in the server's `directory` or is that of a replaced store.
pub fn delete(data_dir: &Path, directory: &Path, name: &str) -> Result<(), Error> {
    match replaced::find(data_dir, Path::new(name)) {
        Some(_) => directory::delete(&snapshot_directory(data_dir, None), name),
        None => directory::delete(directory, name),
    }
}

/// The server whose snapshots are kept.
pub struct SnapshotSource {
    pub storage: Storage,
    pub pki: Pki,
    pub data_dir: PathBuf,
    /// The directory for snapshots.
    pub directory: PathBuf,
    /// Only if the user has chosen that directory.
    pub disk: Option<SnapshotDisk>,
    /// The name of this machine's node.
    pub node: String,
    /// The settings that all servers of the cluster share, by flag.
    pub settings: BTreeMap<String, String>,
    /// Whether the snapshots go to a bucket too, until [`SnapshotKeeper::set_uploads`].
    pub uploads: bool,
}

/// Saves, lists and deletes the snapshots of this server.
#[derive(Clone)]
pub struct SnapshotKeeper(Arc<KeeperState>);

struct KeeperState {
    source: SnapshotSource,
    /// Only one snapshot is saved at a time.
    saving: tokio::sync::Mutex<()>,
    saved: watch::Sender<()>,
    health: BackupHealth,
    uploads: AtomicBool,
}

impl SnapshotKeeper {
    pub fn new(source: SnapshotSource) -> Self {
        // Makes the metrics appear, as zero, before the first snapshot.
        for outcome in ["saved", "failed", "cancelled"] {
            drop(SAVES.get_or_create(&OutcomeLabel { outcome }));
        }
        LazyLock::force(&SAVED_AT);
        Self(Arc::new(KeeperState {
            uploads: source.uploads.into(),
            source,
            saving: Default::default(),
            saved: Default::default(),
            health: BackupHealth::default(),
        }))
    }

    /// The name of this machine's node.
    pub fn node(&self) -> &str {
        &self.0.source.node
    }

    /// The directory for snapshots.
    pub fn directory(&self) -> &Path {
        &self.0.source.directory
    }

    pub fn storage(&self) -> &Storage {
        &self.0.source.storage
    }

    pub fn set_uploads(&self, uploads: bool) {
        self.0.uploads.store(uploads, Ordering::Relaxed);
    }

    /// The disk that has the only copy of the backups. With a bucket, a missing disk must not stop the uploads.
    pub fn disk(&self) -> Option<&SnapshotDisk> {
        self.0.source.disk.as_ref().filter(|_| !self.0.uploads.load(Ordering::Relaxed))
    }

    /// Runs a method of [`Self::disk`] on a thread, because a network share may hang. `None` without such a disk.
    pub async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&SnapshotDisk) -> Result<T, Error> + Send + 'static,
    ) -> Result<Option<T>, Error> {
        let Some(disk) = self.disk().cloned() else { return Ok(None) };
        spawn_blocking(move || work(&disk).map(Some)).await?
    }

    pub fn health(&self) -> &BackupHealth {
        &self.0.health
    }

    /// Changes with each saved snapshot.
    pub fn saves(&self) -> watch::Receiver<()> {
        self.0.saved.subscribe()
    }

    /// The present keys and the token, as a snapshot would have them.
    pub fn files(&self) -> Result<Files, Error> {
        self.0.source.files()
    }

    /// Checks that the state is worth saving. Returns a warning if it may be wrong, and an error if it is known to be.
    pub fn check_state(&self) -> Result<Option<String>, WrongState> {
        check_integrity(&self.0.source.storage.integrity())
    }

    /// What is wrong, or may be wrong, with the state.
    pub(crate) fn integrity_problem(&self) -> Option<String> {
        self.0.source.storage.integrity().problem()
    }

    /// Saves a snapshot whose name begins with `name`. With a bucket, it is among [`Self::awaiting_upload`] from then on.
    pub async fn save(&self, name: &str, saving: Arc<SaveHandle>) -> Result<ListedSnapshot, Error> {
        self.save_counted(name, saving, self.0.uploads.load(Ordering::Relaxed)).await
    }

    /// Saves a snapshot that the caller uploads and deletes.
    pub async fn save_temporary(&self, name: &str) -> Result<ListedSnapshot, Error> {
        self.save_counted(name, Arc::default(), false).await
    }

    async fn save_counted(
        &self,
        name: &str,
        saving: Arc<SaveHandle>,
        awaits_upload: bool,
    ) -> Result<ListedSnapshot, Error> {
        let saved = self.save_now(name, saving.clone(), awaits_upload).await;
        let outcome = match &saved {
            Ok(_) => "saved",
            Err(_) if saving.is_cancelled() => "cancelled",
            Err(_) => "failed",
        };
        SAVES.get_or_create(&OutcomeLabel { outcome }).inc();
        match &saved {
            Ok(ListedSnapshot { name, size, header, .. }) => {
                self.0.saved.send_replace(());
                SAVED_AT.set(i64::try_from(header.created).unwrap_or(i64::MAX));
                tracing::info!(name, bytes = size, revision = header.revision, "saved a snapshot");
            }
            Err(_) if saving.is_cancelled() => tracing::info!("snapshot cancelled: the client disconnected"),
            Err(error) => tracing::error!(%error, "cannot save a snapshot"),
        }
        saved
    }

    async fn save_now(
        &self,
        name: &str,
        saving: Arc<SaveHandle>,
        awaits_upload: bool,
    ) -> Result<ListedSnapshot, Error> {
        let _only = self.0.saving.lock().await;
        if let Err(error) = self.0.source.storage.read_barrier().await {
            // An old snapshot is better than none.
            tracing::warn!(%error, "no quorum of servers answers; saving this server's state, which may be old");
            saving.note_lack_of_quorum();
        }
        self.on_disk(SnapshotDisk::prepare).await?;
        let name = name.to_owned();
        self.blocking(move |source| {
            let saved = directory::save(&source.directory, &name, &source.contents()?, &saving)?;
            if awaits_upload {
                outbox::add(&source.directory, &saved.name)?;
            }
            Ok(saved)
        })
        .await
    }

    /// The snapshots that are not in the bucket yet, oldest first.
    pub async fn awaiting_upload(&self) -> Result<Vec<ListedSnapshot>, Error> {
        let _only = self.0.saving.lock().await;
        self.blocking(|source| outbox::list(&source.directory)).await
    }

    /// Takes a snapshot off [`Self::awaiting_upload`].
    pub async fn end_upload(&self, name: &str) -> Result<(), Error> {
        let name = name.to_owned();
        self.blocking(move |source| outbox::remove(&source.directory, &name)).await
    }

    /// Lists the snapshots, oldest first.
    pub async fn list(&self) -> Result<Vec<ListedSnapshot>, Error> {
        self.blocking(|source| directory::list(&source.directory)).await
    }

    /// Lists the snapshots of the stores that were replaced on this machine.
    pub async fn list_replaced(&self) -> Result<Vec<ListedSnapshot>, Error> {
        self.blocking(|source| replaced::list(&source.data_dir)).await
    }

    /// Deletes the snapshot `name`.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let name = name.to_owned();
        self.blocking(move |source| delete(&source.data_dir, &source.directory, &name)).await
    }

    /// Deletes the oldest snapshots whose name begins with `name` until `keep` are left. Returns the deleted ones.
    pub async fn prune(&self, name: &str, keep: usize) -> Result<Vec<String>, Error> {
        let name = name.to_owned();
        let deleted =
            self.blocking(move |source| directory::prune(&source.directory, &name, &source.node, keep)).await?;
        if !deleted.is_empty() {
            tracing::info!(snapshots = deleted.join(","), "deleted old snapshots");
        }
        Ok(deleted)
    }

    /// Counts a snapshot that was not even attempted.
    pub(crate) fn count_failure() {
        SAVES.get_or_create(&OutcomeLabel { outcome: "failed" }).inc();
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&SnapshotSource) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let inner = self.0.clone();
        spawn_blocking(move || work(&inner.source)).await?
    }
}

impl SnapshotSource {
    fn files(&self) -> Result<Files, Error> {
        let mut files = self.pki.shared_files();
        let path = self.data_dir.join("server").join(restore::TOKEN);
        let token = std::fs::read_to_string(&path).map_err(Error::io(&path))?;
        files.push((restore::TOKEN.to_owned(), token));
        Ok(files)
    }

    /// The whole cluster at this moment. The state is shared with the running store, not copied.
    fn contents(&self) -> Result<SnapshotContents, Error> {
        // The time comes last, so that the state has no later change.
        let state = self.storage.state();
        let files = self.files()?;
        let StoreTimeline { earlier, start, .. } = StoreTimeline::of(&self.storage);
        let header = SnapshotHeader {
            version: component_base::version::KUBERNETES.to_owned(),
            node: self.node.clone(),
            created: SystemClock.wall().as_secs(),
            cluster: self.storage.cluster_id(),
            earlier,
            start,
            settings: self.settings.clone(),
            ..SnapshotHeader::default()
        };
        Ok(SnapshotContents { header, files, state })
    }
}

fn check_integrity(known: &IntegrityReport) -> Result<Option<String>, WrongState> {
    let Some(problem) = known.problem() else { return Ok(None) };
    if known.damaged.is_none() && known.unclear {
        return Ok(Some(problem));
    }
    Err(if known.damaged.is_some() { WrongState::Damaged(problem) } else { WrongState::Diverged(problem) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_known_to_be_wrong_is_not_saved() {
        let wrong =
            IntegrityReport { revision: 7, own: true, differing: vec!["a".to_owned()], ..IntegrityReport::default() };
        let unclear = IntegrityReport { unclear: true, ..wrong.clone() };
        let damaged = IntegrityReport { damaged: Some("the record x".to_owned()), ..unclear.clone() };
        let another = IntegrityReport { own: false, ..wrong.clone() };
        for (known, refused, problem, remedy) in [
            (IntegrityReport::default(), false, false, false),
            (another, false, false, false),
            (unclear, false, true, false),
            (wrong, true, true, true),
            (damaged, true, true, false),
        ] {
            let checked = check_integrity(&known);
            assert_eq!(checked.is_err(), refused, "{known:?}");
            let text = checked.unwrap_or_else(|error| Some(error.to_string())).unwrap_or_default();
            assert_eq!((!text.is_empty(), text.contains("Save one on another server")), (problem, remedy), "{text}");
        }
    }
}
