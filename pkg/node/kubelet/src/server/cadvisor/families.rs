//! The names and values of the metrics of a cgroup.

use crate::server::metric_text::family;
use crate::stats::{InterfaceCounters, MeasuredGroup};

/// The name without `container_`, the help, and the function that reads the value.
pub type Family = (&'static str, &'static str, fn(&MeasuredGroup) -> Option<f64>);

pub const SCRAPE_ERROR: &str = "1 if the runtime did not answer";

pub const CPU: Family = ("cpu_usage_seconds_total", "CPU time", |g| seconds(g.counters.cpu_nanos));
pub const WORKING_SET: Family =
    ("memory_working_set_bytes", "Memory without the inactive cache", |g| count(g.counters.working_set));
pub const SWAP: Family = ("memory_swap", "Bytes in swap", |g| count(g.counters.swap));
pub const START: Family =
    ("start_time_seconds", "Unix time of the start", |g| Some(g.started?.as_duration().as_secs_f64()));

pub const OF_GROUPS: &[Family] = &[
    CPU,
    ("cpu_user_seconds_total", "CPU time outside of the kernel", |g| seconds(g.counters.user_nanos)),
    ("cpu_system_seconds_total", "CPU time in the kernel", |g| seconds(g.counters.system_nanos)),
    ("cpu_cfs_periods_total", "Periods of the CPU limit", |g| count(g.counters.periods)),
    ("cpu_cfs_throttled_periods_total", "Periods that reached the limit", |g| count(g.counters.throttled_periods)),
    ("cpu_cfs_throttled_seconds_total", "Time held back by the CPU limit", |g| seconds(g.counters.throttled_nanos)),
    WORKING_SET,
    ("memory_usage_bytes", "Memory with all cache", |g| count(g.counters.memory)),
    ("memory_max_usage_bytes", "Highest usage of memory", |g| count(g.counters.memory_peak)),
    ("memory_rss", "Bytes of anonymous memory", |g| count(g.counters.rss)),
    ("memory_cache", "Bytes of page cache", |g| count(g.counters.cache)),
    ("memory_mapped_file", "Bytes of mapped files", |g| count(g.counters.mapped)),
    ("memory_failcnt", "Times that the memory reached its limit", |g| count(g.counters.memory_limit_hits)),
    SWAP,
    ("oom_events_total", "Kills for lack of memory", |g| count(g.counters.oom_kills)),
    ("processes", "Processes", |g| g.has_usage().then_some(g.counters.processes.len() as f64)),
    ("threads", "Threads", |g| count(g.counters.threads)),
    ("threads_max", "Limit of threads, or 0", |g| limit(g.counters.threads, g.counters.threads_max)),
    ("spec_cpu_quota", "CPU limit in microseconds a period", |g| count(g.counters.quota_micros)),
    ("spec_cpu_period", "Length of a period in microseconds", |g| count(g.counters.period_micros)),
    ("spec_cpu_shares", "CPU weight", |g| count(g.counters.shares)),
    ("spec_memory_limit_bytes", "Memory limit, or 0", |g| limit(g.counters.memory, g.counters.memory_limit)),
    START,
    ("last_seen", "Unix time of the measurement", |g| g.has_usage().then_some(g.at.as_second() as f64)),
];

/// Like [`Family`], with the whole name.
type InterfaceFamily = (&'static str, &'static str, fn(&InterfaceCounters) -> u64);

pub const OF_INTERFACES: [InterfaceFamily; 8] = [
    ("container_network_receive_bytes_total", "Bytes received", |i| i.received.bytes),
    ("container_network_receive_packets_total", "Packets received", |i| i.received.packets),
    ("container_network_receive_errors_total", "Errors while receiving", |i| i.received.errors),
    ("container_network_receive_packets_dropped_total", "Packets dropped while receiving", |i| i.received.dropped),
    ("container_network_transmit_bytes_total", "Bytes sent", |i| i.sent.bytes),
    ("container_network_transmit_packets_total", "Packets sent", |i| i.sent.packets),
    ("container_network_transmit_errors_total", "Errors while sending", |i| i.sent.errors),
    ("container_network_transmit_packets_dropped_total", "Packets dropped while sending", |i| i.sent.dropped),
];

/// Writes the help and the type, which follows from the name.
pub fn announce(out: &mut String, name: &str, help: &str) {
    let is_counter = name.ends_with("_total") || name.ends_with("_failcnt");
    family(out, name, if is_counter { "counter" } else { "gauge" }, help);
}

fn count(value: Option<u64>) -> Option<f64> {
    value.map(|value| value as f64)
}

fn seconds(nanoseconds: Option<u64>) -> Option<f64> {
    count(nanoseconds).map(|nanoseconds| nanoseconds / 1e9)
}

/// A resource that is measured and not limited has the limit 0.
fn limit(usage: Option<u64>, limit: Option<u64>) -> Option<f64> {
    count(usage.and(limit.or(Some(0))))
}
