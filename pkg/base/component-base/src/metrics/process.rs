//! The metrics that every process of Kubernetes has.

use std::{fmt, fs};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

/// The unit of times in /proc, which is the same on x86-64 and ARM64.
const TICKS_PER_SECOND: f64 = 100.0;

#[derive(Debug)]
pub(super) struct ProcessCollector;

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let info = crate::version::info();
        let labels = [
            ("git_version", info.git_version.as_str()),
            ("git_commit", info.git_commit),
            ("major", info.major),
            ("minor", info.minor),
            ("compiler", info.compiler),
            ("platform", &info.platform),
        ];
        let mut build = encoder.encode_descriptor("kubernetes_build_info", "The version.", None, MetricType::Gauge)?;
        build.encode_family(&labels)?.encode_gauge(&1_i64)?;
        // Without /proc, there is nothing to report.
        let Some((cpu, start)) = cpu_and_start(&read("/proc/self/stat")) else { return Ok(()) };
        encoder
            .encode_descriptor("process_cpu_seconds", "CPU time.", None, MetricType::Counter)?
            .encode_counter::<NoLabelSet, f64, f64>(&cpu, None)?;
        let started = number(&read("/proc/stat"), "btime").map(|boot| boot + start);
        let resident = number(&read("/proc/self/status"), "VmRSS:").map(|kibibytes| kibibytes * 1024.0);
        let files_max = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        for (name, help, value) in [
            ("process_resident_memory_bytes", "Resident memory.", resident),
            ("process_start_time_seconds", "Unix time of the start.", started),
            ("process_open_fds", "Open files.", open_files().map(|count| count as f64)),
            ("process_max_fds", "The limit of open files.", files_max.map(|count| count as f64)),
        ] {
            let Some(value) = value else { continue };
            encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)?;
        }
        Ok(())
    }
}

/// Empty if the file cannot be read.
fn read(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// The CPU time of a process and its start after the boot, in seconds. See proc_pid_stat(5).
fn cpu_and_start(stat: &str) -> Option<(f64, f64)> {
    // The second field is the program's name, which may contain anything.
    let (_, from_third) = stat.rsplit_once(')')?;
    let ticks = |field: usize| from_third.split_whitespace().nth(field - 3)?.parse::<u64>().ok();
    Some(((ticks(14)? + ticks(15)?) as f64 / TICKS_PER_SECOND, ticks(22)? as f64 / TICKS_PER_SECOND))
}

/// The number after `name` at the start of a line.
fn number(text: &str, name: &str) -> Option<f64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?;
    value.parse::<u64>().ok().map(|value| value as f64)
}

fn open_files() -> Option<u64> {
    const DIRECTORY: &str = "/proc/self/fd";

    match fs::metadata(DIRECTORY).ok()?.len() {
        // Before Linux 6.2, the size is not the count. The listing itself has one file open.
        0 => Some((fs::read_dir(DIRECTORY).ok()?.count() as u64).saturating_sub(1)),
        count => Some(count),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_proc_are_understood() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 90 0 0 0 150 100 0 0 20 0 1 0 4200 8192 300";
        assert_eq!(cpu_and_start(stat), Some((2.5, 42.0)));
        assert_eq!(cpu_and_start(""), None);
        assert_eq!(number("VmHWM:\t 9 kB\nVmRSS:\t  12 kB\n", "VmRSS:"), Some(12.0));
        assert!(open_files().is_some_and(|count| count > 0));
    }
}
