//! `/metrics/cadvisor`: the metrics of the machine and its cgroups, with the names and labels that dashboards expect.

mod families;
mod groups;
pub mod resource;

use std::fmt::{Display, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use kubelet_base::machine::MachineInfo;

use self::families::announce;
use self::groups::{GroupKind, MeasuredGroup};
use super::disk_io;
use super::stats::{StatsProvider, labels};
use crate::cgroups::CounterSet;
use crate::kubelet::Kubelet;

pub async fn render(kubelet: &Arc<Kubelet>, stats: &StatsProvider) -> String {
    let (groups, has_failed) = groups::measure(kubelet, stats, CounterSet::All).await;
    let mut out = String::new();
    for (name, help, read) in families::OF_GROUPS {
        let more: &[_] = if *name == families::CPU.0 { &[("cpu", "total")] } else { &[] };
        let mut family = FamilyWriter::new(&mut out, &format!("container_{name}"), help);
        for group in &groups {
            family.write(group, more, read(group));
        }
    }

    page_faults(&mut out, &groups);
    disk_space(&mut out, &groups, &kubelet.config.root_dir);
    disk_traffic(&mut out, &groups);
    network(&mut out, &groups);
    machine(&mut out, &kubelet.machine);
    announce(&mut out, "container_scrape_error", families::SCRAPE_ERROR);
    out + &format!("container_scrape_error {}\n", u8::from(has_failed))
}

struct FamilyWriter<'a> {
    out: &'a mut String,
    name: String,
}

impl<'a> FamilyWriter<'a> {
    fn new(out: &'a mut String, name: &str, help: &str) -> Self {
        announce(out, name, help);
        Self { out, name: name.to_owned() }
    }

    /// Writes a series with the labels of the group and `more`, if there is a value.
    fn write(&mut self, group: &MeasuredGroup, more: &[(&str, &str)], value: Option<impl Display>) {
        let Some(value) = value else { return };
        let more = Vec::from_iter(more.iter().map(|(name, value)| (*name, format!("{value:?}"))));
        let mut pairs = Vec::from_iter(group.labels().iter().chain(&more));
        pairs.sort_by_key(|(name, _)| *name);

        self.out.push_str(&self.name);
        for (number, (name, value)) in pairs.into_iter().enumerate() {
            self.out.extend([if number == 0 { "{" } else { "," }, *name, "=", value.as_str()]);
        }
        let _ = writeln!(self.out, "}} {value} {}", group.at.as_millisecond());
    }
}

fn page_faults(out: &mut String, groups: &[MeasuredGroup]) {
    let mut family = FamilyWriter::new(out, "container_memory_failures_total", "Page faults");
    for group in groups {
        for (kind, count) in [("pgfault", group.counters.page_faults), ("pgmajfault", group.counters.major_page_faults)]
        {
            family.write(group, &[("failure_type", kind), ("scope", "container")], count);
        }
    }
}

/// The machine has the disk of the kubelet's directory, and a container its writable layer.
fn disk_space(out: &mut String, groups: &[MeasuredGroup], root_dir: &Path) {
    let mut usage = FamilyWriter::new(out, "container_fs_usage_bytes", "Used disk space");
    for group in groups {
        usage.write(group, &[], group.writable_layer);
    }

    let Some(machine) = groups.iter().find(|group| group.kind == GroupKind::Machine) else { return };
    let (Ok(directory), Ok(disk)) = (root_dir.metadata(), rustix::fs::statvfs(root_dir)) else { return };
    let number = format!("{}:{}", rustix::fs::major(directory.dev()), rustix::fs::minor(directory.dev()));
    let device = disk_io::device_path(&number).unwrap_or(number);
    let more = [("device", device.as_str())];
    usage.write(machine, &more, Some(disk.f_blocks.saturating_sub(disk.f_bfree) * disk.f_frsize));
    FamilyWriter::new(out, "container_fs_limit_bytes", "Size of the disk").write(
        machine,
        &more,
        Some(disk.f_blocks * disk.f_frsize),
    );
}

