//! The kernel's counters and limits of a cgroup, from the files of version 2 or else those of version 1.

use std::path::{Path, PathBuf};

/// Version 1 shows the lack of a memory limit as a number above this one.
const UNLIMITED: u64 = 1 << 62;
const USAGE_FILES: [&str; 6] =
    ["cpu.stat", "cpuacct.usage", "memory.stat", "memory.current", "memory.usage_in_bytes", "memory.swap.current"];
const LIMIT_FILES: [&str; 4] =
    ["memory.max", "memory.limit_in_bytes", "memory.swap.max", "memory.memsw.limit_in_bytes"];
/// Version 1 lacks these.
const UNIFIED_FILES: [&str; 8] = [
    "cpu.max",
    "cpu.weight",
    "memory.events",
    "memory.current",
    "memory.peak",
    "memory.max",
    "memory.swap.current",
    "memory.swap.max",
];

/// With systemd and version 2, crun puts a container into this group below its scope.
const INNER_GROUP: &str = "container";

/// A field is `None` if the kernel lacks it, or if the group has no such limit.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CgroupCounters {
    pub cpu_nanos: Option<u64>,
    pub user_nanos: Option<u64>,
    pub system_nanos: Option<u64>,
    pub periods: Option<u64>,
    pub throttled_periods: Option<u64>,
    pub throttled_nanos: Option<u64>,
    pub quota_micros: Option<u64>,
    pub period_micros: Option<u64>,
    pub shares: Option<u64>,
    pub memory: Option<u64>,
    /// The memory that the kernel cannot simply take back.
    pub working_set: Option<u64>,
    pub memory_peak: Option<u64>,
    pub memory_limit: Option<u64>,
    pub memory_limit_hits: Option<u64>,
    pub rss: Option<u64>,
    pub cache: Option<u64>,
    pub mapped: Option<u64>,
    pub swap: Option<u64>,
    pub swap_limit: Option<u64>,
    pub page_faults: Option<u64>,
    pub major_page_faults: Option<u64>,
    pub oom_kills: Option<u64>,
    pub threads: Option<u64>,
    pub threads_max: Option<u64>,
    /// Only containers and sandboxes count those of the groups below.
    pub processes: Vec<u32>,
}

/// Each file costs five system calls, and a node has three groups for each pod.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum CounterSet {
    /// CPU time and memory.
    Usage,
    Processes,
    /// Both of these, and the limits of memory and swap.
    Summary,
    All,
}

impl CounterSet {
    fn has(self, file: &str) -> bool {
        match self {
            Self::Usage => USAGE_FILES.contains(&file),
            Self::Processes => file == "cgroup.procs",
            Self::Summary => Self::Usage.has(file) || Self::Processes.has(file) || LIMIT_FILES.contains(&file),
            Self::All => true,
        }
    }
}

