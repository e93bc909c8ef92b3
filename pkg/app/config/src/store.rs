//! Flags of the store and of the commands that inspect it.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use clap::{Args, Subcommand};
use storage::Timing;

use crate::joining::AdminOptions;
pub use crate::output_format::StoreOutputFormat;
use crate::parsers::{parse_duration, parse_size};
use crate::scope::{CLUSTER, MACHINE};

/// Limits of the store.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Store")]
pub struct StoreOptions {
    /// Maximum size of the store, which is held in memory. The smallest server's memory may lower it. A full store accepts only deletions and other writes that
    /// free space. 0 disables the limit; above 8Gi is not recommended
    #[arg(long, value_name = "SIZE", default_value = "2Gi", value_parser = parse_size, add = CLUSTER)]
    pub store_quota: u64,
    /// Time between two heartbeats of the store's leader
    #[arg(long, value_name = "DURATION", default_value = "80ms", value_parser = parse_duration)]
    #[arg(add = MACHINE)]
    pub store_heartbeat_interval: Duration,
    /// Shortest wait for the leader before an election. The wait grows by itself on a slow disk, network or machine
    #[arg(long, value_name = "DURATION", default_value = "400ms", value_parser = parse_duration)]
    #[arg(add = MACHINE)]
    pub store_election_timeout: Duration,
    /// Limit for the growth of --store-election-timeout, and for the answer to a heartbeat or a vote request
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration, add = MACHINE)]
    pub store_election_timeout_max: Duration,
}

impl StoreOptions {
    /// Fails if the flags do not fit together.
    pub fn timing(&self) -> anyhow::Result<Timing> {
        let heartbeat = self.store_heartbeat_interval;
        let min = self.store_election_timeout;
        let max = self.store_election_timeout_max;
        ensure!(heartbeat >= Duration::from_millis(10), "--store-heartbeat-interval must be at least 10ms");
        ensure!(
            min >= heartbeat * 5,
            "--store-election-timeout must be at least five times --store-heartbeat-interval"
        );
        ensure!(max >= min, "--store-election-timeout-max must be at least --store-election-timeout");
        Ok(Timing { heartbeat_interval: heartbeat, election_timeout_min: min, election_timeout_max: max })
    }
}

#[derive(Clone, Debug, Args)]
pub struct StatusOptions {
    #[command(flatten)]
    pub admin: AdminOptions,
    /// Succeed only if writes go on while this server is stopped; without a name, any one server. Other problems do not count
    #[arg(long, value_name = "SERVER")]
    pub may_stop: Option<Option<String>>,
    /// Fail for any problem, also of nodes, the network, certificates and charts
    #[arg(long, conflicts_with = "may_stop")]
    pub strict: bool,
    /// Output format
    #[arg(long, short = 'o', value_enum, default_value_t, value_name = "FORMAT")]
    pub output: StoreOutputFormat,
}

#[derive(Clone, Debug, Args)]
pub struct BugReportOptions {
    #[command(flatten)]
    pub admin: AdminOptions,
    /// The new archive [default: coracle-report-TIME.tar.gz]
    pub file: Option<std::path::PathBuf>,
    /// Coracle's log, on a machine without systemd's journal
    #[arg(long, value_name = "FILE")]
    pub log_file: Option<std::path::PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub struct StoreArguments {
    #[command(subcommand)]
    pub command: StoreCommand,
}

#[derive(Clone, Debug, Subcommand)]
pub enum StoreCommand {
    /// Show the store on every server and compare the servers' data
    Status {
        #[command(flatten)]
        admin: AdminOptions,
        /// Output format
        #[arg(long, short = 'o', value_enum, default_value_t, value_name = "FORMAT")]
        output: StoreOutputFormat,
    },
    /// Check the store and snapshots of a stopped server against their checksums; read-only
    Verify {
        /// Configuration file of the server, used to find its directories [default: /etc/coracle/config.yaml if it exists]
        #[arg(long, short = 'c', value_name = "FILE", env = "CORACLE_CONFIG_FILE")]
        config: Option<PathBuf>,
        /// Directory for all state
        #[arg(long, short = 'd', value_name = "DIR", env = "CORACLE_DATA_DIR", default_value = "/var/lib/coracle")]
        data_dir: PathBuf,
        /// Directory for snapshots [default: snapshots in --data-dir]
        #[arg(long, value_name = "DIR")]
        snapshot_dir: Option<PathBuf>,
        /// Output format
        #[arg(long, short = 'o', value_enum, default_value_t, value_name = "FORMAT")]
        output: StoreOutputFormat,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timings_must_fit_together() {
        let timing = |flag: &str| {
            let matches = StoreOptions::augment_args(clap::Command::new("server")).get_matches_from(["server", flag]);
            <StoreOptions as clap::FromArgMatches>::from_arg_matches(&matches).expect("parsed").timing().ok()
        };
        assert_eq!(timing("--store-quota=0"), Some(Timing::default()));
        for flag in ["--store-heartbeat-interval=0", "--store-heartbeat-interval=1s", "--store-election-timeout=6s"] {
            assert_eq!(timing(flag), None, "{flag}");
        }
    }
}
