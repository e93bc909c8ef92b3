//! Keeps a power cut from breaking images and pods.
//!
//! The node syncs the layers that containerd has unpacked, and then records them. After a boot it discards all other layers.
//! containerd's own `image_pull_with_sync_fs` would not do: 1.6 lacks it, and it covers neither imports nor the pause image.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use apimachinery::json;
use component_base::durable;
use component_base::task::spawn_blocking;
use cri::containerd::Containerd;
use cri::snapshots::Snapshot;
use cri::{RuntimeService, v1};
use futures::{StreamExt as _, TryFutureExt as _};
use kubelet_base::warn_once;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::ImageManager;
use super::node_images::{CONTAINERD_TIMEOUT, EVENTS_AT_ONCE};
use crate::layers::{LayerStore, plan};
use crate::needed::NeededImages;

const RECORD: &str = "synced-layers.json";
/// The layers of one image share a sync, and a pod that is starting does not compete with it.
const SYNC_DELAY: Duration = Duration::from_secs(2);
/// The runtime's CNI library keeps a file for each pod here, and does not sync it.
const CNI_RESULTS: &str = "/var/lib/cni/results";

/// The layers whose files are known to be on the disk.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct SyncedLayers {
    /// The last boot whose check for damage has ended.
    boot: String,
    /// The time of each layer's creation, by its name.
    layers: BTreeMap<String, i64>,
    /// The layers that a power cut may have damaged, and that could not be discarded. A sync does not mend them.
    #[serde(default)]
    doubted: BTreeMap<String, i64>,
}

impl SyncedLayers {
    fn of<'a>(boot: &str, snapshots: impl IntoIterator<Item = &'a Snapshot>) -> Self {
        let layers = snapshots.into_iter().filter(|it| it.is_committed).map(|it| (it.name.clone(), it.created));
        Self { boot: boot.to_owned(), layers: layers.collect(), doubted: BTreeMap::new() }
    }

    /// The record at the end of a boot's check, which has left these snapshots.
    fn after_check(&self, boot: &str, snapshots: &[Snapshot]) -> Self {
        let (doubted, synced): (Vec<_>, Vec<_>) = snapshots.iter().partition(|it| self.lacks(it));
        Self { doubted: Self::of(boot, doubted).layers, ..Self::of(boot, synced) }
    }

    /// The record after a sync of these snapshots.
    fn after_sync(&self, snapshots: &[Snapshot]) -> Self {
        let (doubted, synced): (Vec<_>, Vec<_>) =
            snapshots.iter().partition(|it| self.doubted.get(&it.name) == Some(&it.created));
        Self { doubted: Self::of(&self.boot, doubted).layers, ..Self::of(&self.boot, synced) }
    }

    /// `None` if no record was ever written. One that cannot be read vouches for no layer.
    fn read(file: &Path) -> Option<Self> {
        match fs::read(file) {
            Ok(bytes) => Some(json::from_slice(&bytes).unwrap_or_default()),
            Err(error) => (error.kind() != io::ErrorKind::NotFound).then(Self::default),
        }
    }

    async fn write(self, file: PathBuf) -> io::Result<()> {
        let text = serde_json::to_vec(&self)?;
        Ok(spawn_blocking(move || durable::write_private(&file, &text)).await.map_err(io::Error::other)??)
    }

    fn lacks(&self, snapshot: &Snapshot) -> bool {
        snapshot.is_committed && self.layers.get(&snapshot.name) != Some(&snapshot.created)
    }
}