impl CgroupCounters {
    /// Reads the group below `root`. Version 2 has one directory for all controllers, version 1 one for each.
    pub fn read(root: &Path, group: &str, wanted: CounterSet) -> Self {
        let below = group.trim_start_matches('/');
        let is_unified = root.join("cgroup.controllers").exists();
        let text = |file: &str| {
            if !wanted.has(file) || !is_unified && UNIFIED_FILES.contains(&file) {
                return String::new();
            }
            let controller = if file == "cgroup.procs" { "cpu" } else { file.split('.').next().unwrap_or_default() };
            let directory = if is_unified { root.join(below) } else { root.join(controller).join(below) };
            std::fs::read_to_string(directory.join(file)).unwrap_or_default()
        };
        let number = |file: &str| text(file).trim().parse::<u64>().ok();

        let [cpu, cpu_max, ticks, memory, events] =
            ["cpu.stat", "cpu.max", "cpuacct.stat", "memory.stat", "memory.events"].map(text);
        let nanos = |name| field(&cpu, name).map(|micros| micros.saturating_mul(1000));
        let nanos_of_ticks = |name| field(&ticks, name).map(|ticks| ticks.saturating_mul(10_000_000));
        let bandwidth = |place| cpu_max.split_whitespace().nth(place)?.parse().ok();
        // Version 1 has some names of version 2 as well, but they leave out the groups below.
        let of_memory = |new, old| field(&memory, old).or_else(|| field(&memory, new));
        let usage = number("memory.current").or_else(|| number("memory.usage_in_bytes"));
        let inactive = of_memory("inactive_file", "total_inactive_file");
        let limit = |file| number(file).filter(|limit| *limit < UNLIMITED);
        let memory_limit = limit(if is_unified { "memory.max" } else { "memory.limit_in_bytes" });
        // Version 1 limits the sum of memory and swap.
        let swap_limit = limit("memory.swap.max")
            .or_else(|| memory_limit.and_then(|memory| limit("memory.memsw.limit_in_bytes")?.checked_sub(memory)));

        Self {
            cpu_nanos: nanos("usage_usec").or_else(|| number("cpuacct.usage")),
            user_nanos: nanos("user_usec").or_else(|| nanos_of_ticks("user")),
            system_nanos: nanos("system_usec").or_else(|| nanos_of_ticks("system")),
            periods: field(&cpu, "nr_periods"),
            throttled_periods: field(&cpu, "nr_throttled"),
            throttled_nanos: nanos("throttled_usec").or_else(|| field(&cpu, "throttled_time")),
            quota_micros: bandwidth(0).or_else(|| number("cpu.cfs_quota_us")),
            period_micros: bandwidth(1).or_else(|| number("cpu.cfs_period_us")),
            shares: number("cpu.weight").map(super::files::cpu_shares).or_else(|| number("cpu.shares")),
            memory: usage,
            working_set: usage.zip(inactive).map(|(usage, inactive)| usage.saturating_sub(inactive)),
            memory_peak: number("memory.peak").or_else(|| number("memory.max_usage_in_bytes")),
            memory_limit,
            memory_limit_hits: field(&events, "max").or_else(|| number("memory.failcnt")),
            rss: of_memory("anon", "total_rss"),
            cache: of_memory("file", "total_cache"),
            mapped: of_memory("file_mapped", "total_mapped_file"),
            swap: number("memory.swap.current").or_else(|| field(&memory, "total_swap")),
            swap_limit,
            page_faults: of_memory("pgfault", "total_pgfault"),
            major_page_faults: of_memory("pgmajfault", "total_pgmajfault"),
            oom_kills: field(&events, "oom_kill").or_else(|| field(&text("memory.oom_control"), "oom_kill")),
            threads: number("pids.current"),
            threads_max: number("pids.max"),
            processes: text("cgroup.procs").lines().flat_map(str::parse).collect(),
        }
    }

    /// Reads the group of a container or a sandbox. The kernel adds up the usage of the groups below it, but not their
    /// processes, limits and throttling.
    pub fn read_container(root: &Path, group: &str, wanted: CounterSet) -> Self {
        let mut counters = Self::read(root, group, wanted);
        if wanted == CounterSet::Usage {
            return counters;
        }
        let hierarchy = if root.join("cgroup.controllers").exists() { root.to_owned() } else { root.join("cpu") };
        let mut groups = groups_below(&hierarchy.join(group.trim_start_matches('/')));
        if groups.iter().any(|below| below.ends_with(INNER_GROUP)) {
            counters.narrow_to(&Self::read(root, &format!("{group}/{INNER_GROUP}"), wanted));
        }
        while let Some(below) = groups.pop() {
            let text = std::fs::read_to_string(below.join("cgroup.procs")).unwrap_or_default();
            counters.processes.extend(text.lines().flat_map(str::parse::<u32>));
            groups.extend(groups_below(&below));
        }
        counters
    }

    /// Takes the limits of an inner group where they are lower. Either group may be the one that the kernel throttles.
    fn narrow_to(&mut self, inner: &Self) {
        let lower = |outer: Option<u64>, inner: Option<u64>| outer.into_iter().chain(inner).min();
        self.memory_limit = lower(self.memory_limit, inner.memory_limit);
        self.swap_limit = lower(self.swap_limit, inner.swap_limit);
        self.threads_max = lower(self.threads_max, inner.threads_max);
        // systemd rounds the quota of the scope.
        if inner.quota_micros.is_some() {
            (self.quota_micros, self.period_micros) = (inner.quota_micros, inner.period_micros);
        }
        self.periods = self.periods.max(inner.periods);
        self.throttled_periods = self.throttled_periods.max(inner.throttled_periods);
        self.throttled_nanos = self.throttled_nanos.max(inner.throttled_nanos);
    }
}

fn groups_below(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path()).collect()
}

