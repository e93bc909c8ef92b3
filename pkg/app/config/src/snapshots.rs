//! Flags for snapshots and for resetting a cluster.

use std::path::PathBuf;

use apimachinery::cron::{CronError, CronSchedule};
use clap::{Args, Subcommand, ValueEnum};
use jiff::tz::TimeZone;
use offsite::timelines::TimelineId;

use crate::offsite::{BucketOptions, SourceOptions};
use crate::scope::{CLUSTER_LOOPS, MACHINE};

/// Scheduled snapshots of a server.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Snapshots")]
pub struct SnapshotOptions {
    /// Do not save scheduled snapshots
    #[arg(long, add = CLUSTER_LOOPS)]
    pub disable_snapshots: bool,
    /// Cron schedule for snapshots, in the system's time zone
    #[arg(long, value_name = "CRON", default_value = "0 */12 * * *", value_parser = parse_schedule)]
    #[arg(add = CLUSTER_LOOPS.spreading())]
    pub snapshot_schedule_cron: CronSchedule,
    /// Number of scheduled snapshots to keep; 0 keeps all. If given, it also replaces the thinning of the volumes' backups
    #[arg(long, value_name = "COUNT", default_value_t = 5, add = CLUSTER_LOOPS.spreading())]
    pub snapshot_retention: usize,
    /// Name prefix of scheduled snapshots
    #[arg(long, value_name = "NAME", default_value = "snapshot", value_parser = parse_name)]
    #[arg(add = CLUSTER_LOOPS)]
    pub snapshot_name: String,
    /// Directory for snapshots [default: snapshots in --data-dir]
    #[arg(long, value_name = "DIR", add = MACHINE)]
    pub snapshot_dir: Option<PathBuf>,
}

/// Flags that reset a server.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Cluster")]
pub struct ResetOptions {
    /// Make this server the only member of the cluster, keep its data, then exit. A running server restarts. Use it when most servers are lost for
    /// good
    #[arg(long, add = MACHINE)]
    pub cluster_reset: bool,
    /// With --cluster-reset: restore this snapshot instead, and start nothing
    #[arg(long, value_name = "FILE", requires = "cluster_reset", add = MACHINE)]
    pub cluster_reset_restore_path: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub struct SnapshotArguments {
    #[command(flatten)]
    pub directory: SnapshotDirectoryOptions,
    #[command(subcommand)]
    pub command: SnapshotCommand,
}

/// Where a server keeps its snapshots.
#[derive(Clone, Debug, Args)]
pub struct SnapshotDirectoryOptions {
    /// Configuration file of the server, used to find its directories [default: /etc/coracle/config.yaml if it exists]
    #[arg(long, short = 'c', global = true, value_name = "FILE", env = "CORACLE_CONFIG_FILE")]
    pub config: Option<PathBuf>,
    /// Directory for all state
    #[arg(
        long,
        short = 'd',
        global = true,
        value_name = "DIR",
        env = "CORACLE_DATA_DIR",
        default_value = "/var/lib/coracle"
    )]
    pub data_dir: PathBuf,
    /// Directory for snapshots, if no server is running [default: snapshots in --data-dir]
    #[arg(long, alias = "dir", global = true, value_name = "DIR")]
    pub snapshot_dir: Option<PathBuf>,
    /// Node name, if no server is running [default: the host name]
    #[arg(long, global = true, value_name = "NAME", env = "CORACLE_NODE_NAME")]
    pub node_name: Option<String>,
    /// The administrator's kubeconfig
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "CORACLE_KUBECONFIG_OUTPUT",
        default_value = "/etc/coracle/coracle.yaml"
    )]
    pub kubeconfig: PathBuf,
}

