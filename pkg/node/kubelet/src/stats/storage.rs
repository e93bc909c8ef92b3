//! The disk space of images, logs and volumes. Walking through directories is slow, so a size is used for a while, and a client
//! does not wait long for a new one.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use component_base::task;
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::machine::{FileSystem, file_system};
use kubelet_base::names;
use kubelet_base::pod::PodExt as _;
use kubelet_volumes::volumes::{ClaimedVolume, Directories, DirectorySize, VolumeUsage};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::kubelet::Kubelet;
use crate::pod_files;

/// Upstream's kubelet measures as often.
const AGE_MIN: Duration = Duration::from_secs(60);
/// A size is used this many times as long as it took to measure, so a pod with many files is measured less often.
const REST_FACTOR: u32 = 100;
const PATIENCE: Duration = Duration::from_secs(2);

pub struct StorageSample {
    /// Images and writable layers, if the runtime reports their disk.
    pub images: Option<VolumeUsage>,
    pub log_disk: Option<FileSystem>,
    pub claims: Vec<(ClaimedVolume, VolumeUsage)>,
    /// By the uid of the pod. A pod is missing until its first measurement has ended.
    pub files: HashMap<String, Arc<PodFiles>>,
}

pub struct PodFiles {
    /// Those whose content exists only on this node, by name.
    pub volumes: BTreeMap<String, VolumeUsage>,
    /// By container.
    pub logs: BTreeMap<String, DirectorySize>,
    valid_until: Instant,
}

#[derive(Default)]
pub struct StorageMeter {
    files: Arc<Mutex<HashMap<String, Arc<PodFiles>>>>,
    /// Held by the one thread that walks.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl StorageMeter {
    pub async fn sample(&self, kubelet: &Kubelet, pods: Vec<Arc<Pod>>) -> StorageSample {
        let (images, claims, files) =
            tokio::join!(images(kubelet), kubelet.volumes.usage(), self.files(kubelet.directories(), pods));
        StorageSample { images, log_disk: file_system(Path::new(names::POD_LOGS)), claims, files }
    }

    async fn files(&self, directories: &Directories, mut pods: Vec<Arc<Pod>>) -> HashMap<String, Arc<PodFiles>> {
        {
            let mut known = self.files.lock();
            known.retain(|uid, _| pods.iter().any(|pod| pod.uid() == uid));
            pods.retain(|pod| known.get(pod.uid()).is_none_or(|files| files.valid_until <= Instant::now()));
        }

        if !pods.is_empty()
            && let Ok(turn) = self.turn.clone().try_lock_owned()
        {
            let (directories, known) = (directories.clone(), self.files.clone());
            let walk = task::spawn_blocking(move || {
                for pod in pods {
                    let files = Arc::new(PodFiles::measure(&directories, &pod));
                    known.lock().insert(pod.uid().to_owned(), files);
                }
                drop(turn);
            });
            // A longer walk goes on, for the next sample.
            let _ = tokio::time::timeout(PATIENCE, walk).await;
        }
        self.files.lock().clone()
    }
}

impl PodFiles {
    fn measure(directories: &Directories, pod: &Pod) -> Self {
        let begun = Instant::now();
        let with_disk = |(name, directory): (String, std::path::PathBuf)| {
            Some((name, VolumeUsage { file_system: file_system(&directory)?, used: DirectorySize::of(directory) }))
        };
        let volumes = pod_files::volume_directories(directories, pod, |_| true).filter_map(with_disk).collect();
        let logs = pod_files::log_sizes(pod);
        Self { volumes, logs, valid_until: begun + AGE_MIN.max(begun.elapsed() * REST_FACTOR) }
    }
}

async fn images(kubelet: &Kubelet) -> Option<VolumeUsage> {
    let usage = kubelet.images.service().image_fs_info().await.ok()?.into_iter().next()?;
    let file_system = file_system(Path::new(&usage.fs_id.as_ref()?.mountpoint))?;
    Some(VolumeUsage { file_system, used: super::containers::size(&usage) })
}
