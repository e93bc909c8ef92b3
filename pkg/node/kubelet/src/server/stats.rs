//! `/stats/summary`, and the usage of the node and of volumes.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Instant;

use jiff::Timestamp;
use kubelet_base::pod::PodExt as _;
use kubelet_volumes::volumes::{ClaimedVolume, VolumeUsage};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::samples::{ContainerSample, ContainerSampler, rate};
use crate::cgroups::CounterSet;
use crate::kubelet::Kubelet;

/// Remembers CPU counters, to compute the current usage.
pub struct StatsProvider {
    pub(super) containers: ContainerSampler,
    /// The time and the CPU counter of the whole node.
    node_before: Mutex<(Instant, u64)>,
}

impl Default for StatsProvider {
    fn default() -> Self {
        Self { containers: ContainerSampler::default(), node_before: Mutex::new((Instant::now(), node().cpu_total)) }
    }
}

pub(super) struct NodeSample {
    pub cpu_total: u64,
    pub memory_total: u64,
    pub memory_available: u64,
    pub memory_anonymous: u64,
    pub swap_used: u64,
}

impl StatsProvider {
    /// The Summary API.
    pub async fn summary(&self, kubelet: &Arc<Kubelet>) -> Value {
        let samples = self.containers.samples(kubelet, CounterSet::Usage).await.unwrap_or_default();
        let node = node();
        let now = Timestamp::now();
        let time = apimachinery::time::format(now);
        let volumes = kubelet.volumes.usage().await;
        let mut pods = Vec::new();
        for pod in kubelet.pods() {
            let status = kubelet.statuses.get(pod.uid());
            let mine = Vec::from_iter(samples.iter().filter(|s| s.uid == pod.uid()));
            let sum = |read: fn(&ContainerSample) -> Option<u64>| mine.iter().copied().filter_map(read).sum::<u64>();
            let (cpu, total) = (sum(|s| s.cpu_now), sum(|s| s.counters.cpu_nanos));
            let working_set = sum(|s| s.counters.working_set);
            let (usage, rss) = (sum(|s| s.counters.memory), sum(|s| s.counters.rss));
            let containers: Vec<Value> = mine.iter().map(|s| container_summary(s, &time)).collect();
            let own = volumes.iter().filter(|(claimed, _)| claimed.uid == pod.uid());
            let volumes: Vec<Value> = own.map(|(claimed, found)| volume_summary(claimed, found, &time)).collect();
            pods.push(json!({
                "podRef": {"name": pod.name(), "namespace": pod.namespace(), "uid": pod.uid()},
                "startTime": status.and_then(|s| s.start_time),
                "containers": containers,
                "cpu": {"time": time, "usageNanoCores": cpu, "usageCoreNanoSeconds": total},
                "memory": {"time": time, "workingSetBytes": working_set, "usageBytes": usage, "rssBytes": rss},
                "volume": volumes,
            }));
        }
        let disk = kubelet_base::machine::file_system(&kubelet.config.root_dir);
        let fs = disk.map(|disk| disk_summary(&disk.into(), &time));
        let (then, earlier) = std::mem::replace(&mut *self.node_before.lock(), (Instant::now(), node.cpu_total));
        let cpu_now = rate(earlier, node.cpu_total, then.elapsed());
        json!({
            "node": {
                "nodeName": kubelet.config.node_name,
                "cpu": {"time": time, "usageNanoCores": cpu_now, "usageCoreNanoSeconds": node.cpu_total},
                "memory": {"time": time, "availableBytes": node.memory_available,
                    "usageBytes": node.memory_total - node.memory_available,
                    "workingSetBytes": node.memory_total - node.memory_available, "rssBytes": node.memory_anonymous},
                "fs": fs,
                "runtime": {"imageFs": fs},
            },
            "pods": pods,
        })
    }
}

fn disk_summary(VolumeUsage { file_system: disk, used }: &VolumeUsage, time: &str) -> Value {
    json!({"time": time, "availableBytes": disk.available, "capacityBytes": disk.capacity, "usedBytes": used.bytes,
        "inodes": disk.inodes, "inodesFree": disk.inodes_free, "inodesUsed": used.inodes})
}

