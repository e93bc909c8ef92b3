//! Measures the machine, all pods together, and Coracle's own process.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use jiff::{SignedDuration, Timestamp};
use kubelet_base::machine::file_system;
use kubelet_volumes::volumes::VolumeUsage;
use procfs::process::{Process, Stat};
use procfs::{CpuTime, Current as _, CurrentSI as _, KernelStats, Meminfo};

use super::{GroupKind, MeasuredGroup, NetworkSample, NodeSample, disk_io};
use crate::cgroups::{CgroupCounters, CounterSet};
use crate::kubelet::Kubelet;

/// A sample without the single pods.
pub fn sample(kubelet: &Kubelet, wanted: CounterSet) -> NodeSample {
    let kernel = KernelStats::current().ok();
    let boot = kernel.as_ref().and_then(|kernel| Timestamp::from_second(kernel.btime.cast_signed()).ok());
    let group = |kind, path, counters| MeasuredGroup { counters, started: boot, ..MeasuredGroup::new(kind, path) };

    let root = kubelet.cgroups.counters("/", wanted);
    let totals = match (kernel, Meminfo::current()) {
        (Some(kernel), Ok(memory)) => totals(&kernel.total, &memory, root),
        _ => root,
    };
    let top = kubelet.cgroups.top_path();
    let mut sample = NodeSample {
        machine: group(GroupKind::Machine, "/".to_owned(), totals),
        all_pods: group(GroupKind::AllPods, top.clone(), kubelet.cgroups.counters(&top, wanted)),
        own_process: own_process(boot),
        ..NodeSample::default()
    };

    if wanted != CounterSet::Usage {
        sample.machine.network = NetworkSample::of_machine();
        sample.disk = disk(&kubelet.config.root_dir);
    }
    if wanted == CounterSet::Summary {
        sample.process_ids = kubelet_base::thresholds::processes();
    }
    sample
}

fn nanos(ticks: u64) -> u64 {
    ticks * (1_000_000_000 / procfs::ticks_per_second())
}

/// The root group of version 2 lacks most files, so the totals come from `/proc`.
fn totals(cpu: &CpuTime, memory: &Meminfo, root: CgroupCounters) -> CgroupCounters {
    // All times except idle and I/O wait.
    let busy = cpu.user + cpu.nice + cpu.system + [cpu.irq, cpu.softirq, cpu.steal].into_iter().flatten().sum::<u64>();
    let anonymous = memory.anon_pages.unwrap_or(0);
    let working_set = memory.mem_total.saturating_sub(memory.mem_available.unwrap_or(memory.mem_free));
    CgroupCounters {
        cpu_nanos: Some(nanos(busy)),
        memory: Some(working_set.max(anonymous + root.cache.unwrap_or(0))),
        working_set: Some(working_set),
        memory_limit: Some(memory.mem_total),
        rss: Some(anonymous),
        swap: Some(memory.swap_total.saturating_sub(memory.swap_free)),
        swap_limit: Some(memory.swap_total),
        ..root
    }
}

fn own_process(boot: Option<Timestamp>) -> Option<MeasuredGroup> {
    let process = Process::myself().ok()?;
    let Stat { utime, stime, minflt, majflt, starttime, .. } = process.stat().ok()?;
    let status = process.status().ok()?;
    let [resident, rss, swap] = [status.vmrss, status.rssanon, status.vmswap].map(|kibibytes| Some(kibibytes? * 1024));

    let counters = CgroupCounters {
        cpu_nanos: Some(nanos(utime + stime)),
        memory: resident,
        working_set: resident,
        rss,
        swap,
        page_faults: Some(minflt + majflt),
        major_page_faults: Some(majflt),
        ..CgroupCounters::default()
    };
    let after_boot = SignedDuration::from_nanos(nanos(starttime).cast_signed());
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
    use procfs::{FromRead as _, FromReadSI as _};

    use super::*;

    #[test]
    fn the_totals_leave_out_idle_time_and_available_memory() {
        let kernel = "cpu  1 2 3 100 100 4 5 6 100 100\nctxt 0\nbtime 0\nprocesses 0\n";
        let kernel = KernelStats::from_read(kernel.as_bytes(), procfs::current_system_info()).unwrap();
        let unused = "MemFree Buffers Cached SwapCached Active Inactive Dirty Writeback Mapped Slab Committed_AS \
                      VmallocTotal VmallocUsed VmallocChunk";
        let mut memory = String::from_iter(unused.split(' ').map(|name| format!("{name}: 0 kB\n")));
        memory += "MemTotal: 10 kB\nMemAvailable: 6 kB\nAnonPages: 3 kB\nSwapTotal: 8 kB\nSwapFree: 7 kB\n";

        let all = totals(&kernel.total, &Meminfo::from_read(memory.as_bytes()).unwrap(), CgroupCounters::default());
        assert_eq!(
            [all.cpu_nanos, all.working_set, all.rss, all.swap, all.swap_limit],
            [210_000_000, 4096, 3072, 1024, 8192].map(Some)
        );
    }

    #[test]
    fn this_process_is_a_part_of_the_machine() {
        let kernel = KernelStats::current().unwrap();
        let boot = Timestamp::from_second(kernel.btime.cast_signed()).unwrap();
        let all = totals(&kernel.total, &Meminfo::current().unwrap(), CgroupCounters::default());
        let own = own_process(Some(boot)).unwrap();

        assert!(own.counters.cpu_nanos < all.cpu_nanos);
        assert!((1 << 20..all.memory_limit.unwrap()).contains(&own.counters.working_set.unwrap()));
        assert!((boot..Timestamp::now()).contains(&own.started.unwrap()));
    }
}
