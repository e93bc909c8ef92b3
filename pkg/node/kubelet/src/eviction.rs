//! Evicts pods when the node runs out of memory or disk, before the kernel starts killing processes: one at a time,
//! starting with those that exceed their requests. Follows `k8s.io/kubernetes/pkg/kubelet/eviction`.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use component_base::clock::until_beat;
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::machine::file_system;
use kubelet_base::pod::PodExt as _;
use kubelet_base::reasons::{EVICTED, PodFailure};
use kubelet_base::resources;
use kubelet_base::thresholds::{self, EvictionSignal, ResourceShortage, SignalObservation};
use kubelet_base::warn_once;

use self::usage::PodUsage;
use crate::kubelet::Kubelet;
use crate::pressure::{EvictionTrigger, PressureVerdict};

mod oom;
mod storage;
mod usage;

const INTERVAL: Duration = Duration::from_secs(10);
/// The longest grace period for a hard threshold or a pod's own limit.
const HARD_GRACE: Duration = Duration::from_secs(1);
/// The same for a soft threshold, unless the settings have one.
const SOFT_GRACE: Duration = Duration::from_secs(10);
/// How long an evicted pod may take to end after its grace period.
const STOP_PATIENCE: Duration = Duration::from_secs(30);

/// Measures all signals. One that cannot be measured does not count.
pub async fn measure(kubelet: &Kubelet) -> PressureVerdict {
    judge(kubelet, crate::gc::image_directory(kubelet).await.unwrap_or_default().as_deref())
}

/// The same without a wait for the runtime, which a shortage may stall for minutes.
fn judge(kubelet: &Kubelet, image_directory: Option<&Path>) -> PressureVerdict {
    let config = &kubelet.config;
    let image_fs = image_directory.and_then(file_system);
    let observe = |signal| {
        let of_node = thresholds::observe(signal, &config.root_dir, image_fs.as_ref());
        let of_pods = (signal == EvictionSignal::MemoryAvailable).then(|| memory_of_pods(kubelet)).flatten();
        of_node.into_iter().chain(of_pods).min_by_key(|found| found.available)
    };
    kubelet.pressure.lock().judge(&config.eviction, Instant::now(), observe)
}

/// The memory that all pods have left together, if a reservation limits them.
fn memory_of_pods(kubelet: &Kubelet) -> Option<SignalObservation> {
    let limit =
        kubelet.config.reservations.memory_limit(&kubelet.machine).filter(|limit| *limit < kubelet.machine.memory);
    let capacity = u64::try_from(limit?).ok()?;
    Some(SignalObservation { available: capacity.saturating_sub(kubelet.cgroups.working_set_of_pods()?), capacity })
}

/// Evicts pods, and reports the kills with which the kernel comes first, until dropped.
pub async fn run(kubelet: Arc<Kubelet>, images: crate::gc::SharedImageGc) {
    tokio::join!(check_regularly(kubelet.clone(), images), oom::run(&kubelet));
}

async fn check_regularly(kubelet: Arc<Kubelet>, images: crate::gc::SharedImageGc) {
    for signal in kubelet.config.eviction.hard.unwatched() {
        tracing::warn!("--eviction-hard replaces all default thresholds, and has none for {signal}; add one");
    }

    let mut storage = storage::DiskUsageMonitor::default();
    loop {
        tokio::time::sleep(until_beat(INTERVAL)).await;
        storage.look(&kubelet);
        let Some(due) = measure(&kubelet).await.due else { continue };
        if due.shortage.signal.is_disk() {
            // Removing dead containers and unused images hurts nobody, so it comes first.
            if let Err(error) = crate::gc::remove_dead_containers(&kubelet, 0).await {
                warn_once!((), error, "cannot remove dead containers");
            }
            if let Err(error) = images.lock().await.remove_unused(&kubelet).await {
                warn_once!((), error, "cannot remove unused images");
            }
        }
        evict_one(&kubelet, due.shortage.signal).await;
    }
}