fn volume_summary(claimed: &ClaimedVolume, found: &VolumeUsage, time: &str) -> Value {
    let mut summary = disk_summary(found, time);
    summary["name"] = claimed.volume.clone().into();
    summary["pvcRef"] = json!({"name": claimed.claim, "namespace": claimed.namespace});
    summary
}

/// The end of a metric's name, its help, and its value.
type Family = (&'static str, &'static str, fn(&VolumeUsage) -> u64);

/// The metrics used by alerts about full volumes. A claim used by several pods appears once.
pub async fn volume_metrics(kubelet: &Kubelet) -> String {
    let mut claims: Vec<(ClaimedVolume, VolumeUsage)> = kubelet.volumes.usage().await;
    claims.sort_by(|(a, _), (b, _)| (&a.namespace, &a.claim).cmp(&(&b.namespace, &b.claim)));
    claims.dedup_by(|(a, _), (b, _)| (&a.namespace, &a.claim) == (&b.namespace, &b.claim));
    const FAMILIES: [Family; 6] = [
        ("available_bytes", "Number of available bytes in the volume", |found| found.file_system.available),
        ("capacity_bytes", "Capacity in bytes of the volume", |found| found.file_system.capacity),
        ("used_bytes", "Number of used bytes in the volume", |found| found.used.bytes),
        ("inodes", "Maximum number of inodes in the volume", |found| found.file_system.inodes),
        ("inodes_free", "Number of free inodes in the volume", |found| found.file_system.inodes_free),
        ("inodes_used", "Number of used inodes in the volume", |found| found.used.inodes),
    ];
    let mut out = String::new();
    for (name, help, value) in FAMILIES {
        let name = format!("kubelet_volume_stats_{name}");
        let _ = writeln!(out, "# HELP {name} [ALPHA] {help}\n# TYPE {name} gauge");
        for (claimed, found) in &claims {
            let labels = labels(&[("namespace", &claimed.namespace), ("persistentvolumeclaim", &claimed.claim)]);
            let _ = writeln!(out, "{name}{labels} {}", value(found));
        }
    }
    out
}

fn container_summary(s: &ContainerSample, time: &str) -> Value {
    let c = &s.counters;
    let [working_set, usage, rss, page_faults] =
        [c.working_set, c.memory, c.rss, c.page_faults].map(Option::unwrap_or_default);
    json!({
        "name": s.container,
        "startTime": s.started.map(apimachinery::time::format),
        "cpu": {"time": time, "usageNanoCores": s.cpu_now, "usageCoreNanoSeconds": c.cpu_nanos},
        "memory": {"time": time, "workingSetBytes": working_set, "usageBytes": usage, "rssBytes": rss, "pageFaults": page_faults},
        "rootfs": {"time": time, "usedBytes": s.writable_layer},
    })
}

pub(super) fn node() -> NodeSample {
    let memory = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let field = |name| u64::try_from(kubelet_base::machine::meminfo(&memory, name)).unwrap_or(0);
    let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let line = stat.lines().next().unwrap_or_default();
    let ticks: Vec<u64> = line.split_whitespace().skip(1).filter_map(|v| v.parse().ok()).collect();
    // All times except idle and I/O wait. A tick is 10 ms on all supported systems.
    let busy: u64 = ticks.iter().enumerate().filter(|(at, _)| *at != 3 && *at != 4 && *at < 8).map(|(_, v)| v).sum();
    NodeSample {
        cpu_total: busy * 10_000_000,
        memory_total: field("MemTotal"),
        memory_available: field("MemAvailable"),
        memory_anonymous: field("AnonPages"),
        swap_used: field("SwapTotal").saturating_sub(field("SwapFree")),
    }
}

pub(super) fn family(out: &mut String, name: &str, kind: &str, help: &str) {
    let _ = writeln!(out, "# HELP {name} [STABLE] {help}\n# TYPE {name} {kind}");
}

pub(super) fn labels(pairs: &[(&str, &str)]) -> String {
    let all: Vec<String> = pairs.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
    format!("{{{}}}", all.join(","))
}
