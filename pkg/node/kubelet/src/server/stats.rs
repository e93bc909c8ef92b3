//! Resource usage of pods: the runtime's samples, and `/stats/summary`.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Instant;

use cri::v1;
use jiff::Timestamp;
use kubelet_base::names;
use kubelet_base::pod::PodExt as _;
use kubelet_volumes::volumes::{ClaimedVolume, VolumeUsage};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::kubelet::Kubelet;
use crate::runtime::observe;

/// Remembers CPU counters, to compute the current usage.
pub struct StatsProvider {
    /// The last sample of each container, by its id.
    before: Mutex<HashMap<String, EarlierSample>>,
    /// The time and the CPU counter of the whole node.
    node_before: Mutex<(Instant, u64)>,
}

#[derive(Clone, Copy)]
struct EarlierSample {
    at: i64,
    cpu_total: u64,
    started: Option<Timestamp>,
}

impl Default for StatsProvider {
    fn default() -> Self {
        Self { before: Mutex::default(), node_before: Mutex::new((Instant::now(), node().cpu_total)) }
    }
}

pub(super) struct ContainerSample {
    pub id: String,
    pub uid: String,
    pub container: String,
    pub at: i64,
    pub cpu_total: u64,
    pub cpu_now: Option<u64>,
    pub working_set: u64,
    pub usage: u64,
    pub rss: u64,
    pub page_faults: u64,
    pub rootfs: u64,
    pub started: Option<Timestamp>,
}

pub(super) struct NodeSample {
    pub cpu_total: u64,
    pub memory_total: u64,
    pub memory_available: u64,
    pub memory_anonymous: u64,
    pub swap_used: u64,
}

fn value(number: &Option<v1::UInt64Value>) -> u64 {
    number.as_ref().map_or(0, |v| v.value)
}

impl StatsProvider {
    pub(super) async fn samples(&self, kubelet: &Arc<Kubelet>) -> Result<Vec<ContainerSample>, cri::Error> {
        let stats = kubelet.runtime.list_container_stats().await?;
        let before = self.before.lock().clone();
        let mut samples: Vec<ContainerSample> = stats
            .into_iter()
            .filter_map(|stats| {
                let attributes = stats.attributes?;
                let label = |key: &str| attributes.labels.get(key).cloned().unwrap_or_default();
                let cpu = stats.cpu.unwrap_or_default();
                let memory = stats.memory.unwrap_or_default();
                if cpu.timestamp == 0 {
                    // The container has exited but is still listed.
                    return None;
                }
                let total = value(&cpu.usage_core_nano_seconds);
                let earlier = before.get(&attributes.id);
                let cpu_now = cpu
                    .usage_nano_cores
                    .map(|v| v.value)
                    .or_else(|| rate(earlier?.cpu_total, total, cpu.timestamp - earlier?.at));
                Some(ContainerSample {
                    id: attributes.id.clone(),
                    uid: label(names::POD_UID),
                    container: label(names::CONTAINER_NAME),
                    at: cpu.timestamp,
                    cpu_total: total,
                    cpu_now,
                    working_set: value(&memory.working_set_bytes),
                    usage: value(&memory.usage_bytes),
                    rss: value(&memory.rss_bytes),
                    page_faults: value(&memory.page_faults),
                    rootfs: stats.writable_layer.as_ref().map_or(0, |l| value(&l.used_bytes)),
                    started: earlier.and_then(|earlier| earlier.started),
                })
            })
            .collect();

        for sample in samples.iter_mut().filter(|sample| sample.started.is_none()) {
            let status = kubelet.runtime.container_status(&sample.id).await;
            sample.started = status.ok().and_then(|status| observe::nanoseconds(status.started_at));
        }
        let remembered = |s: &ContainerSample| {
            (s.id.clone(), EarlierSample { at: s.at, cpu_total: s.cpu_total, started: s.started })
        };
        *self.before.lock() = samples.iter().map(remembered).collect();
        Ok(samples)
    }

    /// The Summary API.
    pub async fn summary(&self, kubelet: &Arc<Kubelet>) -> Value {
        let mut samples = self.samples(kubelet).await.unwrap_or_default();
        let node = node();
        let now = Timestamp::now();
        let time = apimachinery::time::format(now);
        let volumes = kubelet.volumes.usage().await;
        let mut pods = Vec::new();
        for pod in kubelet.pods() {
            let status = kubelet.statuses.get(pod.uid());
            let mine: Vec<&mut ContainerSample> = samples.iter_mut().filter(|s| s.uid == pod.uid()).collect();
            let cpu: u64 = mine.iter().filter_map(|s| s.cpu_now).sum();
            let total: u64 = mine.iter().map(|s| s.cpu_total).sum();
            let working_set: u64 = mine.iter().map(|s| s.working_set).sum();
            let usage: u64 = mine.iter().map(|s| s.usage).sum();
            let rss: u64 = mine.iter().map(|s| s.rss).sum();
            let containers: Vec<Value> = mine.into_iter().map(|s| container_summary(s, &time)).collect();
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
        let cpu_now = rate(earlier, node.cpu_total, i64::try_from(then.elapsed().as_nanos()).unwrap_or(i64::MAX));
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

fn container_summary(s: &mut ContainerSample, time: &str) -> Value {
    json!({
        "name": s.container,
        "startTime": s.started.map(apimachinery::time::format),
        "cpu": {"time": time, "usageNanoCores": s.cpu_now, "usageCoreNanoSeconds": s.cpu_total},
        "memory": {"time": time, "workingSetBytes": s.working_set, "usageBytes": s.usage, "rssBytes": s.rss, "pageFaults": s.page_faults},
        "rootfs": {"time": time, "usedBytes": s.rootfs},
    })
}

/// CPU usage in nanoseconds per second.
fn rate(before: u64, now: u64, nanoseconds: i64) -> Option<u64> {
    let passed = u128::try_from(nanoseconds).ok().filter(|n| *n > 0)?;
    u64::try_from(u128::from(now.saturating_sub(before)) * 1_000_000_000 / passed).ok()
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
