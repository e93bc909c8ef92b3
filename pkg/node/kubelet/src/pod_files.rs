//! The files of a pod on the node, for evictions and statistics.

use std::collections::BTreeMap;
use std::path::PathBuf;

use k8s_openapi::api::core::v1::{Pod, Volume};
use kubelet_base::pod::PodExt as _;
use kubelet_volumes::volumes::{Directories, DirectorySize};

use crate::logs::log_directory;

/// Whether an emptyDir uses disk space. The kernel enforces the size of those in memory.
pub fn is_on_disk(volume: &Volume) -> bool {
    volume.empty_dir.as_ref().is_some_and(|source| source.medium.as_deref().unwrap_or_default().is_empty())
}

/// Whether a volume counts towards the pod's `ephemeral-storage`.
pub fn is_ephemeral_storage(volume: &Volume) -> bool {
    is_on_disk(volume) || volume.config_map.is_some() || volume.downward_api.is_some()
}

/// The name and the directory of each wanted volume whose content exists only on this node.
pub fn volume_directories(
    directories: &Directories,
    pod: &Pod,
    is_wanted: impl Fn(&Volume) -> bool,
) -> impl Iterator<Item = (String, PathBuf)> {
    let volumes = pod.pod_spec().volumes.iter().flatten().filter(move |volume| is_wanted(volume));
    volumes.filter_map(move |volume| Some((volume.name.clone(), directories.own_volume(pod.uid(), volume)?)))
}

/// The logs of each container, with rotated ones and those of its earlier runs.
pub fn log_sizes(pod: &Pod) -> BTreeMap<String, DirectorySize> {
    let directory = log_directory(pod);
    pod.all_containers().map(|it| (it.name.clone(), DirectorySize::of(directory.join(&it.name)))).collect()
}
