//! Evicts pods when the node runs out of memory or disk, before the kernel starts killing processes: one at a time,
//! starting with those that exceed their requests. Follows `k8s.io/kubernetes/pkg/kubelet/eviction`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::EventType::Warning;
use component_base::clock::until_beat;
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::names;
use kubelet_base::pod::PodExt as _;
use kubelet_base::reasons::PodFailure;
use kubelet_base::resources;
use kubelet_base::warn_once;

use crate::kubelet::Kubelet;
use crate::pressure::{EvictionTrigger, PressureVerdict};
use crate::thresholds::{self, EvictionSignal, ResourceShortage, SignalObservation};

mod storage;

const INTERVAL: Duration = Duration::from_secs(10);
/// The longest grace period of an evicted pod.
const GRACE: Duration = Duration::from_secs(10);
/// How long an evicted pod may take to end after its grace period.
const STOP_PATIENCE: Duration = Duration::from_secs(30);
const CRITICAL: i32 = 2_000_000_000;

/// Measures all signals. One that cannot be measured does not count.
pub async fn measure(kubelet: &Arc<Kubelet>) -> PressureVerdict {
    let config = &kubelet.config;
    let image_fs = crate::gc::image_fs(kubelet).await.unwrap_or_default();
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

/// Checks periodically until dropped.
pub async fn run(kubelet: Arc<Kubelet>, images: crate::gc::SharedImageGc) {
    for signal in kubelet.config.eviction.hard.unwatched() {
        tracing::warn!("--eviction-hard replaces all default thresholds, and has none for {signal}; add one");
    }

    let mut storage = storage::DiskUsageMonitor::default();
    loop {
        tokio::time::sleep(until_beat(INTERVAL)).await;
        storage.look(&kubelet);
        let Some(mut due) = measure(&kubelet).await.due else { continue };
        if due.shortage.signal.is_disk() {
            // Removing unused images hurts nobody, so it comes first.
            if let Err(error) = images.lock().await.remove_unused(&kubelet).await {
                warn_once!((), error, "cannot remove unused images");
            }
            let Some(left) = measure(&kubelet).await.due else { continue };
            due = left;
        }
        evict_one(&kubelet, due).await;
    }
}

async fn evict_one(kubelet: &Arc<Kubelet>, EvictionTrigger { shortage, is_soft }: EvictionTrigger) {
    let usage = usage(kubelet, shortage).await;
    let resource = shortage.signal.resource();
    let pods = kubelet.active_pods("");
    // A pod is already terminating: wait to see how much that frees.
    if pods.iter().any(|pod| pod.is_deleting()) {
        return;
    }
    let Some((pod, used)) = choose(&pods, &usage, resource) else {
        if client::should_log(("no pod to evict", resource)) {
            tracing::warn!(?shortage, "node is short of a resource, but there is no pod to evict");
        }
        return;
    };
    let grace =
        Some(kubelet.config.eviction.max_pod_grace).filter(|grace| is_soft && !grace.is_zero()).unwrap_or(GRACE);
    evict(kubelet, &pod, PodFailure::disruption(EVICTED, message(&pod, shortage, used)), grace);
    crate::metrics::count_eviction(shortage.signal.name());
    // The pod keeps its share until it has ended, and the next check would evict another one for that.
    if let Some(ended) = kubelet.ended(pod.uid()) {
        let _ = tokio::time::timeout(grace + STOP_PATIENCE, ended.cancelled()).await;
    }
}

fn evict(kubelet: &Kubelet, pod: &Pod, failure: PodFailure, grace: Duration) {
    kubelet.events.pod(pod, Warning, &failure.reason, &failure.message);
    tracing::warn!(pod = pod.describe(), message = failure.message, "pod evicted");
    kubelet.evict(pod.uid(), failure, grace);
}

const EVICTED: &str = "Evicted";

/// Whether the pod may be evicted. Static and critical pods may not.
fn may_go(pod: &Pod) -> bool {
    !pod.is_static() && pod.pod_spec().priority.unwrap_or(0) < CRITICAL
}

/// The usage of the scarce resource, by pod uid.
async fn usage(kubelet: &Arc<Kubelet>, shortage: ResourceShortage) -> HashMap<String, u64> {
    let mut usage: HashMap<String, u64> = HashMap::new();
    for stats in kubelet.runtime.list_container_stats().await.unwrap_or_default() {
        let uid = stats.attributes.as_ref().and_then(|a| a.labels.get(names::POD_UID).cloned()).unwrap_or_default();
        let layer = stats.writable_layer;
        let used = match shortage.signal {
            EvictionSignal::MemoryAvailable => stats.memory.and_then(|m| m.working_set_bytes),
            EvictionSignal::NodefsAvailable | EvictionSignal::ImagefsAvailable => layer.and_then(|l| l.used_bytes),
            EvictionSignal::NodefsInodesFree | EvictionSignal::ImagefsInodesFree => layer.and_then(|l| l.inodes_used),
            // The runtime does not report processes per container, so the priority decides.
            EvictionSignal::PidAvailable => None,
        };
        *usage.entry(uid).or_default() += used.map_or(0, |b| b.value);
    }
    usage
}

/// Prefers pods that exceed their request, then the lowest priority, then the largest excess.
fn choose(pods: &[Arc<Pod>], usage: &HashMap<String, u64>, resource: &str) -> Option<(Arc<Pod>, u64)> {
    let candidates = pods.iter().filter(|pod| may_go(pod));
    let rank = |pod: &Arc<Pod>| {
        let used = usage.get(pod.uid()).copied().unwrap_or(0);
        let requested = resources::pod_request_milli(pod.pod_spec(), resource) / 1000;
        let over = i64::try_from(used).unwrap_or(i64::MAX) - requested;
        (over > 0, std::cmp::Reverse(pod.pod_spec().priority.unwrap_or(0)), over)
    };
    let chosen = candidates.max_by_key(|pod| rank(pod))?;
    Some((chosen.clone(), usage.get(chosen.uid()).copied().unwrap_or(0)))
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

    #[tokio::test(start_paused = true)]
    async fn a_disk_shortage_removes_unused_images_unless_they_are_new() {
        let bench = crate::worker::tests::Bench::configured(|config| {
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
            pod("system", CRITICAL, "0"),
        ];
        let usage: HashMap<String, u64> =
            [("modest", 900 << 20), ("greedy", 50 << 20), ("important", 800 << 20), ("system", 1 << 40)]
                .map(|(uid, bytes)| (uid.to_owned(), bytes))
                .into();
        let name = |pods: &[Arc<Pod>]| choose(pods, &usage, "memory").map(|(pod, _)| pod.uid().to_owned());
        assert_eq!(name(&pods).as_deref(), Some("greedy"));
        assert_eq!(name(&[pods[0].clone(), pods[2].clone()]).as_deref(), Some("important"));
        assert_eq!(name(&[pods[3].clone()]), None);
    }
}
