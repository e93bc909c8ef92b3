//! Flags for backups in an S3 bucket, or on a disk that takes its place.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use clap::builder::Resettable::Reset;
use clap::{Args, Command, FromArgMatches as _};
use jiff::Timestamp;
use offsite::timelines::TimelineId;
use offsite::{AgeRecipient, Bucket, BucketLookup, DiskAddress, OffsiteTarget, RecoveryKey};

use crate::parsers::parse_duration;
use crate::recovery_file::{RecoveryFile, RecoverySettings, flag_value};
use crate::scope::{CLUSTER_BUCKET, CLUSTER_LOOPS};

/// The bucket, for servers and for `coracle snapshot`.
#[derive(Clone, Args)]
#[command(next_help_heading = "Backups off site")]
pub struct BucketOptions {
    /// Keep snapshots in an S3 bucket too
    #[arg(long, alias = "s3", add = CLUSTER_BUCKET)]
    pub etcd_s3: bool,
    /// Host and port of the S3 server, or file://SERVER/DIR for a directory on a disk of that server
    #[arg(long, alias = "s3-endpoint", value_name = "HOST", default_value = "s3.amazonaws.com")]
    #[arg(add = CLUSTER_BUCKET)]
    pub etcd_s3_endpoint: String,
    /// CA certificates of that server, besides the system's
    #[arg(long, alias = "s3-endpoint-ca", value_name = "FILE", add = CLUSTER_BUCKET.file())]
    etcd_s3_endpoint_ca: Option<PathBuf>,
    /// Do not verify that server's certificate
    #[arg(long, alias = "s3-skip-ssl-verify", add = CLUSTER_BUCKET)]
    etcd_s3_skip_ssl_verify: bool,
    /// Use HTTP without TLS
    #[arg(long, alias = "s3-insecure", add = CLUSTER_BUCKET)]
    etcd_s3_insecure: bool,
    /// Name of the bucket
    #[arg(long, alias = "s3-bucket", value_name = "NAME", add = CLUSTER_BUCKET)]
    etcd_s3_bucket: Option<String>,
    /// Where requests name the bucket: dns (BUCKET.HOST), path (HOST/BUCKET), or auto, which is path except at Alibaba Cloud
    #[arg(long, alias = "s3-bucket-lookup-type", value_name = "TYPE", default_value = "auto")]
    #[arg(add = CLUSTER_BUCKET)]
    etcd_s3_bucket_lookup_type: BucketLookup,
    /// Folder in the bucket; each cluster needs its own
    #[arg(long, alias = "s3-folder", value_name = "PATH", add = CLUSTER_BUCKET)]
    etcd_s3_folder: Option<String>,
    /// Region of the bucket
    #[arg(long, alias = "s3-region", value_name = "NAME", default_value = "us-east-1", add = CLUSTER_BUCKET)]
    etcd_s3_region: String,
    /// Access key
    #[arg(long, alias = "s3-access-key", value_name = "KEY", env = "AWS_ACCESS_KEY_ID", hide_env_values = true)]
    #[arg(add = CLUSTER_BUCKET.secret())]
    etcd_s3_access_key: Option<String>,
    /// Secret key
    #[arg(long, alias = "s3-secret-key", value_name = "KEY", env = "AWS_SECRET_ACCESS_KEY", hide_env_values = true)]
    #[arg(add = CLUSTER_BUCKET.secret())]
    etcd_s3_secret_key: Option<String>,
    /// Session token of temporary keys
    #[arg(long, alias = "s3-session-token", value_name = "TOKEN", env = "AWS_SESSION_TOKEN", hide_env_values = true)]
    #[arg(add = CLUSTER_BUCKET.secret())]
    etcd_s3_session_token: Option<String>,
    /// Time limit of one transfer
    #[arg(long, alias = "s3-timeout", value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    #[arg(add = CLUSTER_LOOPS.spreading())]
    etcd_s3_timeout: Duration,
    #[arg(skip)]
    pub is_read_only: bool,
}

impl std::fmt::Debug for BucketOptions {
    /// Omits the keys.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BucketOptions").field("bucket", &self.etcd_s3_bucket).finish_non_exhaustive()
    }
}

impl BucketOptions {
    /// Takes nothing from the variables of this process.
    pub fn of(settings: &RecoverySettings) -> anyhow::Result<Self> {
        let command = Self::augment_args(Command::new("bucket")).mut_args(|flag| flag.env(Reset)).no_binary_name(true);
        let mut arguments = Vec::new();
        for flag in command.get_arguments() {
            let Some((key, text)) = flag.get_long().and_then(|key| settings.get_key_value(key)) else { continue };
            if flag.get_action().takes_values() {
                arguments.push(format!("--{key}={}", flag_value(key, text)?));
            } else if text == "true" {
                arguments.push(format!("--{key}"));
            }
        }

        let parsed = command.try_get_matches_from(arguments).and_then(|matches| Self::from_arg_matches(&matches));
        parsed.map_err(|error| anyhow!(crate::config_keys::summary(&error)))
    }

