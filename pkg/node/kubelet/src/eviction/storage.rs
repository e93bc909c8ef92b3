//! Evicts pods that exceed their own disk limits: the `ephemeral-storage` limits of their containers, and the
//! `sizeLimit` of their emptyDirs. Only pods with such limits are measured.

use std::collections::{BTreeMap, HashMap};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use component_base::task;
use k8s_openapi::api::core::v1::{Pod, Volume};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kubelet_base::names;
use kubelet_base::pod::{PodExt as _, is_sidecar};
use kubelet_base::reasons::PodFailure;
use kubelet_base::resources;
use kubelet_volumes::volumes::{Directories, DirectorySize};
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

use super::usage::PodUsage;
use crate::kubelet::Kubelet;
use crate::logs::log_directory;
use crate::pod_files::{self, is_on_disk};

const RESOURCE: &str = "ephemeral-storage";
/// Measuring many files is slow: after each round, pause for this many times its duration.
const REST: u32 = 20;

/// Measures in the background, one round at a time.
#[derive(Default)]
pub struct DiskUsageMonitor {
    round: Option<AbortOnDropHandle<()>>,
}

impl DiskUsageMonitor {
    /// Starts a round, unless one is running or no pod has limits.
    pub fn look(&mut self, kubelet: &Arc<Kubelet>) {
        if self.round.as_ref().is_some_and(|round| !round.is_finished()) {
            return;
        }
        let limited = |pod: &Arc<Pod>| !pod.is_deleting() && super::may_go(pod) && StorageLimits::of(pod).is_some();
        let pods: Vec<Arc<Pod>> = kubelet.active_pods("").into_iter().filter(limited).collect();
        self.round = (!pods.is_empty()).then(|| AbortOnDropHandle::new(task::spawn(round(kubelet.clone(), pods))));
    }
}

async fn round(kubelet: Arc<Kubelet>, pods: Vec<Arc<Pod>>) {
    let started = Instant::now();
    let mut layers = layers(&kubelet).await;
    // Whatever the runtime does not tell counts for nothing, so it cannot cause an eviction.
    let one_disk = has_one_disk(&kubelet).await.unwrap_or(false);
    for pod in pods {
        let Some(limits) = StorageLimits::of(&pod) else { continue };
        let directories = kubelet.directories().clone();
        let measured = pod.clone();
        let layers = layers.remove(pod.uid()).unwrap_or_default();
        let measure = move || limits.exceeded(&DiskUsage::measure(&directories, &measured, &limits, layers), one_disk);
        if let Ok(Some(message)) = task::spawn_blocking(measure).await {
            kubelet.evict(&pod, PodFailure::new(super::EVICTED, message), super::HARD_GRACE);
        }
    }
    tokio::time::sleep(started.elapsed() * REST).await;
}

/// By pod and container: the size of the newest instance's writable layer, as reported by the runtime.
async fn layers(kubelet: &Arc<Kubelet>) -> HashMap<String, BTreeMap<String, u64>> {
    let mut stats = kubelet.runtime.list_container_stats().await.unwrap_or_default();
    stats.sort_by_key(|s| s.attributes.as_ref().and_then(|a| a.metadata.as_ref()).map_or(0, |m| m.attempt));
    let mut layers: HashMap<String, BTreeMap<String, u64>> = HashMap::new();
    for stats in stats {
        let labels = stats.attributes.map(|a| a.labels).unwrap_or_default();
        let (Some(uid), Some(name)) = (labels.get(names::POD_UID), labels.get(names::CONTAINER_NAME)) else { continue };
        let used = stats.writable_layer.and_then(|l| l.used_bytes).map_or(0, |b| b.value);
        layers.entry(uid.clone()).or_default().insert(name.clone(), used);
    }
    layers
}

/// The bytes or inodes of each pod's logs and emptyDirs, by its uid.
pub async fn files_of_pods(kubelet: &Kubelet, pods: Vec<Arc<Pod>>, counts_bytes: bool) -> Result<PodUsage, JoinError> {
    let directories = kubelet.directories().clone();
    let measure = move |pod: &Arc<Pod>| {
        let volumes = pod_files::volume_directories(&directories, pod, is_on_disk);
        let paths = volumes.map(|(_, directory)| directory).chain([log_directory(pod)]);
        let sizes = paths.map(DirectorySize::of).map(|size| if counts_bytes { size.bytes } else { size.inodes });
        (pod.uid().to_owned(), sizes.sum::<u64>())
    };
    task::spawn_blocking(move || pods.iter().map(measure).collect()).await
}