fn disk_traffic(out: &mut String, groups: &[MeasuredGroup]) {
    let measured = groups.iter().filter(|group| group.has_usage());
    let all: Vec<_> =
        measured.map(|group| (group, disk_io::read(Path::new(crate::cgroups::ROOT), &group.path))).collect();
    for (column, (name, help)) in disk_io::FAMILIES.into_iter().enumerate() {
        let mut family = FamilyWriter::new(out, name, help);
        for (group, devices) in &all {
            for (device, counts) in devices {
                family.write(group, &[("device", device)], counts.get(column));
            }
        }
    }
}

fn network(out: &mut String, groups: &[MeasuredGroup]) {
    let read =
        |group: &MeasuredGroup| std::fs::read_to_string(format!("/proc/{}/net/dev", group.network.as_ref()?)).ok();
    let all: Vec<_> = groups.iter().filter_map(|group| Some((group, interfaces(&read(group)?)))).collect();
    for (name, help, column) in families::OF_INTERFACES {
        let mut family = FamilyWriter::new(out, name, help);
        for (group, interfaces) in &all {
            for (interface, counts) in interfaces {
                family.write(group, &[("interface", interface)], counts.get(column));
            }
        }
    }
}

/// The lines of `/proc/<pid>/net/dev`, without the loopback interface and the machine's ends of pods.
fn interfaces(text: &str) -> Vec<(String, Vec<u64>)> {
    let lines = text.lines().filter_map(|line| line.trim_start().split_once(':'));
    let shown = lines.filter(|(name, _)| *name != "lo" && !name.starts_with("veth"));
    shown.map(|(name, counts)| (name.to_owned(), counts.split_whitespace().flat_map(str::parse).collect())).collect()
}

fn machine(out: &mut String, machine: &MachineInfo) {
    let labels = labels(&[
        ("boot_id", &machine.boot_id),
        ("machine_id", &machine.machine_id),
        ("system_uuid", &machine.system_uuid),
    ]);
    for (name, help, value) in [
        ("machine_cpu_cores", "Logical CPUs", machine.cpus),
        ("machine_memory_bytes", "Memory", machine.memory),
        ("machine_swap_bytes", "Swap space", machine.swap),
    ] {
        announce(out, name, help);
        let _ = writeln!(out, "{name}{labels} {value}");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::worker::tests::Bench;

    #[tokio::test]
    async fn dashboards_and_metrics_server_find_their_series() {
        let bench = Bench::new();
        let killed =
            json!({"reason": "OOMKilled", "containerID": "containerd://old", "finishedAt": jiff::Timestamp::now()});
        bench.bind_object(json!({"metadata": {"name": "p", "namespace": "n", "uid": "seen"},
            "spec": {"containers": [{"name": "a", "image": "busybox:1"}]},
            "status": {"containerStatuses": [{"name": "a", "lastState": {"terminated": killed}}]}}));
        bench.until("running", |b| b.called("start_container") == 1).await;
        let stats = StatsProvider::default();
        let metrics = render(&bench.kubelet, &stats).await + &resource::render(&bench.kubelet, &stats).await;

        let of = |id| {
            format!(r#"id="/kubepods/besteffort/podseen/{id}",image="busybox:1",name="{id}",namespace="n",pod="p"}}"#)
        };
        for series in [
            &format!(r#"container_cpu_usage_seconds_total{{container="a",cpu="total",{}"#, of("sandbox-0-a-0")),
            &format!(r#"container_spec_memory_limit_bytes{{container="a",{} 0 "#, of("sandbox-0-a-0")),
            &format!(r#"container_oom_events_total{{container="a",{} 1 "#, of("old")),
            r#"container_memory_working_set_bytes{container="",id="/","#,
            r#"container_start_time_seconds{container="a",namespace="n",pod="p"} "#,
            "machine_cpu_cores{",
            "node_swap_usage_bytes ",
            "node_cpu_usage_seconds_total ",
        ] {
            assert_eq!(metrics.lines().filter(|line| line.starts_with(series)).count(), 1, "{series} in {metrics}");
        }
    }

    #[test]
    fn interfaces_are_read_without_loopback() {
        let text =
            "Inter-|   Receive  |  Transmit\n face |bytes packets|bytes\n    lo: 9 9\n  eth0: 1 2 0 3\nveth1: 9\n";
        assert_eq!(interfaces(text), [("eth0".to_owned(), vec![1, 2, 0, 3])]);
    }
}