#[derive(Debug, thiserror::Error)]
enum RecoveryError {
    #[error(transparent)]
    Runtime(#[from] cri::Error),
    #[error(transparent)]
    Record(#[from] io::Error),
}

impl ImageManager {
    /// Removes what a power cut may have left half written. A failure does not keep the node from starting.
    pub(super) async fn recover_from_power_cut(&self, runtime: &dyn RuntimeService, boot: &str) {
        remove_damaged_cni_results(CNI_RESULTS.as_ref());
        let Some(containerd) = &self.sources.containerd else { return };
        let outcome = timeout(CONTAINERD_TIMEOUT, self.recover_images(containerd, runtime, boot)).await;
        if let Err(error) = outcome.unwrap_or_else(|_| Err(cri::Error::DeadlineExceeded(CONTAINERD_TIMEOUT).into())) {
            tracing::warn!(%error, "cannot check the images for damage by a power cut");
        }
    }

    async fn recover_images(
        &self,
        containerd: &Containerd,
        runtime: &dyn RuntimeService,
        boot: &str,
    ) -> Result<(), RecoveryError> {
        let Some(store) = LayerStore::of(containerd, &*self.service).await? else { return Ok(()) };
        let file = self.root_dir.join(RECORD);
        let record = SyncedLayers::read(&file);
        if record.as_ref().is_some_and(|record| record.boot == boot) {
            return Ok(());
        }

        end_leases_of_earlier_boots(containerd).await?;
        let lost = store.forget_lost_blobs().await?;
        if lost > 0 {
            tracing::info!(lost, "a power cut has lost blobs of images; the next pull or import writes them again");
        }
        // Pods that run already were started in this boot, by a version that keeps no record or after a check that failed.
        let is_in_use = has_running_pods(runtime).await?;
        let record = match record {
            Some(record) => record,
            None if is_in_use => SyncedLayers::of(boot, &store.snapshots().await?),
            None => self.inherited_layers(&store).await?,
        };
        if !is_in_use {
            self.discard_unsynced(&store, &record).await?;
        }
        Ok(record.after_check(boot, &store.snapshots().await?).write(file).await?)
    }

    /// The layers of a version without a record count as synced, and `coracle image rm` replaces a broken one. That command
    /// refuses the sandbox image, without which no pod starts, so its layers are left out.
    async fn inherited_layers(&self, store: &LayerStore<'_>) -> Result<SyncedLayers, cri::Error> {
        let of_sandboxes = NeededImages::irreplaceable(HashSet::new(), self.sources.private.as_ref());
        let mut tops = Vec::new();
        for image in self.service.list_images().await?.iter().filter(|image| of_sandboxes.contains(image)) {
            tops.extend(store.top_layer(image).await?);
        }
        let snapshots = store.snapshots().await?;
        let doubted = plan::with_parents(&snapshots, tops.iter().map(String::as_str));
        Ok(SyncedLayers::of("", snapshots.iter().filter(|it| !doubted.contains(it.name.as_str()))))
    }

    /// No pod runs, so the snapshots of the containers above these layers go too.
    async fn discard_unsynced(&self, store: &LayerStore<'_>, record: &SyncedLayers) -> Result<(), cri::Error> {
        let snapshots = store.snapshots().await?;
        let unsynced: BTreeSet<&str> =
            snapshots.iter().filter(|it| record.lacks(it)).map(|it| it.name.as_str()).collect();
        if unsynced.is_empty() {
            return Ok(());
        }

        let mut kept = BTreeSet::new();
        let incomplete = store.images_without_blobs(&plan::to_discard(&snapshots, &unsynced, &kept)).await?;
        for (image, top) in &incomplete {
            if self.is_from_registry(image).await? {
                self.remove(&image.id).await?;
            } else {
                kept.insert(top.as_str());
            }
        }
        tracing::info!(layers = unsynced.len(), "discarding layers of images that may not have reached the disk");
        store.discard(&plan::to_discard(&snapshots, &unsynced, &kept)).await
    }

    /// Syncs and records the layers, now and whenever containerd has unpacked one. It ends with containerd's events.
    /// After a check that failed, it records nothing, because it cannot tell the new layers from the damaged ones.
    pub(super) async fn sync_new_layers(&self, containerd: &Containerd, boot: &str) -> Result<(), cri::Error> {
        let Some(store) = LayerStore::of(containerd, &*self.service).await? else {
            return std::future::pending().await;
        };
        let file = self.root_dir.join(RECORD);
        let mut events = containerd.layer_events().await?.ready_chunks(EVENTS_AT_ONCE);
        loop {
            sleep(SYNC_DELAY).await;
            let snapshots = store.snapshots().await?;
            if let Some(record) = SyncedLayers::read(&file).filter(|record| record.boot == boot)
                && let present = record.after_sync(&snapshots)
                && present != record
                && let Err(error) = store.sync_layers().and_then(|()| present.write(file.clone())).await
            {
                warn_once!((), error, "cannot sync new layers of images; they are unpacked again after a reboot");
            }
            let Some(batch) = events.next().await else { return Ok(()) };
            batch.into_iter().collect::<Result<(), _>>()?;
        }
    }
}

async fn has_running_pods(runtime: &dyn RuntimeService) -> Result<bool, cri::Error> {
    let sandboxes = runtime.list_pod_sandboxes(None).await?;
    Ok(sandboxes.iter().any(|sandbox| sandbox.state() == v1::PodSandboxState::SandboxReady))
}

/// The calls behind these leases ended with their boot. They hold unsynced parts of downloads and layers for up to a day.
async fn end_leases_of_earlier_boots(containerd: &Containerd) -> Result<(), cri::Error> {
    let mut leases = containerd.temporary_leases().await?;
    let this_boot = seconds_of_this_boot();
    leases.retain(|(_, created)| !this_boot.contains(created));
    if leases.is_empty() {
        return Ok(());
    }

    for (lease, _) in leases {
        containerd.end_lease(lease).await?;
    }
    containerd.collect_garbage().await
}

/// The range of Unix times. It has an end, because a machine without a clock may boot into the past.
fn seconds_of_this_boot() -> RangeInclusive<i64> {
    let now = jiff::Timestamp::now().as_second();
    now - rustix::time::clock_gettime(rustix::time::ClockId::Boottime).tv_sec - 1..=now
}

/// Before containerd 2, such a file fails every attempt to stop the pod's sandbox, so the pod never starts again.
fn remove_damaged_cni_results(directory: &Path) {
    let is_damaged = |bytes: Vec<u8>| json::from_slice::<serde::de::IgnoredAny>(&bytes).is_err();
    for file in fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if fs::read(&file).is_ok_and(is_damaged)
            && let Err(error) = fs::remove_file(&file)
        {
            tracing::warn!(file = %file.display(), %error, "cannot remove a file that a power cut has damaged");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layer_that_was_unpacked_again_is_not_the_synced_one() {
        let layer = Snapshot { name: "base".to_owned(), parent: String::new(), is_committed: true, created: 1 };
        let container = Snapshot { name: "container".to_owned(), is_committed: false, ..layer.clone() };
        let record = SyncedLayers::of("boot", [&layer]);

        assert!(!record.lacks(&layer) && !record.lacks(&container));
        assert!(record.lacks(&Snapshot { created: 2, ..layer.clone() }));
        assert!(record.lacks(&Snapshot { name: "new".to_owned(), ..layer }));
    }

    #[test]
    fn a_layer_that_outlived_the_check_stays_in_doubt_until_it_is_unpacked_again() {
        let old = Snapshot { name: "old".to_owned(), parent: String::new(), is_committed: true, created: 1 };
        let damaged = Snapshot { name: "damaged".to_owned(), ..old.clone() };
        let new = Snapshot { name: "new".to_owned(), ..old.clone() };
        let checked = SyncedLayers::of("first", [&old]).after_check("second", &[old.clone(), damaged.clone()]);

        let synced = checked.after_sync(&[old.clone(), damaged.clone(), new.clone()]);
        assert_eq!([&old, &damaged, &new].map(|it| synced.lacks(it)), [false, true, false]);

        let mended = Snapshot { created: 2, ..damaged };
        assert_eq!(synced.after_sync(std::slice::from_ref(&mended)), SyncedLayers::of("second", [&mended]));
    }

    #[test]
    fn a_damaged_record_vouches_for_no_layer() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(RECORD);
        assert_eq!(SyncedLayers::read(&file), None);

        fs::write(&file, "{\"bo").unwrap();
        assert_eq!(SyncedLayers::read(&file), Some(SyncedLayers::default()));
    }

    #[test]
    fn only_whole_results_of_the_network_stay() {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in [("whole", r#"{"kind":"cniCacheV1"}"#), ("empty", ""), ("cut", "{\"ki"), ("zeros", "\0\0")]
        {
            fs::write(directory.path().join(name), text).unwrap();
        }
        remove_damaged_cni_results(directory.path());

        let left = Vec::from_iter(fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().file_name()));
        assert_eq!(left, ["whole"]);
    }
}