/// The value of a line `<name> <value>`.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(files: &[(&str, &str)]) -> CgroupCounters {
        let root = tempfile::tempdir().unwrap();
        for (path, lines) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, lines.replace(',', "\n") + "\n").unwrap();
        }
        CgroupCounters::read_container(root.path(), "/c", CounterSet::All)
    }

    #[test]
    fn both_versions_give_the_same_counters() {
        let old = read(&[
            ("cpu/c/cpu.stat", "nr_periods 3,nr_throttled 4,throttled_time 9000"),
            ("cpu/c/cpu.cfs_quota_us", "50000"),
            ("cpu/c/cpu.cfs_period_us", "100000"),
            ("cpu/c/cpu.shares", "2"),
            ("cpu/c/cgroup.procs", "5,6"),
            ("cpuacct/c/cpuacct.usage", "30000000"),
            ("cpuacct/c/cpuacct.stat", "user 2"),
            ("memory/c/memory.stat", "inactive_file 0,total_cache 8,total_rss 9,total_swap 2,total_inactive_file 7"),
            ("memory/c/memory.usage_in_bytes", "17"),
            ("memory/c/memory.limit_in_bytes", "64"),
            ("memory/c/memory.memsw.limit_in_bytes", "96"),
            ("memory/c/memory.oom_control", "oom_kill_disable 0,oom_kill 1"),
            ("pids/c/pids.current", "12"),
        ]);
        let new = read(&[
            ("cgroup.controllers", ""),
            ("c/cpu.stat", "usage_usec 30000,user_usec 20000,nr_periods 3,nr_throttled 4,throttled_usec 9"),
            ("c/cpu.max", "50000 100000"),
            ("c/cpu.weight", "1"),
            ("c/cgroup.procs", "5,6"),
            ("c/memory.stat", "anon 9,file 8,inactive_file 7"),
            ("c/memory.swap.current", "2"),
            ("c/memory.swap.max", "32"),
            ("c/memory.current", "17"),
            ("c/memory.max", "64"),
            ("c/memory.events", "oom 4,oom_kill 1"),
            ("c/pids.current", "12"),
        ]);
        assert_eq!(old, new);
        let found = [new.working_set, new.quota_micros, new.memory_limit, new.swap_limit, new.oom_kills, new.threads];
        assert_eq!(found, [10, 50_000, 64, 32, 1, 12].map(Some));
    }

    #[test]
    fn each_spelling_of_no_limit_is_none() {
        let old = [("cpu/c/cpu.cfs_quota_us", "-1"), ("memory/c/memory.limit_in_bytes", "9223372036854771712")];
        for counters in
            [read(&old), read(&[("cgroup.controllers", ""), ("c/cpu.max", "max 100000"), ("c/memory.max", "max")])]
        {
            assert_eq!((counters.quota_micros, counters.memory_limit), (None, None));
        }
    }

    #[test]
    fn a_container_below_its_scope_has_the_same_counters() {
        let usage = [("cgroup.controllers", ""), ("c/memory.current", "17"), ("c/pids.current", "3")];
        let of_runc = [
            ("c/cgroup.procs", "5,6"),
            ("c/cpu.stat", "usage_usec 30,nr_periods 8,nr_throttled 4,throttled_usec 9"),
            ("c/cpu.max", "12500 100000"),
            ("c/memory.max", "64"),
            ("c/memory.swap.max", "0"),
            ("c/pids.max", "100"),
        ];
        let of_crun = [
            ("c/cgroup.procs", ""),
            ("c/cpu.stat", "usage_usec 30,nr_periods 8,nr_throttled 0,throttled_usec 0"),
            ("c/cpu.max", "13000 100000"),
            ("c/memory.max", "64"),
            ("c/memory.swap.max", "max"),
            ("c/pids.max", "100"),
            ("c/container/cgroup.procs", "5,6"),
            ("c/container/cpu.stat", "usage_usec 29,nr_periods 8,nr_throttled 4,throttled_usec 9"),
            ("c/container/cpu.max", "12500 100000"),
            ("c/container/memory.max", "64"),
            ("c/container/memory.swap.max", "0"),
            ("c/container/pids.max", "max"),
        ];
        assert_eq!(read(&[&usage[..], &of_crun[..]].concat()), read(&[&usage[..], &of_runc[..]].concat()));
    }

    #[test]
    fn processes_count_in_the_groups_that_a_container_makes_itself() {
        let old = read(&[("cpu/c/cgroup.procs", "5"), ("cpu/c/system.slice/a.service/cgroup.procs", "6")]);
        let new = read(&[("cgroup.controllers", ""), ("c/container/init.scope/cgroup.procs", "5,6")]);
        assert_eq!([old.processes, new.processes], [[5, 6], [5, 6]]);
    }
}
