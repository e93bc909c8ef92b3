//! `/metrics/cadvisor`: container metrics by image and cgroup, which common dashboards use. Values that the runtime
//! does not report are read from the kernel.

use std::collections::{HashMap, HashSet};
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kubelet_base::pod::PodExt as _;

use super::disk_io;
use super::stats::{ContainerSample, family, labels, seconds};
use crate::kubelet::Kubelet;

const GROUPS: &str = "/sys/fs/cgroup";

/// A container with its metrics.
struct MeasuredContainer<'a> {
    sample: &'a ContainerSample,
    group: String,
    image: String,
    kernel: CgroupCounters,
}

/// The kernel's counters of a cgroup; `None` if not available.
#[derive(Debug, Default, PartialEq)]
struct CgroupCounters {
    cache: Option<u64>,
    swap: Option<u64>,
    periods: Option<u64>,
    throttled: Option<u64>,
    /// One of the container's processes.
    pid: Option<u32>,
}

/// Name, type, help, and the function that reads the value.
type Family = (&'static str, &'static str, &'static str, fn(&MeasuredContainer<'_>) -> Option<String>);

const FAMILIES: [Family; 9] = [
    ("container_cpu_usage_seconds_total", "counter", "Cumulative cpu time consumed in seconds.", |s| {
        Some(seconds(s.sample.cpu_total))
    }),
    ("container_cpu_cfs_periods_total", "counter", "Number of elapsed enforcement period intervals.", |s| {
        s.kernel.periods.map(|v| v.to_string())
    }),
    ("container_cpu_cfs_throttled_periods_total", "counter", "Number of throttled period intervals.", |s| {
        s.kernel.throttled.map(|v| v.to_string())
    }),
    ("container_memory_working_set_bytes", "gauge", "Current working set in bytes.", |s| {
        Some(s.sample.working_set.to_string())
    }),
    ("container_memory_usage_bytes", "gauge", "Current memory usage in bytes.", |s| Some(s.sample.usage.to_string())),
    ("container_memory_rss", "gauge", "Size of RSS in bytes.", |s| Some(s.sample.rss.to_string())),
    ("container_memory_cache", "gauge", "Number of bytes of page cache memory.", |s| {
        s.kernel.cache.map(|v| v.to_string())
    }),
    ("container_memory_swap", "gauge", "Container swap usage in bytes.", |s| s.kernel.swap.map(|v| v.to_string())),
    (
        "container_fs_usage_bytes",
        "gauge",
        "Number of bytes that are consumed by the container on this filesystem.",
        |s| Some(s.sample.rootfs.to_string()),
    ),
];

/// (name, help, column of `/proc/<pid>/net/dev`)
const NETWORK: [(&str, &str, usize); 6] = [
    ("container_network_receive_bytes_total", "Cumulative count of bytes received", 0),
    ("container_network_receive_packets_total", "Cumulative count of packets received", 1),
    ("container_network_receive_packets_dropped_total", "Cumulative count of packets dropped while receiving", 3),
    ("container_network_transmit_bytes_total", "Cumulative count of bytes transmitted", 8),
    ("container_network_transmit_packets_total", "Cumulative count of packets transmitted", 9),
    ("container_network_transmit_packets_dropped_total", "Cumulative count of packets dropped while transmitting", 11),
];

