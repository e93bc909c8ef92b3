//! Measures the machine, all pods together, and Coracle's own process.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use jiff::{SignedDuration, Timestamp};
use kubelet_base::machine::{file_system, meminfo};
use kubelet_volumes::volumes::VolumeUsage;

use super::{GroupKind, MeasuredGroup, NetworkSample, NodeSample, disk_io};
use crate::cgroups::{CgroupCounters, CounterSet};
use crate::kubelet::Kubelet;

/// The unit of times in `/proc`, on all supported systems.
const TICK_NANOS: u64 = 10_000_000;

/// A sample without the single pods.
pub fn sample(kubelet: &Kubelet, wanted: CounterSet) -> NodeSample {
    let stat = read("/proc/stat");
    let boot = stat.lines().find_map(|line| Timestamp::from_second(line.strip_prefix("btime ")?.parse().ok()?).ok());
    let group = |kind, path, counters| MeasuredGroup { counters, started: boot, ..MeasuredGroup::new(kind, path) };

    let totals = totals(&stat, &read("/proc/meminfo"), kubelet.cgroups.counters("/", wanted));
    let top = kubelet.cgroups.top_path();
    let mut sample = NodeSample {
        machine: group(GroupKind::Machine, "/".to_owned(), totals),
        all_pods: group(GroupKind::AllPods, top.clone(), kubelet.cgroups.counters(&top, wanted)),
        own_process: own_process(&read("/proc/self/stat"), &read("/proc/self/status"), boot),
        ..NodeSample::default()
    };

    if wanted != CounterSet::Usage {
        sample.machine.network = NetworkSample::of_machine();
        sample.disk = disk(&kubelet.config.root_dir);
    }
    if wanted == CounterSet::Summary {
        sample.process_ids = crate::thresholds::processes();
    }
    sample
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// A line of `/proc/meminfo` or `/proc/<pid>/status`.
fn bytes(text: &str, name: &str) -> u64 {
    u64::try_from(meminfo(text, name)).unwrap_or(0)
}

/// The root group of version 2 lacks most files, so the totals come from `/proc`.
fn totals(stat: &str, memory: &str, root: CgroupCounters) -> CgroupCounters {
    let ticks = stat.lines().next().unwrap_or_default().split_whitespace().skip(1).flat_map(str::parse::<u64>);
    // All times except idle and I/O wait.
    let busy: u64 = ticks.take(8).enumerate().filter(|(at, _)| !matches!(at, 3 | 4)).map(|(_, ticks)| ticks).sum();

    let [total, available, anonymous, swap, swap_free] =
        ["MemTotal", "MemAvailable", "AnonPages", "SwapTotal", "SwapFree"].map(|name| bytes(memory, name));
    let working_set = total.saturating_sub(available);
    CgroupCounters {
        cpu_nanos: Some(busy * TICK_NANOS),
        memory: Some(working_set.max(anonymous + root.cache.unwrap_or(0))),
        working_set: Some(working_set),
        memory_limit: Some(total),
        rss: Some(anonymous),
        swap: Some(swap.saturating_sub(swap_free)),
        swap_limit: Some(swap),
        ..root
    }
}

/// The fields have the numbers of proc_pid_stat(5).
fn own_process(stat: &str, status: &str, boot: Option<Timestamp>) -> Option<MeasuredGroup> {
    // The second field is the program's name, which may contain anything.
    let (_, from_third) = stat.rsplit_once(')')?;
    let field = |number: usize| from_third.split_whitespace().nth(number - 3)?.parse::<u64>().ok();

    let counters = CgroupCounters {
        cpu_nanos: Some((field(14)? + field(15)?) * TICK_NANOS),
        memory: Some(bytes(status, "VmRSS")),
        working_set: Some(bytes(status, "VmRSS")),
        rss: Some(bytes(status, "RssAnon")),
        swap: Some(bytes(status, "VmSwap")),
        page_faults: Some(field(10)? + field(12)?),
        major_page_faults: field(12),
        ..CgroupCounters::default()
    };
    let after_boot = SignedDuration::from_nanos(i64::try_from(field(22)? * TICK_NANOS).ok()?);
    let started = boot.and_then(|boot| boot.checked_add(after_boot).ok());
    Some(MeasuredGroup { counters, started, ..MeasuredGroup::new(GroupKind::OwnProcess, String::new()) })
}

fn disk(directory: &Path) -> Option<(String, VolumeUsage)> {
    let device = directory.metadata().ok()?.dev();
    let number = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));

    let mut usage = VolumeUsage::from(file_system(directory)?);
    // The blocks that are reserved for root are neither available nor used.
    let blocks = rustix::fs::statvfs(directory).ok()?;
    usage.used.bytes = blocks.f_blocks.saturating_sub(blocks.f_bfree) * blocks.f_frsize;
    Some((disk_io::device_path(&number).unwrap_or(number), usage))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_proc_give_the_counters() {
        let memory = "MemTotal: 10 kB\nMemAvailable: 6 kB\nAnonPages: 3 kB\nSwapTotal: 8 kB\nSwapFree: 7 kB\n";
        let all = totals("cpu  1 2 3 100 100 4 5 6 100 100\n", memory, CgroupCounters::default());
        assert_eq!(
            [all.cpu_nanos, all.working_set, all.swap, all.swap_limit],
            [210_000_000, 4096, 1024, 8192].map(Some)
        );

        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 90 0 2 0 150 100 0 0 20 0 1 0 4200 8192 300";
        let own = own_process(stat, "VmRSS:\t 12 kB\nRssAnon:\t 4 kB\n", Some(Timestamp::UNIX_EPOCH)).unwrap();
        let CgroupCounters { cpu_nanos, working_set, rss, page_faults, .. } = own.counters;
        assert_eq!([cpu_nanos, working_set, rss, page_faults], [2_500_000_000, 12_288, 4096, 92].map(Some));
        assert_eq!(own.started.map(Timestamp::as_second), Some(42));
    }
}
