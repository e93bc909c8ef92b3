//! The flags of a recovery, with the bucket, the key and the cluster that they name.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use admin_api::paths::{SERVERS_PATH, SNAPSHOTS_PATH};
use admin_api::servers::ServerList;
use admin_api::snapshots::SnapshotList;
use anyhow::{Context as _, ensure};
use backup::Archive;
use backup::keeper::snapshot_directory;
use client::{Client, raw};
use config::joining::AdminOptions;
use config::offsite::read_recovery_key;
use config::recover::RecoverOptions;
use jiff::Timestamp;
use offsite::{Bucket, RecoveryKey};
use volume_relay::BackupPlace;

use crate::admin;
use crate::snapshot::source::open_bucket;

const ANSWER_LIMIT: Duration = Duration::from_secs(30);

pub struct RecoveryRequest {
    pub options: RecoverOptions,
    pub bucket: Option<Bucket>,
    pub key: Option<RecoveryKey>,
}

/// A cluster whose server is ready.
pub struct RunningCluster {
    pub client: Client,
    pub id: u64,
    pub is_rehearsal: bool,
}

impl RecoveryRequest {
    pub fn open(mut options: RecoverOptions) -> anyhow::Result<Self> {
        options.source.bucket.is_read_only = true;
        options.places.data_dir = std::path::absolute(&options.places.data_dir).context("--data-dir")?;
        let bucket = open_bucket(&options.source.bucket)?;
        let key = options.source.recovery_key.as_deref().map(read_recovery_key).transpose()?;

        let request = Self { options, bucket, key };
        ensure!(request.time() <= Some(Timestamp::now()), "--to: that time has not come yet");
        Ok(request)
    }

    pub fn data_dir(&self) -> &Path {
        &self.options.places.data_dir
    }

    pub fn snapshot_directory(&self) -> PathBuf {
        snapshot_directory(self.data_dir(), self.options.places.snapshot_dir.as_deref())
    }

    pub fn backup_place(&self) -> BackupPlace {
        BackupPlace::new(self.bucket.clone().map(Into::into), self.snapshot_directory())
    }

    /// The moment to which objects and data go back. `None` asks for the newest data.
    pub fn time(&self) -> Option<Timestamp> {
        self.options.source.to?.0
    }

    /// The same text for all runs that ask for the same state. It is empty for the newest one.
    pub fn goal(&self) -> String {
        let source = &self.options.source;
        let parts = [
            source.file.as_ref().map(|file| file.display().to_string()),
            self.time().map(|time| format!("--to {time}")),
            source.line.map(|line| format!("--line {line}")),
        ];
        Vec::from_iter(parts.into_iter().flatten()).join(" ")
    }

    pub fn secret_keys(&self, archive: &Archive) -> anyhow::Result<pki::SecretKeys> {
        Ok(pki::KeySet::secret_keys_in(&archive.files, self.options.secrets_encryption_key_file.as_deref())?)
    }

    fn admin(&self) -> AdminOptions {
        AdminOptions { config: None, kubeconfig: self.options.places.kubeconfig.clone() }
    }

    /// A server answers this without a quorum too.
    pub async fn servers(&self) -> anyhow::Result<ServerList> {
        in_time(admin::get(&self.admin(), SERVERS_PATH)).await
    }

    pub async fn connect(&self) -> anyhow::Result<RunningCluster> {
        let is_rehearsal = self.servers().await?.rehearsal;
        let client = admin::connect(&self.admin()).await?;
        in_time(async { raw::get(&client, "/readyz").await.ok().context("the server is not ready") }).await?;

        let snapshots: SnapshotList = in_time(admin::get(&self.admin(), SNAPSHOTS_PATH)).await?;
        Ok(RunningCluster { client, id: snapshots.cluster.unwrap_or_default(), is_rehearsal })
    }

    /// Asks about the printed plan. Returns false for a dry run, and fails unless the answer is yes.
    pub fn confirm(&self) -> anyhow::Result<bool> {
        if self.options.dry_run {
            println!("This was a dry run: nothing was changed.");
            return Ok(false);
        }

        if !self.options.yes {
            ensure!(std::io::stdin().is_terminal(), "nothing was changed: without a terminal, only --yes confirms");
            ensure!(crate::ask("Recover?"), "nothing was changed");
        }
        Ok(true)
    }
}

async fn in_time<T>(request: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::time::timeout(ANSWER_LIMIT, request).await.context("the server does not answer")?
}