#[derive(Clone, Debug, Subcommand)]
#[allow(clippy::large_enum_variant)] // parsed once
pub enum SnapshotCommand {
    /// Save a snapshot on the server that the kubeconfig names
    Save {
        /// Name prefix; the node name and the time follow
        #[arg(long, value_name = "NAME", default_value = "on-demand", value_parser = parse_name)]
        name: String,
    },
    /// List the snapshots of a server and of its bucket
    #[command(visible_aliases = ["list", "l"])]
    Ls {
        /// Output format
        #[arg(long, short = 'o', value_name = "FORM", default_value = "table")]
        output: ListFormat,
        #[command(flatten)]
        bucket: BucketOptions,
    },
    /// Delete snapshots
    Delete {
        /// Names from `coracle snapshot ls`
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        bucket: BucketOptions,
    },
    /// Delete all but the newest snapshots with a name prefix
    Prune {
        /// Name prefix
        #[arg(long, value_name = "NAME", default_value = "on-demand", value_parser = parse_name)]
        name: String,
        /// Number of snapshots to keep
        #[arg(long, value_name = "COUNT", default_value_t = 5)]
        snapshot_retention: usize,
        #[command(flatten)]
        bucket: BucketOptions,
    },
    /// Restore the cluster from a snapshot; no server may be running on this machine
    Restore {
        /// The servers' file with keys for Secrets, if they have one
        #[arg(long, value_name = "FILE")]
        secrets_encryption_key_file: Option<PathBuf>,
        #[command(flatten)]
        source: SourceOptions,
    },
    /// Print the objects of a snapshot as YAML for kubectl apply, with the Secrets in plain text
    Export {
        /// Only this namespace and its objects
        #[arg(long, short = 'n', value_name = "NAME")]
        namespace: Option<String>,
        /// The servers' file with keys for Secrets, if they have one
        #[arg(long, value_name = "FILE")]
        secrets_encryption_key_file: Option<PathBuf>,
        #[command(flatten)]
        source: SourceOptions,
    },
    /// Try a restore from the bucket in a scratch directory, and check the result; changes neither cluster nor bucket
    #[command(mut_arg("file", |file| file.required_unless_present(clap::builder::Resettable::Reset)))]
    Drill(DrillOptions),
    /// List the timelines of backups in the bucket; each restore or reset begins one
    Lines {
        /// Output format
        #[arg(long, short = 'o', value_name = "FORM", default_value = "table")]
        output: ListFormat,
        #[command(flatten)]
        bucket: BucketOptions,
    },
    /// Make restores take this timeline from now on, if the bucket has several; deletes nothing
    Choose {
        /// ID from `coracle snapshot lines`
        #[arg(value_name = "ID")]
        line: TimelineId,
        #[command(flatten)]
        bucket: BucketOptions,
    },
    /// Create a recovery key for backups in a bucket, and print its public part
    Keygen {
        /// New file for the secret key
        file: PathBuf,
    },
}

/// Without a snapshot or a time, a drill takes `--to latest`.
#[derive(Clone, Debug, Args)]
pub struct DrillOptions {
    /// Output format
    #[arg(long, short = 'o', value_name = "FORM", default_value = "table")]
    pub output: ListFormat,
    /// Do not read the backups of volumes
    #[arg(long)]
    pub skip_volumes: bool,
    /// Leave the restored data in this new directory, for `coracle server --data-dir`
    #[arg(long, value_name = "DIR")]
    pub keep: Option<PathBuf>,
    /// The servers' file with keys for Secrets, if they have one
    #[arg(long, value_name = "FILE")]
    pub secrets_encryption_key_file: Option<PathBuf>,
    #[command(flatten)]
    pub source: SourceOptions,
}

/// Output formats of lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ListFormat {
    Table,
    Json,
}

fn parse_schedule(text: &str) -> Result<CronSchedule, CronError> {
    CronSchedule::parse_crontab(text, TimeZone::system())
}

fn parse_name(text: &str) -> Result<String, String> {
    backup::directory::check_name(text).map_err(|error| error.to_string())?;
    Ok(text.to_owned())
}
