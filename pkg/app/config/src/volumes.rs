//! Flags for the backups and copies of local volumes, and those of `coracle volume`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use volume_api::job::CopyLimits;

use crate::offsite::{BucketOptions, RestorePoint, parse_moment};
use crate::parsers::parse_size;
use crate::scope::CLUSTER_LOOPS;
use crate::snapshots::ListFormat;

/// A worker cannot start its threads in less.
const MEMORY_MIN: u64 = 256 << 20;

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Local volumes")]
pub struct VolumeCopyOptions {
    /// Back up the data of local volumes too, with the schedule and the place of snapshots. Unless a retention is set, the last
    /// 5, 7 daily and 4 weekly backups stay
    #[arg(long, add = CLUSTER_LOOPS.spreading())]
    pub volume_backups: bool,
    /// Bytes a second that each backup, restore, move or standby copy may read or write while no pod waits for it; 0 for no
    /// limit
    #[arg(long, value_name = "SIZE", default_value = "0", value_parser = parse_size)]
    #[arg(add = CLUSTER_LOOPS.spreading())]
    volume_copy_rate: u64,
    /// Memory that each of them may reserve on its node, 256Mi or more; 0 for no limit
    #[arg(long, value_name = "SIZE", default_value = "2Gi", value_parser = parse_memory)]
    #[arg(add = CLUSTER_LOOPS.spreading())]
    volume_copy_memory: u64,
}

impl VolumeCopyOptions {
    pub fn limits(&self) -> CopyLimits {
        let limit = |value: u64| (value != 0).then_some(value);
        CopyLimits { bytes_per_second: limit(self.volume_copy_rate), memory: limit(self.volume_copy_memory) }
    }
}

fn parse_memory(text: &str) -> Result<u64, String> {
    match parse_size(text)? {
        1..MEMORY_MIN => Err("less than 256Mi".to_owned()),
        bytes => Ok(bytes),
    }
}

pub(crate) fn parse_claim_name(text: &str) -> Result<String, &'static str> {
    let is_valid = apimachinery::validation::is_dns1123_subdomain(text).is_empty();
    is_valid.then(|| text.to_owned()).ok_or("not the name of a PVC")
}

#[derive(Clone, Debug, Args)]
pub struct VolumeArguments {
    /// Configuration file of the server, used to find its kubeconfig and its backups [default: /etc/coracle/config.yaml if
    /// it exists]
    #[arg(long, short = 'c', global = true, value_name = "FILE", env = "CORACLE_CONFIG_FILE")]
    pub config: Option<PathBuf>,
    /// The administrator's kubeconfig
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "CORACLE_KUBECONFIG_OUTPUT",
        default_value = "/etc/coracle/coracle.yaml"
    )]
    pub kubeconfig: PathBuf,
    /// Namespace of the PVCs [default: default; all namespaces for ls, backups and prune]
    #[arg(long, short = 'n', global = true, value_name = "NAME")]
    pub namespace: Option<String>,
    #[command(subcommand)]
    pub command: VolumeCommand,
}

#[derive(Clone, Debug, Subcommand)]
#[allow(clippy::large_enum_variant)] // parsed once
pub enum VolumeCommand {
    /// List the local volumes with the ages of their backups and standby copies
    #[command(visible_alias = "list")]
    Ls {
        /// Output format
        #[arg(long, short = 'o', value_name = "FORM", default_value = "table")]
        output: ListFormat,
    },
    /// Back up the PVCs of a namespace now, as `coracle backup now` does, but take no snapshot
    Backup {
        #[command(flatten)]
        selection: ClaimSelection,
        /// Read all stored data back, not only a share, and repair it
        #[arg(long)]
        verify: bool,
        /// Let the retention delete these backups like scheduled ones, as a timer needs; otherwise they stay
        #[arg(long)]
        expire: bool,
    },
    /// List only the backups among the versions of `coracle backup ls`
    Backups {
        /// Only this PVC
        #[arg(value_name = "PVC")]
        claim: Option<String>,
        /// Output format
        #[arg(long, short = 'o', value_name = "FORM", default_value = "table")]
        output: ListFormat,
        #[command(flatten)]
        place: BackupPlaceOptions,
    },
    /// Bring the data of PVCs back from their backups; creates deleted PVCs again
    Restore(RestoreOptions),
    /// Take volumes to another node, with the other PVCs of their pods; restarts those pods
    Move {
        /// Names of PVCs
        #[arg(value_name = "PVC", required_unless_present = "from", conflicts_with = "from")]
        claims: Vec<String>,
        /// Move all volumes of this node
        #[arg(long, value_name = "NODE")]
        from: Option<String>,
        /// The node that gets the volumes
        #[arg(long, value_name = "NODE")]
        to: String,
    },
    /// Start the pods of a lost node or disk from the standby copies of their PVCs; later writes are lost
    Promote {
        /// Names of PVCs
        #[arg(value_name = "PVC", required = true)]
        claims: Vec<String>,
        /// Declare that the lost machine is off, and remove its pods of these PVCs
        #[arg(long)]
        machine_is_off: bool,
        #[command(flatten)]
        place: BackupPlaceOptions,
    },
    /// Take one of a volume's two versions, or the data that a restore has replaced, and set the other aside
    Choose {
        /// Name of the PVC
        #[arg(value_name = "PVC")]
        claim: String,
        /// The node whose directory the pods get
        #[arg(long, value_name = "NODE")]
        node: String,
        #[command(flatten)]
        place: BackupPlaceOptions,
    },
    /// Give PVCs a standby copy, change its settings, or remove it
    Standby(StandbyOptions),
    /// List the directories that were set aside and the data of volumes that no longer exist, and delete them
    Prune {
        /// Only the data of these PVCs
        #[arg(value_name = "PVC")]
        claims: Vec<String>,
        /// Delete without a question
        #[arg(long, short = 'y')]
        yes: bool,
    },
    /// Roll back a move, a restore or a promotion that has not ended
    Cancel {
        /// Name of the PVC
        #[arg(value_name = "PVC")]
        claim: String,
        #[command(flatten)]
        place: BackupPlaceOptions,
    },
    /// Accept a PVC as it is: with lost writes, without an earlier backup, or with an empty directory for missing data;
    /// deletes nothing
    Acknowledge {
        /// Name of the PVC
        #[arg(value_name = "PVC")]
        claim: String,
    },
    /// Let the cluster open all backups in the bucket, also those that were made with another cluster's key
    Unlock {
        /// File with the secret key of the bucket's backups
        #[arg(long, value_name = "FILE")]
        recovery_key: PathBuf,
        #[command(flatten)]
        place: BackupPlaceOptions,
    },
    /// Print the password with which restic opens the backups of a volume
    Password {
        /// Name of the volume, from `coracle backup ls -o json`
        volume: String,
        #[command(flatten)]
        place: BackupPlaceOptions,
    },
    /// Delete all backups of a volume that no longer exists or has opted out
    DeleteBackups {
        /// Name of the volume, from `coracle backup ls -o json`
        volume: String,
        #[command(flatten)]
        place: BackupPlaceOptions,
    },
}