/// Whether the writable layers are on the same disk as logs and volumes.
pub async fn has_one_disk(kubelet: &Kubelet) -> Result<bool, cri::Error> {
    let directory = crate::gc::image_directory(kubelet).await?;
    let device = |path: &Path| std::fs::metadata(path).map(|m| m.dev()).ok();
    let images = directory.and_then(|directory| device(&directory));
    Ok(images.is_none() || images == device(&kubelet.config.root_dir))
}

/// The limits of a pod, as quantities from its spec, which the messages quote.
#[derive(Clone, Debug, PartialEq)]
struct StorageLimits {
    /// By emptyDir volume.
    volumes: BTreeMap<String, Quantity>,
    containers: BTreeMap<String, Quantity>,
    pod: Option<Quantity>,
}

impl StorageLimits {
    /// `None` for a pod without limits.
    fn of(pod: &Pod) -> Option<Self> {
        let positive = |quantity: &Quantity| resources::whole(quantity) > 0;
        let volumes = pod.pod_spec().volumes.iter().flatten().filter(|v| is_on_disk(v));
        let size = |v: &Volume| v.empty_dir.as_ref()?.size_limit.clone().filter(positive);
        let containers = pod.init_containers().iter().filter(|c| is_sidecar(c)).chain(pod.containers());
        let limits = Self {
            volumes: volumes.filter_map(|v| Some((v.name.clone(), size(v)?))).collect(),
            containers: containers
                .filter_map(|c| Some((c.name.clone(), resources::limits(c).remove(RESOURCE).filter(positive)?)))
                .collect(),
            pod: resources::pod_limit_of_some(pod.pod_spec(), RESOURCE),
        };
        (!limits.volumes.is_empty() || limits.pod.is_some()).then_some(limits)
    }

    /// Upstream's message about the first exceeded limit.
    fn exceeded(&self, used: &DiskUsage, one_disk: bool) -> Option<String> {
        let above = |used: u64, limit: &Quantity| i64::try_from(used).unwrap_or(i64::MAX) > resources::whole(limit);
        let show = resources::canonical;
        let volume =
            self.volumes.iter().find(|(name, limit)| above(used.volumes.get(*name).copied().unwrap_or(0), limit));
        if let Some((name, limit)) = volume {
            return Some(format!("Usage of EmptyDir volume {name:?} exceeds the limit {:?}. ", show(limit)));
        }
        if let Some(limit) = self.pod.as_ref().filter(|limit| above(used.total(), limit)) {
            let limit = show(limit);
            return Some(format!("Pod ephemeral local storage usage exceeds the total limit of containers {limit}. "));
        }
        let of_container = |name: &str| {
            let layer = if one_disk { used.layers.get(name).copied().unwrap_or(0) } else { 0 };
            used.logs.get(name).copied().unwrap_or(0) + layer
        };
        let (name, limit) = self.containers.iter().find(|(name, limit)| above(of_container(name), limit))?;
        Some(format!("Container {name} exceeded its local ephemeral storage limit {:?}. ", show(limit)))
    }
}

/// Disk usage in bytes.
#[derive(Clone, Debug, Default)]
struct DiskUsage {
    volumes: BTreeMap<String, u64>,
    logs: BTreeMap<String, u64>,
    layers: BTreeMap<String, u64>,
}

impl DiskUsage {
    /// Items without a limit of their own are measured only if they count towards the pod's total.
    fn measure(directories: &Directories, pod: &Pod, limits: &StorageLimits, layers: BTreeMap<String, u64>) -> Self {
        let whole = limits.pod.is_some();
        let counts = |v: &Volume| limits.volumes.contains_key(&v.name) || whole && pod_files::is_ephemeral_storage(v);
        let volumes = pod_files::volume_directories(directories, pod, counts);
        let volumes = volumes.map(|(name, directory)| (name, DirectorySize::of(directory).bytes)).collect();
        let logs = if whole { pod_files::log_sizes(pod) } else { BTreeMap::new() };
        let logs = logs.into_iter().map(|(container, size)| (container, size.bytes)).collect();
        Self { volumes, logs, layers }
    }

