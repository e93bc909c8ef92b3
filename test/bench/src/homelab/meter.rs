//! The memory, CPU time and disk writes of a machine, process by process.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::Context as _;

use super::machine::Machine;
use crate::node::{anonymous_mb, cpu_ticks};
use crate::report::Report;

/// The kernel keeps 15 characters of a name.
const CONTROL_PLANE: [&str; 7] =
    ["coracle", "kube-proxy", "etcd", "kube-apiserver", "kube-controller", "kube-scheduler", "kubelet"];
const SECONDS_A_DAY: f64 = 86_400.0;

fn named(machine: &Machine, names: &[&str]) -> Vec<u32> {
    let name = |pid: u32| fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    Vec::from_iter(machine.host.processes().into_iter().filter(|pid| names.contains(&name(*pid).trim_end())))
}

/// With the node agent.
fn control_plane(machine: &Machine) -> Vec<u32> {
    if machine.is_coracle() { vec![machine.host.pid()] } else { named(machine, &CONTROL_PLANE) }
}

/// The control plane, and the commands of Coracle that run.
pub fn all_programs(machine: &Machine) -> Vec<u32> {
    let mut programs = named(machine, &CONTROL_PLANE);
    programs.extend(control_plane(machine));
    programs.sort_unstable();
    programs.dedup();
    programs
}

pub fn anonymous_total(processes: &[u32]) -> f64 {
    sum(processes, anonymous_mb)
}

/// A process that has ended counts as 0.
fn sum(processes: &[u32], read: fn(u32) -> anyhow::Result<f64>) -> f64 {
    processes.iter().filter_map(|pid| read(*pid).ok()).sum()
}

/// CPU times are in seconds.
pub struct Counters {
    at: Instant,
    control_plane: f64,
    containerd: f64,
    node: f64,
    written_bytes: f64,
}

impl Counters {
    pub fn read(machine: &Machine) -> anyhow::Result<Self> {
        let disk = fs::read_to_string(format!("/sys/block/{}/stat", machine.disk))?;
        let sectors: f64 = disk.split_whitespace().nth(6).context("no count of written sectors")?.parse()?;
        Ok(Self {
            at: Instant::now(),
            control_plane: sum(&control_plane(machine), cpu_ticks) / 100.0,
            containerd: sum(&named(machine, &["containerd"]), cpu_ticks) / 100.0,
            node: node_seconds(machine)?,
            written_bytes: sectors * 512.0,
        })
    }
}

/// From the host's cgroup, which also counts short processes.
pub fn node_seconds(machine: &Machine) -> anyhow::Result<f64> {
    let read = |file: &str| fs::read_to_string(machine.host.path(&format!("/sys/fs/cgroup/{file}")));
    if let Ok(nanos) = read("cpuacct/cpuacct.usage") {
        return Ok(nanos.trim().parse::<f64>()? / 1e9);
    }

    let text = read("cpu.stat")?;
    Ok(text.lines().find_map(|line| line.strip_prefix("usage_usec ")).context("no CPU time")?.parse::<f64>()? / 1e6)
}

pub fn report_rest(machine: &Machine, before: &Counters, report: &mut Report) -> anyhow::Result<()> {
    let now = Counters::read(machine)?;
    let seconds = (now.at - before.at).as_secs_f64();
    let share = |read: fn(&Counters) -> f64| 100.0 * (read(&now) - read(before)) / seconds;

    let own = sum(&control_plane(machine), anonymous_mb);
    let [containerd, shims] = ["containerd", "containerd-shim"].map(|name| sum(&named(machine, &[name]), anonymous_mb));
    for (what, value, unit) in [
        ("homelab: control plane, anonymous memory", own, "MB"),
        ("homelab: containerd, anonymous memory", containerd, "MB"),
        ("homelab: shims, anonymous memory", shims, "MB"),
        ("homelab: node, anonymous memory", own + containerd + shims, "MB"),
        ("homelab: control plane, CPU", share(|it| it.control_plane), "% of a core"),
        ("homelab: containerd, CPU", share(|it| it.containerd), "% of a core"),
        ("homelab: shims, runc and pods, CPU", share(|it| it.node - it.control_plane - it.containerd), "% of a core"),
        ("homelab: node, CPU", share(|it| it.node), "% of a core"),
        (
            "homelab: written to the disk",
            (now.written_bytes - before.written_bytes) / seconds * SECONDS_A_DAY / 1e9,
            "GB a day",
        ),
    ] {
        report.add(what, machine.name, value, unit, "");
    }
    Ok(())
}

/// The most anonymous memory that the control plane has meanwhile, in MB.
pub async fn peak_during(machine: &Machine, work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<f64> {
    let processes = control_plane(machine);
    peak_of(|| processes.clone(), work).await
}

pub async fn peak_of(
    processes: impl Fn() -> Vec<u32>,
    work: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<f64> {
    let mut peak = 0.0_f64;
    let looking = async {
        loop {
            peak = peak.max(anonymous_total(&processes()));
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        outcome = work => outcome?,
        () = looking => {}
    }
    Ok(peak)
}
