//! Flags that say when a node counts as lost, and when its pods move. Except for permits, names and defaults are upstream's.

use std::path::PathBuf;
use std::time::Duration;

use admission::plugins::DefaultTolerationSeconds;
use clap::Args;
use failover::permit::protocol;

use crate::scope::{CLUSTER, CLUSTER_LOOPS, MACHINE};

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Lost nodes")]
pub struct MonitorOptions {
    /// Time without a heartbeat after which a node is NotReady; at least 15s
    #[arg(long, value_name = "DURATION", default_value = "50s", value_parser = parse_grace)]
    #[arg(add = CLUSTER_LOOPS)]
    pub node_monitor_grace_period: Duration,
    /// Number of finished pods in the cluster above which the oldest are deleted; 0 keeps all
    #[arg(long, value_name = "COUNT", default_value_t = 12_500, help_heading = "Controllers")]
    #[arg(add = CLUSTER_LOOPS)]
    terminated_pod_gc_threshold: usize,
}

impl MonitorOptions {
    pub fn ended_pods_max(&self) -> usize {
        Some(self.terminated_pod_gc_threshold).filter(|count| *count > 0).unwrap_or(usize::MAX)
    }
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Lost nodes")]
pub struct TolerationOptions {
    /// Time that new pods stay on a node that reports a fault, unless they have a toleration of their own
    #[arg(long, value_name = "SECONDS", default_value_t = 300, add = CLUSTER)]
    pub default_not_ready_toleration_seconds: u32,
    /// Time that new pods stay on an unreachable node after its grace period, unless they have a toleration of their own
    #[arg(long, value_name = "SECONDS", default_value_t = 300, add = CLUSTER)]
    pub default_unreachable_toleration_seconds: u32,
}

impl TolerationOptions {
    pub fn plugin(&self) -> DefaultTolerationSeconds {
        DefaultTolerationSeconds {
            not_ready_seconds: self.default_not_ready_toleration_seconds.into(),
            unreachable_seconds: self.default_unreachable_toleration_seconds.into(),
        }
    }
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Lost nodes")]
pub struct PermitOptions {
    /// Time without a quorum of the servers after which this node stops its pods with permits; 15s to 10m. They move
    /// 15s later
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = parse_permit_duration)]
    #[arg(add = MACHINE)]
    pub permit_duration: Duration,
    /// Watchdog that reboots this machine if a pod with a permit and shared storage does not stop in time. If the default
    /// is missing, softdog is loaded
    #[arg(long, value_name = "FILE", env = "CORACLE_WATCHDOG_DEVICE", default_value = guard::DEFAULT_WATCHDOG)]
    #[arg(add = MACHINE)]
    pub watchdog_device: PathBuf,
}

fn parse_permit_duration(text: &str) -> Result<Duration, String> {
    let duration = crate::parsers::parse_duration(text)?;
    if !(protocol::DURATION..=Duration::from_mins(10)).contains(&duration) || duration.subsec_nanos() != 0 {
        return Err("a permit lasts whole seconds, from 15s to 10m".to_owned());
    }
    Ok(duration)
}

fn parse_grace(text: &str) -> Result<Duration, String> {
    let grace = crate::parsers::parse_duration(text)?;
    let least = failover::suspicion::NODE_GRACE_MIN;
    if grace < least {
        return Err(format!("nodes send a heartbeat every 10s, so the grace period must be at least {least:?}"));
    }
    Ok(grace)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grace_period_is_longer_than_a_heartbeat() {
        assert_eq!(parse_grace("15s"), Ok(Duration::from_secs(15)));
        assert!(parse_grace("10s").is_err_and(|why| why.ends_with("at least 15s")));
    }

    #[test]
    fn a_permit_lasts_from_15_seconds_to_10_minutes() {
        assert_eq!(parse_permit_duration("10m"), Ok(Duration::from_secs(600)));
        assert!(["14s", "11m", "20500ms"].iter().all(|text| parse_permit_duration(text).is_err()));
    }
}