#[derive(Clone, Debug, Args)]
pub struct ClaimSelection {
    /// Names of PVCs
    #[arg(value_name = "PVC", required_unless_present_any = ["all", "all_namespaces"])]
    pub claims: Vec<String>,
    /// All PVCs of the namespace
    #[arg(long, conflicts_with = "claims")]
    pub all: bool,
    /// All PVCs that exist, in all namespaces
    #[arg(long, short = 'A', conflicts_with_all = ["claims", "namespace"])]
    pub all_namespaces: bool,
}

#[derive(Clone, Debug, Args)]
pub struct RestoreOptions {
    /// Names of PVCs
    #[arg(value_name = "PVC", required = true)]
    pub claims: Vec<String>,
    /// Take the last backup up to this time, such as 2030-01-31T14:05:09Z
    #[arg(long, value_name = "TIME", default_value = "latest", value_parser = parse_moment)]
    pub time: RestorePoint,
    /// Take this version from `coracle backup ls`, and set the PVC's data aside: a backup, the standby copy or a directory
    #[arg(long, value_name = "ID", conflicts_with = "time")]
    pub version: Option<String>,
    /// Restore one PVC under this name, and leave the original alone
    #[arg(long = "as", value_name = "PVC", value_parser = parse_claim_name)]
    pub new_name: Option<String>,
    /// The node that gets the volumes [default: each volume's own if it is there, and otherwise another]
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Also restore volumes that have data: restart their pods, and set that data aside
    #[arg(long)]
    pub replace: bool,
    /// Leave the other PVCs of the same pods as they are. Otherwise they go back to the same instant
    #[arg(long)]
    pub alone: bool,
    /// Restore the intact files of a damaged backup, and list the others
    #[arg(long)]
    pub salvage: bool,
    /// Declare that the lost machines of these volumes are off, and remove their pods; needs --replace only to discard a newer standby copy
    #[arg(long)]
    pub machine_is_off: bool,
    #[command(flatten)]
    pub place: BackupPlaceOptions,
}

#[derive(Clone, Debug, Default, Args)]
pub struct StandbyOptions {
    /// Names of PVCs; a promotion needs a copy of each local PVC of the pod
    #[arg(value_name = "PVC", required = true)]
    pub claims: Vec<String>,
    /// Time between two copies, 10s or more [default: the present one, or 5m]
    #[arg(long, value_name = "DURATION")]
    pub interval: Option<String>,
    /// Promote the copy without a person when its volume has been lost for this long; needs a --max-loss
    #[arg(long, value_name = "DURATION")]
    pub promote_after: Option<String>,
    /// Greatest age of a copy that is promoted without a person
    #[arg(long, value_name = "DURATION")]
    pub max_loss: Option<String>,
    /// Leave promotions to a person again
    #[arg(long, conflicts_with_all = ["promote_after", "max_loss"])]
    pub manual: bool,
    /// Stop the copies, and delete the present one
    #[arg(long, conflicts_with_all = ["interval", "promote_after", "max_loss", "manual"])]
    pub off: bool,
}

/// Where the servers keep the backups of volumes.
#[derive(Clone, Debug, Args)]
pub struct BackupPlaceOptions {
    /// Directory for all state
    #[arg(long, short = 'd', value_name = "DIR", env = "CORACLE_DATA_DIR", default_value = "/var/lib/coracle")]
    pub data_dir: PathBuf,
    /// Directory for snapshots, if there is no bucket [default: snapshots in --data-dir]
    #[arg(long, value_name = "DIR")]
    pub snapshot_dir: Option<PathBuf>,
    #[command(flatten)]
    pub bucket: BucketOptions,
}