pub fn render<'a>(kubelet: &Arc<Kubelet>, samples: &'a [ContainerSample]) -> String {
    let pods: HashMap<String, Arc<Pod>> = kubelet.pods().into_iter().map(|p| (p.uid().to_owned(), p)).collect();
    let show = |sample: &'a ContainerSample| {
        let pod = pods.get(&sample.uid);
        let image = pod.and_then(|p| p.find_container(&sample.container)).and_then(|c| c.image).unwrap_or_default();
        let group = pod.map(|p| group(&kubelet.cgroups.pod_parent(p), &sample.id)).unwrap_or_default();
        let kernel = CgroupCounters::read(Path::new(GROUPS), &group);
        MeasuredContainer { sample, group, image: apimachinery::image::normalize(&image).unwrap_or(image), kernel }
    };
    let shown: Vec<MeasuredContainer<'_>> = samples.iter().map(show).collect();
    let mut out = String::new();
    for (name, kind, help, read) in FAMILIES {
        family(&mut out, name, kind, help);
        for s in &shown {
            let Some(value) = read(s) else { continue };
            let mut all = vec![
                ("container", s.sample.container.as_str()),
                ("id", &s.group),
                ("image", &s.image),
                ("name", &s.sample.id),
                ("namespace", &s.sample.namespace),
                ("pod", &s.sample.pod),
            ];
            if name == "container_cpu_usage_seconds_total" {
                all.insert(1, ("cpu", "total"));
            }
            let _ = writeln!(out, "{name}{} {value} {}", labels(&all), s.sample.at / 1_000_000);
        }
    }
    disks(&mut out, &shown);
    let own_network = |s: &&MeasuredContainer<'_>| pods.get(&s.sample.uid).is_some_and(|pod| !pod.host_network());
    network(&mut out, shown.iter().filter(own_network));
    out
}

fn disks(out: &mut String, shown: &[MeasuredContainer<'_>]) {
    let all: Vec<_> = shown.iter().map(|s| (s, disk_io::read(Path::new(GROUPS), &s.group))).collect();
    for (column, (name, help)) in disk_io::FAMILIES.into_iter().enumerate() {
        family(out, name, "counter", help);
        for (MeasuredContainer { sample, group, image, .. }, devices) in &all {
            for (device, counts) in devices {
                let all = [
                    ("container", sample.container.as_str()),
                    ("device", device),
                    ("id", group),
                    ("image", image),
                    ("name", &sample.id),
                    ("namespace", &sample.namespace),
                    ("pod", &sample.pod),
                ];
                let _ = writeln!(out, "{name}{} {} {}", labels(&all), counts[column], sample.at / 1_000_000);
            }
        }
    }
}

/// Network interfaces belong to the whole pod, so any of its processes will do.
fn network<'a>(out: &mut String, shown: impl Iterator<Item = &'a MeasuredContainer<'a>>) {
    let mut seen = HashSet::new();
    let one_a_pod = shown.filter(|s| s.kernel.pid.is_some() && seen.insert(&s.sample.uid));
    let read = |s: &'a MeasuredContainer<'a>| {
        let text = std::fs::read_to_string(format!("/proc/{}/net/dev", s.kernel.pid?)).ok()?;
        Some((s.sample, interfaces(&text)))
    };
    let pods: Vec<_> = one_a_pod.filter_map(read).collect();
    for (name, help, column) in NETWORK {
        family(out, name, "counter", help);
        for (sample, interfaces) in &pods {
            for (interface, counts) in interfaces {
                let all = [("interface", interface.as_str()), ("namespace", &sample.namespace), ("pod", &sample.pod)];
                let value = counts.get(column).copied().unwrap_or(0);
                let _ = writeln!(out, "{name}{} {value} {}", labels(&all), sample.at / 1_000_000);
            }
        }
    }
}

/// The lines of `/proc/<pid>/net/dev`, without the loopback interface.
fn interfaces(text: &str) -> Vec<(String, Vec<u64>)> {
    let parse = |line: &str| {
        let (name, counts) = line.split_once(':')?;
        let counts = counts.split_whitespace().map(|v| v.parse().unwrap_or(0)).collect();
        Some((name.trim().to_owned(), counts)).filter(|(name, _)| name != "lo")
    };
    text.lines().filter_map(parse).collect()
}

impl CgroupCounters {
    /// Reads the group below `root`. Version 2 has one directory for all controllers, version 1 one for each.
    fn read(root: &Path, group: &str) -> Self {
        if group.is_empty() {
            return Self::default();
        }
        let below = group.trim_start_matches('/');
        let text = |controller: &str, file: &str| {
            let read = |directory: &Path| std::fs::read_to_string(directory.join(below).join(file));
            read(root).or_else(|_| read(&root.join(controller))).unwrap_or_default()
        };
        let memory = text("memory", "memory.stat");
        let cpu = text("cpu", "cpu.stat");
        Self {
            // The field names of version 2, then those of version 1.
            cache: field(&memory, "file").or_else(|| field(&memory, "cache")),
            swap: text("memory", "memory.swap.current").trim().parse().ok().or_else(|| field(&memory, "swap")),
            periods: field(&cpu, "nr_periods"),
            throttled: field(&cpu, "nr_throttled"),
            pid: text("cpu", "cgroup.procs").lines().next().and_then(|pid| pid.parse().ok()),
        }
    }
}

