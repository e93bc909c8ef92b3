//! Flags of `coracle backup`.

use std::path::PathBuf;

use clap::builder::Resettable::Reset;
use clap::{Args, Subcommand};

use crate::offsite::BucketOptions;
use crate::snapshots::{DrillOptions, ListFormat, SnapshotDirectoryOptions};

#[derive(Clone, Debug, Args)]
pub struct BackupArguments {
    #[command(flatten)]
    pub places: SnapshotDirectoryOptions,
    #[command(subcommand)]
    pub command: BackupCommand,
}

#[derive(Clone, Debug, Subcommand)]
#[allow(clippy::large_enum_variant)] // parsed once
pub enum BackupCommand {
    /// Send backups of everything to an S3 bucket or a disk, take the first one, and write the recovery file; safe to repeat
    Setup(SetupOptions),
    /// Back up the cluster's objects and the data of its PVCs now
    Now(BackupNowOptions),
    /// List the cluster's backups, and the versions of each PVC's data
    #[command(alias = "list")]
    Ls(BackupListOptions),
    /// Try a recovery in a scratch directory, and name what the backups do not cover; changes nothing
    #[command(mut_arg("file", |file| {
        file.required_unless_present(Reset).help("The recovery file, or the directory of the backups. A name from `coracle backup ls` may follow [default: the newest backup]")
    }))]
    Test(DrillOptions),
    /// Delete backups and set-aside data that `coracle backup ls` lists, and free their room; asks first
    Delete(BackupDeleteOptions),
}

#[derive(Clone, Default, Args)]
pub struct SetupOptions {
    /// An existing bucket, with a folder for this cluster: https://HOST/BUCKET/FOLDER, or at Amazon s3://BUCKET/FOLDER.
    /// Or a directory on a disk that this server mounts, such as /mnt/usb/coracle [default: the cluster's present bucket]
    #[arg(value_name = "URL")]
    pub url: Option<String>,
    /// The recovery file. If it exists, its key stays in use
    #[arg(long, value_name = "FILE", default_value = "recovery.key")]
    pub recovery_key: PathBuf,
    /// Access key of the bucket; a terminal asks for it
    #[arg(long, value_name = "KEY", env = "AWS_ACCESS_KEY_ID", hide_env_values = true)]
    pub access_key: Option<String>,
    /// Secret key of the bucket; a terminal asks for it
    #[arg(long, value_name = "KEY", env = "AWS_SECRET_ACCESS_KEY", hide_env_values = true)]
    pub secret_key: Option<String>,
    /// Region of the bucket [default: from the URL or AWS_REGION, or else us-east-1]
    #[arg(long, value_name = "NAME")]
    pub region: Option<String>,
    /// Certificate of a private CA that the S3 server uses
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// The servers' file with keys for Secrets, if they have one [default: that of this server]
    #[arg(long, value_name = "FILE")]
    pub secrets_encryption_key_file: Option<PathBuf>,
}

impl std::fmt::Debug for SetupOptions {
    /// Omits the keys, which the URL can have too.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SetupOptions").field("recovery_key", &self.recovery_key).finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, Default, Args)]
pub struct BackupNowOptions {
    /// Only the namespace of these PVCs, and fail if one of them gets no backup
    #[arg(value_name = "PVC")]
    pub claims: Vec<String>,
    /// Only the PVCs of this namespace
    #[arg(long, short = 'n', value_name = "NAME")]
    pub namespace: Option<String>,
    /// Let this backup expire like a scheduled one, as a timer should; otherwise it stays until you delete it
    #[arg(long)]
    pub expire: bool,
    /// Also read back all stored data of the PVCs, and store damaged parts again
    #[arg(long)]
    pub verify: bool,
}

#[derive(Clone, Debug, Args)]
pub struct BackupListOptions {
    /// Only the versions of this PVC
    #[arg(value_name = "PVC")]
    pub claim: Option<String>,
    /// Only the PVCs of this namespace
    #[arg(long, short = 'n', value_name = "NAME")]
    pub namespace: Option<String>,
    /// Output format
    #[arg(long, short = 'o', value_name = "FORM", default_value = "table")]
    pub output: ListFormat,
    /// The recovery file, which names the bucket on a machine that is no server
    #[arg(long, value_name = "FILE")]
    pub recovery_key: Option<PathBuf>,
    #[command(flatten)]
    pub bucket: BucketOptions,
}

#[derive(Clone, Debug, Args)]
pub struct BackupDeleteOptions {
    /// From `coracle backup ls`: the name of a backup of all objects, or the VERSION of a PVC
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,
    /// Look for versions only in this namespace
    #[arg(long, short = 'n', value_name = "NAME")]
    pub namespace: Option<String>,
    /// Do not ask
    #[arg(long, short = 'y')]
    pub yes: bool,
    #[command(flatten)]
    pub bucket: BucketOptions,
}
