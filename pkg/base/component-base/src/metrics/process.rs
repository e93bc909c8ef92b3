//! The metrics that every process of Kubernetes has.

use std::fmt;

use procfs::process::Process;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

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
        let Ok(process) = Process::myself() else { return Ok(()) };
        let Ok(stat) = process.stat() else { return Ok(()) };
        let cpu = seconds(stat.utime + stat.stime);
        encoder
            .encode_descriptor("process_cpu_seconds", "CPU time.", None, MetricType::Counter)?
            .encode_counter::<NoLabelSet, f64, f64>(&cpu, None)?;
        let started = procfs::boot_time_secs().ok().map(|boot| boot as f64 + seconds(stat.starttime));
        let resident = process.status().ok().and_then(|status| status.vmrss).map(|kibibytes| kibibytes as f64 * 1024.0);
        let files_max = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        for (name, help, value) in [
            ("process_resident_memory_bytes", "Resident memory.", resident),
            ("process_start_time_seconds", "Unix time of the start.", started),
            ("process_open_fds", "Open files.", process.fd_count().ok().map(|count| count as f64)),
            ("process_max_fds", "The limit of open files.", files_max.map(|count| count as f64)),
        ] {
            let Some(value) = value else { continue };
            encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)?;
        }
        Ok(())
    }
}

fn seconds(ticks: u64) -> f64 {
    ticks as f64 / procfs::ticks_per_second() as f64
}