/// The value of a line `<name> <value>`.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
}

/// The path of a container's cgroup. The parent, as passed to the runtime, is either a path or the name of a slice,
/// which encodes the path.
fn group(parent: &str, id: &str) -> String {
    let Some(slice) = parent.strip_suffix(".slice") else {
        return format!("{parent}/{id}");
    };
    let ends = slice.match_indices('-').map(|(at, _)| at).chain([slice.len()]);
    let above: String = ends.map(|end| format!("/{}.slice", &slice[..end])).collect();
    format!("{above}/cri-containerd-{id}.scope")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::server::stats::StatsProvider;
    use crate::worker::tests::Bench;

    #[tokio::test]
    async fn dashboards_find_containers_by_image_group_and_name() {
        let bench = Bench::new();
        bench.run("u1", json!({"containers": [{"name": "a", "image": "busybox:1"}]}));
        bench.until("running", |b| b.phase("u1") == "Running").await;
        let samples = StatsProvider::default().samples(&bench.kubelet).await;
        let metrics = render(&bench.kubelet, &samples);
        let own = group(&bench.kubelet.cgroups.pod_parent(&bench.kubelet.pods()[0]), "sandbox-0-a-0");
        let labels = format!("id=\"{own}\",image=\"busybox:1\",name=\"sandbox-0-a-0\",namespace=\"n\",pod=\"u1\"}}");
        for series in [
            "container_cpu_usage_seconds_total{container=\"a\",cpu=\"total\",",
            "container_memory_rss{container=\"a\",",
        ] {
            assert!(metrics.contains(&format!("{series}{labels}")), "{series}{labels} in {metrics}");
        }
    }

    #[test]
    fn control_groups_are_named_as_cadvisor_names_them() {
        let cases = [
            ("/kubepods/burstable/podu", "/kubepods/burstable/podu/c"),
            (
                "kubepods-burstable-podu_1.slice",
                "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-podu_1.slice/cri-containerd-c.scope",
            ),
        ];
        for (parent, path) in cases {
            assert_eq!(group(parent, "c"), path);
        }
    }

    #[test]
    fn both_versions_of_control_groups_are_read() {
        let root = tempfile::tempdir().expect("a directory");
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().expect("a directory")).expect("a directory");
            std::fs::write(path, text).expect("written");
        };
        write("memory/old/c/memory.stat", "cache 1\nrss 9\nswap 2\ntotal_cache 8\n");
        write("cpu/old/c/cpu.stat", "nr_periods 3\nnr_throttled 4\nthrottled_time 9\n");
        write("cpu/old/c/cgroup.procs", "5\n6\n");
        write("new/c/memory.stat", "anon 9\nfile 1\nfile_mapped 9\n");
        write("new/c/memory.swap.current", "2\n");
        write("new/c/cpu.stat", "usage_usec 9\nnr_periods 3\nnr_throttled 4\n");
        write("new/c/cgroup.procs", "5\n6\n");
        let expected =
            || CgroupCounters { cache: Some(1), swap: Some(2), periods: Some(3), throttled: Some(4), pid: Some(5) };
        for group in ["/old/c", "/new/c"] {
            assert_eq!(CgroupCounters::read(root.path(), group), expected(), "{group}");
        }
        assert_eq!(CgroupCounters::read(root.path(), "/gone"), CgroupCounters::default());
    }

    #[test]
    fn interfaces_are_read_without_loopback() {
        let text = "Inter-|   Receive  |  Transmit\n face |bytes packets|bytes\n    lo: 9 9\n  eth0: 1 2 0 3 0 0 0 0 4 5 0 6\n";
        assert_eq!(interfaces(text), [("eth0".to_owned(), vec![1, 2, 0, 3, 0, 0, 0, 0, 4, 5, 0, 6])]);
    }
}
