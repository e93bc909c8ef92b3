//! How much of a scarce resource each pod uses. One figure that cannot be read fails the whole measurement, because it may
//! be that of the culprit.

use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kubelet_base::names;
use kubelet_base::pod::PodExt as _;
use kubelet_base::thresholds::EvictionSignal;

use super::storage;
use crate::cgroups::{CgroupManager, CounterSet};
use crate::kubelet::Kubelet;

/// By the pod's uid. A pod that cannot use any of the resource yet is missing.
pub type PodUsage = HashMap<String, u64>;

#[derive(Debug, thiserror::Error)]
pub enum UsageError {
    #[error("the cgroup {0} does not show its usage")]
    Cgroup(String),
    #[error(transparent)]
    Runtime(#[from] cri::Error),
    #[error(transparent)]
    Files(#[from] tokio::task::JoinError),
}

pub async fn of(kubelet: &Kubelet, pods: &[Arc<Pod>], signal: EvictionSignal) -> Result<PodUsage, UsageError> {
    if signal.is_disk() { on_disk(kubelet, pods, signal).await } else { in_cgroups(&kubelet.cgroups, pods, signal) }
}

/// Memory or processes. The cgroups have them also while the runtime stalls, and count the pods' files in memory too.
fn in_cgroups(cgroups: &CgroupManager, pods: &[Arc<Pod>], signal: EvictionSignal) -> Result<PodUsage, UsageError> {
    let mut usage = PodUsage::new();
    for pod in pods {
        let path = cgroups.pod_path(pod);
        let used = match signal {
            EvictionSignal::PidAvailable => cgroups.counters(&path, CounterSet::All).threads,
            _ => cgroups.counters(&path, CounterSet::Usage).working_set,
        };
        match used {
            Some(used) => drop(usage.insert(pod.uid().to_owned(), used)),
            None if cgroups.exists(&path) => return Err(UsageError::Cgroup(path)),
            None => {}
        }
    }
    Ok(usage)
}

/// The bytes or inodes on the disk that the signal is about.
async fn on_disk(kubelet: &Kubelet, pods: &[Arc<Pod>], signal: EvictionSignal) -> Result<PodUsage, UsageError> {
    let has_one_disk = storage::has_one_disk(kubelet).await?;
    let is_node_disk = matches!(signal, EvictionSignal::NodefsAvailable | EvictionSignal::NodefsInodesFree);
    let layers =
        if is_node_disk && !has_one_disk { Vec::new() } else { kubelet.runtime.list_container_stats().await? };
    let mut usage = PodUsage::new();
    if is_node_disk || has_one_disk {
        usage = storage::files_of_pods(kubelet, pods.to_vec(), signal.counts_bytes()).await?;
    }

    for stats in layers {
        let Some(uid) = stats.attributes.and_then(|mut it| it.labels.remove(names::POD_UID)) else { continue };
        let used =
            stats.writable_layer.and_then(|it| if signal.counts_bytes() { it.used_bytes } else { it.inodes_used });
        *usage.entry(uid).or_default() += used.map_or(0, |used| used.value);
    }
    Ok(usage)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn memory_and_processes_come_from_the_cgroups_or_not_at_all() {
        let root = tempfile::tempdir().unwrap();
        let cgroups = CgroupManager::below(root.path());
        let pods = ["started", "waiting"].map(|uid| Arc::new(from_value(json!({"metadata": {"uid": uid}})).unwrap()));
        for (signal, controller, files, wanted) in [
            (
                EvictionSignal::MemoryAvailable,
                "memory",
                &[("memory.usage_in_bytes", "900"), ("memory.stat", "total_inactive_file 200")][..],
                700,
            ),
            (EvictionSignal::PidAvailable, "pids", &[("pids.current", "3")], 3),
        ] {
            let group = root.path().join(controller).join("kubepods/besteffort/podstarted");
            fs::create_dir_all(&group).unwrap();
            assert!(matches!(in_cgroups(&cgroups, &pods, signal), Err(UsageError::Cgroup(_))), "{controller}");
            files.iter().for_each(|(file, text)| fs::write(group.join(file), text).unwrap());
            assert_eq!(in_cgroups(&cgroups, &pods, signal).unwrap(), [("started".to_owned(), wanted)].into());
        }
    }
}