/// Evicts a pod, unless the shortage ends while the pods are measured.
async fn evict_one(kubelet: &Kubelet, signal: EvictionSignal) {
    let _ = tokio::time::timeout(INTERVAL, until_leavers_are_gone(kubelet)).await;
    let image_directory = crate::gc::image_directory(kubelet).await.unwrap_or_default();
    let pods = kubelet.active_pods("");
    let usage = match usage::of(kubelet, &pods, signal).await {
        Ok(usage) => usage,
        Err(error) => return warn_once!((), error, "cannot measure the pods, and so evicts none"),
    };

    // Nothing may wait from here to the eviction.
    let due = judge(kubelet, image_directory.as_deref()).due.filter(|due| due.shortage.signal == signal);
    let Some(EvictionTrigger { shortage, is_soft }) = due else { return };
    let resource = signal.resource();
    let Some((pod, used)) = choose(&pods, &usage, resource) else {
        if client::should_log(("no pod to evict", resource)) {
            tracing::warn!(?shortage, "node is short of a resource, but there is no pod to evict");
        }
        return;
    };
    // A pod that has ended meanwhile is about to give its share back.
    if kubelet.active_pods("").iter().all(|active| active.uid() != pod.uid()) {
        return;
    }
    let grace = match kubelet.config.eviction.max_pod_grace {
        _ if !is_soft => HARD_GRACE,
        Duration::ZERO => SOFT_GRACE,
        grace => grace,
    };
    kubelet.evict(&pod, PodFailure::disruption(EVICTED, message(&pod, shortage, used)), grace);
    crate::metrics::count_eviction(signal.name());
    // The pod keeps its share until its files are gone, and the next check would evict another one for that.
    if let Some(freed) = kubelet.freed(pod.uid()) {
        let _ = tokio::time::timeout(grace + STOP_PATIENCE, freed.cancelled()).await;
    }
}

/// Waits for the pods that have ended or were removed, because their share returns without an eviction.
async fn until_leavers_are_gone(kubelet: &Kubelet) {
    let leavers: Vec<_> =
        kubelet.workers.lock().values().filter(|it| !it.is_active()).map(|it| it.freed.clone()).collect();
    for freed in leavers {
        freed.cancelled().await;
    }
}

/// Whether the pod may be evicted. Static and critical pods may not.
fn may_go(pod: &Pod) -> bool {
    !pod.is_critical()
}

/// Prefers pods that exceed their request, then the lowest priority, then the largest excess.
fn choose(pods: &[Arc<Pod>], usage: &PodUsage, resource: &str) -> Option<(Arc<Pod>, u64)> {
    let candidates = pods.iter().filter(|pod| may_go(pod));
    let measured = candidates.filter_map(|pod| Some((pod.clone(), *usage.get(pod.uid())?)));
    measured.max_by_key(|(pod, used)| {
        let requested = resources::pod_request_milli(pod.pod_spec(), resource) / 1000;
        let over = i64::try_from(*used).unwrap_or(i64::MAX) - requested;
        (over > 0, std::cmp::Reverse(pod.pod_spec().priority.unwrap_or(0)), over)
    })
}

