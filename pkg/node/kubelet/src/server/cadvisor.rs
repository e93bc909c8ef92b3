//! `/metrics/cadvisor`: the metrics of the machine and its cgroups, with the names and labels that dashboards expect.

mod families;
pub mod resource;

use std::fmt::{Display, Write as _};

use kubelet_base::machine::MachineInfo;

use self::families::announce;
use super::metric_text::labels;
use crate::stats::{MeasuredGroup, NodeSample, disk_io};

pub fn render(sample: &NodeSample, machine_info: &MachineInfo) -> String {
    let mut out = String::new();
    for (name, help, read) in families::OF_GROUPS {
        let more: &[_] = if *name == families::CPU.0 { &[("cpu", "total")] } else { &[] };
        let mut family = FamilyWriter::new(&mut out, &format!("container_{name}"), help);
        for group in sample.groups() {
            family.write(group, more, read(group));
        }
    }

    page_faults(&mut out, sample);
    disk_space(&mut out, sample);
    disk_traffic(&mut out, sample);
    network(&mut out, sample);
    machine(&mut out, machine_info);
    announce(&mut out, "container_scrape_error", families::SCRAPE_ERROR);
    out + &format!("container_scrape_error {}\n", u8::from(sample.has_failed))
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

fn page_faults(out: &mut String, sample: &NodeSample) {
    let mut family = FamilyWriter::new(out, "container_memory_failures_total", "Page faults");
    for group in sample.groups() {
        for (kind, count) in [("pgfault", group.counters.page_faults), ("pgmajfault", group.counters.major_page_faults)]
        {
            family.write(group, &[("failure_type", kind), ("scope", "container")], count);
        }
    }
}

/// The machine has the disk of the kubelet's directory, and a container its writable layer.
fn disk_space(out: &mut String, sample: &NodeSample) {
    let mut usage = FamilyWriter::new(out, "container_fs_usage_bytes", "Used disk space");
    for group in sample.groups() {
        usage.write(group, &[], group.writable_layer.map(|layer| layer.bytes));
    }

    let Some((device, disk)) = &sample.disk else { return };
    let more = [("device", device.as_str())];
    usage.write(&sample.machine, &more, Some(disk.used.bytes));
    let mut limit = FamilyWriter::new(out, "container_fs_limit_bytes", "Size of the disk");
    limit.write(&sample.machine, &more, Some(disk.file_system.capacity));
}

fn disk_traffic(out: &mut String, sample: &NodeSample) {
    for (column, (name, help)) in disk_io::FAMILIES.into_iter().enumerate() {
        let mut family = FamilyWriter::new(out, name, help);
        for group in sample.groups() {
            for (device, counts) in &group.disk_io {
                family.write(group, &[("device", device)], counts.get(column));
            }
        }
    }
}

fn network(out: &mut String, sample: &NodeSample) {
    for (name, help, read) in families::OF_INTERFACES {
        let mut family = FamilyWriter::new(out, name, help);
        for group in sample.groups() {
            for interface in group.network.iter().flat_map(|network| &network.interfaces) {
                family.write(group, &[("interface", &interface.name)], Some(read(interface)));
            }
        }
    }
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
    use crate::cgroups::CounterSet;
    use crate::stats::StatsProvider;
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
        let sample = StatsProvider::default().sample(&bench.kubelet, CounterSet::All).await;
        let metrics = render(&sample, &bench.kubelet.machine) + &resource::render(&sample);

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
}