    /// The directory that takes the place of a bucket.
    pub fn disk(&self) -> Option<DiskAddress> {
        DiskAddress::parse(&self.etcd_s3_endpoint).filter(|_| self.etcd_s3)
    }

    fn session_token(&self) -> Option<String> {
        self.etcd_s3_session_token.clone().filter(|token| !token.is_empty())
    }

    /// The machine of a rehearsal only reads the bucket.
    pub fn for_data_dir(&self, data_dir: &Path) -> Self {
        Self { is_read_only: backup::rehearsal::is_marked(data_dir), ..self.clone() }
    }

    /// The keys of a configuration file that give the `server` of this machine this bucket. They include the secret key.
    pub fn as_settings(&self, server: &str) -> Vec<(&'static str, String)> {
        if let Some(disk) = self.disk() {
            let own = DiskAddress { server: Some(server.to_owned()), ..disk };
            return vec![("etcd-s3", true.to_string()), ("etcd-s3-endpoint", own.to_string())];
        }

        let authority = self.etcd_s3_endpoint_ca.as_ref().and_then(|file| std::path::absolute(file).ok());
        let all = [
            ("etcd-s3", Some(self.etcd_s3.to_string())),
            ("etcd-s3-endpoint", Some(self.etcd_s3_endpoint.clone())),
            ("etcd-s3-endpoint-ca", authority.map(|file| file.display().to_string())),
            ("etcd-s3-skip-ssl-verify", Some(self.etcd_s3_skip_ssl_verify.to_string())),
            ("etcd-s3-insecure", Some(self.etcd_s3_insecure.to_string())),
            ("etcd-s3-bucket", self.etcd_s3_bucket.clone()),
            ("etcd-s3-bucket-lookup-type", Some(format!("{:?}", self.etcd_s3_bucket_lookup_type).to_lowercase())),
            ("etcd-s3-folder", self.etcd_s3_folder.clone()),
            ("etcd-s3-region", Some(self.etcd_s3_region.clone())),
            ("etcd-s3-access-key", self.etcd_s3_access_key.clone()),
            ("etcd-s3-secret-key", self.etcd_s3_secret_key.clone()),
            ("etcd-s3-session-token", self.session_token()),
        ];
        all.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
    }

    /// `None` without `--etcd-s3`.
    pub fn open(&self) -> anyhow::Result<Option<Bucket>> {
        if !self.etcd_s3 {
            return Ok(None);
        }
        let bucket = match self.disk() {
            Some(disk) => Bucket::on_disk(disk, self.etcd_s3_timeout)?,
            None => self.open_s3()?,
        };
        Ok(Some(if self.is_read_only { bucket.read_only() } else { bucket }))
    }

    fn open_s3(&self) -> anyhow::Result<Bucket> {
        let needed = |value: &Option<String>, flag: &str| {
            value.clone().filter(|value| !value.is_empty()).with_context(|| format!("--etcd-s3 needs --etcd-s3-{flag}"))
        };
        let read =
            |file: &PathBuf| std::fs::read(file).with_context(|| format!("--etcd-s3-endpoint-ca {}", file.display()));
        let settings = offsite::S3Settings {
            endpoint: self.etcd_s3_endpoint.clone(),
            bucket: needed(&self.etcd_s3_bucket, "bucket")?,
            lookup: self.etcd_s3_bucket_lookup_type,
            directory: self.etcd_s3_folder.clone().unwrap_or_default(),
            region: self.etcd_s3_region.clone(),
            access_key: needed(&self.etcd_s3_access_key, "access-key")?,
            secret_key: needed(&self.etcd_s3_secret_key, "secret-key")?,
            session_token: self.session_token(),
            authority: self.etcd_s3_endpoint_ca.as_ref().map(read).transpose()?,
            verifies: !self.etcd_s3_skip_ssl_verify,
            is_plain_http: self.etcd_s3_insecure,
            timeout: self.etcd_s3_timeout,
        };
        Bucket::open(&settings).context("--etcd-s3")
    }
}