fn message(pod: &Pod, shortage: ResourceShortage, used: u64) -> String {
    let amount =
        |count: u64| if shortage.signal.counts_bytes() { format!("{}Ki", count / 1024) } else { count.to_string() };
    let resource = shortage.signal.resource();
    let requested = resources::pod_request_milli(pod.pod_spec(), resource) / 1000;
    format!(
        "The node was low on resource: {resource}. Threshold quantity: {}, available: {}. \
         The pod was using {}, request is {}.",
        amount(shortage.wanted),
        amount(shortage.available),
        amount(used),
        amount(requested.unsigned_abs())
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::worker::tests::Bench;

    #[tokio::test(start_paused = true)]
    async fn a_disk_shortage_removes_unused_images_unless_they_are_new() {
        let bench = Bench::configured(|config| {
            config.eviction.hard = "nodefs.available<1Ei".parse().expect("a threshold");
        });
        let kubelet = &bench.kubelet;
        let images = crate::gc::SharedImageGc::default();
        let _ = tokio::time::timeout(INTERVAL, crate::gc::run(kubelet.clone(), images.clone())).await;
        bench.fake.add_image("new:1");
        for (time, expected) in [(INTERVAL * 2, vec!["new:1"]), (kubelet.config.image_gc.min_age + INTERVAL, vec![])] {
            let _ = tokio::time::timeout(time, run(kubelet.clone(), images.clone())).await;
            let left = kubelet.images.service().list_images().await.expect("images");
            assert_eq!(left.iter().map(|image| image.id.as_str()).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn who_uses_more_than_asked_goes_first() {
        let pod = |uid: &str, priority: i32, memory: &str| -> Arc<Pod> {
            let pod = json!({"metadata": {"uid": uid}, "spec": {"priority": priority, "containers": [
                {"name": "c", "resources": {"requests": {"memory": memory}}}]}});
            Arc::new(serde_json::from_value(pod).expect("a pod"))
        };
        let pods = [
            pod("modest", 0, "1Gi"),
            pod("greedy", 0, "1Mi"),
            pod("important", 100, "0"),
            pod("system", 2_000_000_000, "0"),
        ];
        let usage: PodUsage =
            [("modest", 900 << 20), ("greedy", 50 << 20), ("important", 800 << 20), ("system", 1 << 40)]
                .map(|(uid, bytes)| (uid.to_owned(), bytes))
                .into();
        let name = |pods: &[Arc<Pod>]| choose(pods, &usage, "memory").map(|(pod, _)| pod.uid().to_owned());
        assert_eq!(name(&pods).as_deref(), Some("greedy"));
        assert_eq!(name(&[pods[0].clone(), pods[2].clone()]).as_deref(), Some("important"));
        assert_eq!(name(&[pods[3].clone(), pod("unmeasured", 0, "0")]), None);
    }

    const ALWAYS_FULL: &str = "nodefs.available<1Ei";

    /// Runs the pods `bystander` and `hoarder`. Returns the large file of the second one.
    async fn with_hoarder(thresholds: &str) -> (Bench, std::path::PathBuf) {
        let bench = Bench::configured(|config| config.eviction.hard = thresholds.parse().expect("thresholds"));
        let container = json!({"name": "a", "image": "busybox:1", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
        for uid in ["bystander", "hoarder"] {
            bench.bind(uid, json!({"containers": [container], "volumes": [{"name": "v", "emptyDir": {}}]}));
            bench.until("running", |b| b.phase(uid) == "Running").await;
        }
        bench.fake.write("sandbox-0-a-0", 4096);
        let file = bench.kubelet.directories().pod("hoarder").join("volumes/kubernetes.io~empty-dir/v/file");
        std::fs::write(&file, vec![1; 1 << 20]).unwrap();
        (bench, file)
    }

    #[tokio::test]
    async fn a_shortage_that_has_ended_costs_no_pod() {
        let (bench, _) = with_hoarder("nodefs.available<1").await;
        evict_one(&bench.kubelet, EvictionSignal::NodefsAvailable).await;
        assert_eq!([bench.phase("bystander"), bench.phase("hoarder")], ["Running", "Running"]);
    }

    #[tokio::test]
    async fn no_pod_goes_while_the_runtime_withholds_their_sizes() {
        let (bench, _) = with_hoarder(ALWAYS_FULL).await;
        bench.fake.fail("list_container_stats", 1);
        evict_one(&bench.kubelet, EvictionSignal::NodefsAvailable).await;
        assert_eq!([bench.phase("bystander"), bench.phase("hoarder")], ["Running", "Running"]);
    }

    #[tokio::test]
    async fn the_pod_with_the_full_empty_dir_goes_and_frees_the_disk() {
        let (bench, file) = with_hoarder(ALWAYS_FULL).await;
        let inodes = usage::of(&bench.kubelet, &bench.kubelet.pods(), EvictionSignal::NodefsInodesFree).await.unwrap();
        assert!(inodes["hoarder"] > inodes["bystander"], "{inodes:?}");

        evict_one(&bench.kubelet, EvictionSignal::NodefsAvailable).await;
        assert_eq!([bench.phase("bystander"), bench.phase("hoarder")], ["Running", "Failed"]);
        assert!(!file.exists());
        for call in ["stop_container sandbox-1-a-0 2", "remove_container sandbox-1-a-0"] {
            assert_eq!(bench.called(call), 1, "{call}");
        }
    }
}