    fn total(&self) -> u64 {
        [&self.volumes, &self.logs, &self.layers].into_iter().flat_map(BTreeMap::values).sum()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod() -> Pod {
        let limited =
            |name: &str, size: &str| json!({"name": name, "resources": {"limits": {"ephemeral-storage": size}}});
        let spec = json!({"containers": [limited("a", "6Mi"), limited("b", "2Mi"), {"name": "c"}], "volumes": [
            {"name": "small", "emptyDir": {"sizeLimit": "1Mi"}}, {"name": "free", "emptyDir": {}},
            {"name": "memory", "emptyDir": {"medium": "Memory", "sizeLimit": "1"}}]});
        serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "n", "uid": "u"}, "spec": spec}))
            .expect("a pod")
    }

    #[test]
    fn each_limit_has_its_text() {
        let limits = StorageLimits::of(&pod()).expect("limits");
        let usage = |volumes: &[(&str, u64)], logs: &[(&str, u64)], layers: &[(&str, u64)]| {
            let mib = |list: &[(&str, u64)]| list.iter().map(|(name, size)| ((*name).to_owned(), size << 20)).collect();
            DiskUsage { volumes: mib(volumes), logs: mib(logs), layers: mib(layers) }
        };
        let whole = "Pod ephemeral local storage usage exceeds the total limit of containers 8Mi. ";
        let cases = [
            (usage(&[("small", 1), ("free", 2)], &[("a", 1)], &[("a", 1), ("b", 1)]), true, None),
            (
                usage(&[("small", 2)], &[], &[]),
                true,
                Some("Usage of EmptyDir volume \"small\" exceeds the limit \"1Mi\". "),
            ),
            (usage(&[("free", 9)], &[], &[]), true, Some(whole)),
            (usage(&[("free", 3)], &[("a", 2)], &[("c", 4)]), true, Some(whole)),
            (
                usage(&[], &[("b", 1)], &[("b", 2)]),
                true,
                Some("Container b exceeded its local ephemeral storage limit \"2Mi\". "),
            ),
            // Writable layers on a separate disk do not count towards the container's limit.
            (usage(&[], &[("b", 1)], &[("b", 2)]), false, None),
        ];
        for (used, one_disk, expected) in cases {
            assert_eq!(limits.exceeded(&used, one_disk).as_deref(), expected, "{used:?}");
        }
        let free = json!({"spec": {"containers": [{"name": "a"}], "volumes": [{"name": "v", "emptyDir": {}}]}});
        assert_eq!(StorageLimits::of(&serde_json::from_value(free).expect("a pod")), None);
    }

    #[test]
    fn files_count_once_and_links_lead_nowhere() {
        let root = tempfile::tempdir().expect("a directory");
        let directories = Directories::new(root.path());
        let pod = pod();
        let small = root.path().join("pods/u/volumes/kubernetes.io~empty-dir/small");
        std::fs::create_dir_all(small.join("below")).expect("a directory");
        std::fs::write(small.join("below/file"), vec![1; 2 << 20]).expect("written");
        std::fs::hard_link(small.join("below/file"), small.join("again")).expect("linked");
        std::os::unix::fs::symlink("/usr", small.join("usr")).expect("linked");
        let limits = StorageLimits::of(&pod).expect("limits");
        let used = DiskUsage::measure(&directories, &pod, &limits, BTreeMap::new());
        assert!((2 << 20..3 << 20).contains(&used.total()), "{used:?}");
    }

    #[test]
    fn a_sidecar_has_its_own_limit() {
        let mut pod = json!(pod());
        let limit = json!({"limits": {"ephemeral-storage": "1Mi"}});
        pod["spec"]["initContainers"] = json!([{"name": "s", "restartPolicy": "Always", "resources": limit}]);
        let limits = StorageLimits::of(&serde_json::from_value(pod).unwrap()).unwrap();
        let used = DiskUsage { logs: [("s".to_owned(), 2 << 20)].into(), ..DiskUsage::default() };
        assert!(limits.exceeded(&used, true).unwrap().starts_with("Container s exceeded"));
    }
}