/// What a server sends to the bucket.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Backups off site")]
pub struct OffsiteOptions {
    #[command(flatten)]
    pub bucket: BucketOptions,
    /// Public key (age1...) for which backups in the bucket are encrypted; may be repeated. `coracle backup setup`
    /// creates one
    #[arg(long, value_name = "KEY", value_delimiter = ',', value_parser = RecipientParser)]
    #[arg(add = CLUSTER_LOOPS.spreading())]
    snapshot_recipient: Vec<AgeRecipient>,
    /// Number of this server's scheduled snapshots that the bucket keeps; 0 keeps all [default: --snapshot-retention]
    #[arg(long, value_name = "COUNT", add = CLUSTER_LOOPS.spreading())]
    pub etcd_s3_retention: Option<usize>,
    /// Send all changes to the bucket too, for `coracle recover --to`
    #[arg(long, add = CLUSTER_LOOPS.spreading())]
    pub log_archive: bool,
    /// Longest time that a change waits for its upload
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = parse_duration)]
    #[arg(add = CLUSTER_LOOPS.spreading())]
    pub log_archive_interval: Duration,
    /// How far back a point-in-time recovery can go
    #[arg(long, value_name = "DURATION", default_value = "72h", value_parser = parse_duration)]
    #[arg(add = CLUSTER_LOOPS.spreading())]
    pub log_archive_retention: Duration,
}

/// Unlike the usual parser, it does not repeat a wrong value, which may be the secret key.
#[derive(Clone)]
struct RecipientParser;

impl clap::builder::TypedValueParser for RecipientParser {
    type Value = AgeRecipient;

    fn parse_ref(
        &self,
        _: &clap::Command,
        _: Option<&clap::Arg>,
        text: &std::ffi::OsStr,
    ) -> Result<AgeRecipient, clap::Error> {
        let wrong =
            |why| clap::Error::raw(clap::error::ErrorKind::InvalidValue, format!("--snapshot-recipient: {why}\n"));
        text.to_string_lossy().parse().map_err(wrong)
    }
}

impl OffsiteOptions {
    pub fn open(&self) -> anyhow::Result<Option<OffsiteTarget>> {
        let Some(bucket) = self.bucket.open()? else {
            if self.log_archive || !self.snapshot_recipient.is_empty() {
                bail!(
                    "--log-archive and --snapshot-recipient need --etcd-s3; snapshots on this machine are not encrypted"
                );
            }
            return Ok(None);
        };
        if self.snapshot_recipient.is_empty() {
            bail!(
                "--etcd-s3 needs --snapshot-recipient, because snapshots have the cluster's keys; `coracle backup setup URL` sets both on a running server"
            );
        }
        Ok(Some(OffsiteTarget::new(bucket, self.snapshot_recipient.clone().into())))
    }

    /// The time between the leader's checks of the bucket: a minute, or less if the log archive is faster than usual.
    pub fn check_interval(&self) -> Duration {
        self.log_archive_interval.saturating_mul(4).clamp(Duration::from_secs(4), Duration::from_secs(60))
    }
}

/// A snapshot, or a moment in the log archive.
#[derive(Clone, Debug, Args)]
pub struct SourceOptions {
    /// Snapshot file, or a name from `coracle snapshot ls`
    #[arg(required_unless_present = "to", conflicts_with = "to")]
    pub file: Option<PathBuf>,
    /// Take the state at a point in time from the log archive: a time such as 2030-01-31T14:05:09Z, or latest
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    pub to: Option<RestorePoint>,
    /// With --to: take this timeline from `coracle snapshot lines`, if the bucket has several
    #[arg(long, value_name = "ID", conflicts_with = "file")]
    pub line: Option<TimelineId>,
    /// The recovery file of `coracle backup setup`, or a file with only the secret key
    #[arg(long, value_name = "FILE")]
    pub recovery_key: Option<PathBuf>,
    #[command(flatten)]
    pub bucket: BucketOptions,
}

/// `None` for the latest.
#[derive(Clone, Copy, Debug)]
pub struct RestorePoint(pub Option<Timestamp>);

pub(crate) fn parse_moment(text: &str) -> Result<RestorePoint, &'static str> {
    let why = "not a time with a zone, such as 2030-01-31T14:05:09Z or 2030-01-31T15:05:09+01:00, nor `latest`";
    if text == "latest" {
        Ok(RestorePoint(None))
    } else {
        text.parse().map(|time| RestorePoint(Some(time))).map_err(|_| why)
    }
}

impl SourceOptions {
    pub fn recovery_key(&self) -> anyhow::Result<RecoveryKey> {
        let file = self
            .recovery_key
            .as_ref()
            .context("these backups are encrypted: give their recovery file with --recovery-key FILE")?;
        read_recovery_key(file)
    }
}

pub fn read_recovery_key(file: &Path) -> anyhow::Result<RecoveryKey> {
    Ok(RecoveryFile::read(file).with_context(|| format!("--recovery-key {}", file.display()))?.key)
}
