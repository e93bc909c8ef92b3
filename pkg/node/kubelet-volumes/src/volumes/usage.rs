//! The usage of claims' volumes, for the summary and the metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use component_base::task::spawn_blocking;
use futures::future::join_all;
use kubelet_base::events::KubeletEventRecorder;
use kubelet_base::machine::{FileSystem, file_system};
use parking_lot::Mutex;

use super::directory_size::{DirectoryMeter, DirectorySize};
use super::{MountedVolume, Plugins, VolumePlugin, VolumeSpec};

/// Storage that does not respond within this time is left out.
const PATIENCE: Duration = Duration::from_secs(2);

/// A claim's volume in a pod.
#[derive(Clone, Debug)]
pub struct ClaimedVolume {
    pub uid: String,
    /// The pod's name for the volume.
    pub volume: String,
    pub namespace: String,
    pub claim: String,
    pub path: PathBuf,
    plugin: &'static str,
    /// For a directory that shares its file system with others.
    meter: Option<Arc<DirectoryMeter>>,
}

/// The room in a volume's file system, and the volume's own part of it.
#[derive(Clone, Copy, Debug)]
pub struct VolumeUsage {
    pub file_system: FileSystem,
    pub used: DirectorySize,
}

impl From<FileSystem> for VolumeUsage {
    fn from(file_system: FileSystem) -> Self {
        let bytes = file_system.capacity.saturating_sub(file_system.available);
        Self {
            file_system,
            used: DirectorySize { bytes, inodes: file_system.inodes.saturating_sub(file_system.inodes_free) },
        }
    }
}

/// All claims' volumes, by the pod's uid and the volume's name.
#[derive(Debug, Default)]
pub struct ClaimedVolumes {
    all: Mutex<BTreeMap<(String, String), ClaimedVolume>>,
    /// Paths that are being measured. One that hangs is not measured again.
    busy: Arc<Mutex<BTreeSet<PathBuf>>>,
}

impl ClaimedVolumes {
    pub fn note(
        &self,
        uid: &str,
        spec: &VolumeSpec<'_>,
        plugin: &dyn VolumePlugin,
        made: &MountedVolume,
        events: &KubeletEventRecorder,
    ) {
        let Some(persistent) = spec.persistent.as_ref().filter(|_| !spec.is_device()) else { return };
        let claim = &persistent.claim.metadata;
        let key = (uid.to_owned(), spec.volume.name.clone());
        let mut all = self.all.lock();
        let meter =
            all.get(&key).and_then(|known| known.meter.clone()).or_else(|| DirectoryMeter::start(persistent, events));
        let claimed = ClaimedVolume {
            uid: uid.to_owned(),
            volume: spec.volume.name.clone(),
            namespace: claim.namespace.clone().unwrap_or_default(),
            claim: claim.name.clone().unwrap_or_default(),
            path: made.path.clone(),
            plugin: plugin.name(),
            meter,
        };
        all.insert(key, claimed);
    }

    pub fn forget(&self, uid: &str) {
        self.all.lock().retain(|(of, _), _| of != uid);
    }

    /// Asks the kernel, on a thread that may hang.
    pub async fn measure(&self, path: PathBuf) -> Option<FileSystem> {
        if !self.busy.lock().insert(path.clone()) {
            return None;
        }
        let busy = self.busy.clone();
        let thread = spawn_blocking(move || {
            let found = file_system(&path);
            busy.lock().remove(&path);
            found
        });
        tokio::time::timeout(PATIENCE, thread).await.ok()?.ok()?
    }
}

impl Plugins {
    /// The usage of all claims' volumes on the node.
    pub async fn usage(&self) -> Vec<(ClaimedVolume, VolumeUsage)> {
        let all: Vec<ClaimedVolume> = self.known.all.lock().values().cloned().collect();
        let measured = join_all(all.into_iter().map(|claimed| async move {
            let plugin = self.named(claimed.plugin)?;
            let told = tokio::time::timeout(PATIENCE, plugin.usage(&claimed.path)).await.ok()?;
            let found = match told {
                Some(told) => told,
                None => self.known.measure(claimed.path.clone()).await?,
            };
            let usage = match &claimed.meter {
                Some(meter) => VolumeUsage { file_system: found, used: meter.last()? },
                None => found.into(),
            };
            Some((claimed, usage))
        }));
        measured.await.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::spec::BoundClaim;
    use super::super::{Directories, host_path::HostPath};
    use super::*;

    #[tokio::test]
    async fn volumes_of_claims_are_measured_while_a_pod_has_them() {
        let root = tempfile::tempdir().expect("a directory");
        let plugins = Plugins::new(Directories::new(root.path()));
        let volume =
            serde_json::from_value(json!({"name": "data", "persistentVolumeClaim": {"claimName": "c"}})).expect("one");
        let claim = json!({"metadata": {"name": "c", "namespace": "n"}});
        let claim = Arc::new(serde_json::from_value(claim).expect("a claim"));
        let persistent = Some(BoundClaim { claim, volume: Arc::default(), read_only: false });
        let made = MountedVolume { path: root.path().to_owned(), ..MountedVolume::default() };
        plugins.known.note(
            "u",
            &VolumeSpec { volume: &volume, persistent },
            &HostPath,
            &made,
            &KubeletEventRecorder::default(),
        );
        plugins.known.note(
            "u",
            &VolumeSpec { volume: &volume, persistent: None },
            &HostPath,
            &made,
            &KubeletEventRecorder::default(),
        );
        let usage = plugins.usage().await;
        let (claimed, found) = usage.first().expect("one volume");
        assert_eq!((usage.len(), claimed.volume.as_str(), claimed.claim.as_str()), (1, "data", "c"));
        assert!(found.file_system.capacity > 0 && found.file_system.capacity >= found.used.bytes);
        plugins.known.busy.lock().insert(root.path().to_owned());
        assert!(plugins.usage().await.is_empty(), "one that hangs is asked again");
        plugins.known.forget("u");
        assert!(plugins.known.all.lock().is_empty());
    }
}
