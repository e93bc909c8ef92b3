//! What the caller of a recovery provides: the backups, the cluster, and somebody who watches.

use std::path::PathBuf;
use std::time::Duration;

use admin_api::servers::ServerList;
use async_trait::async_trait;
use backup::Archive;
use client::Client;
use import::ClusterApi;
use offsite::timelines::TimelineId;
use offsite::{Bucket, RecoveryKey};
use volume_api::volume_operation::VolumeOperation;
use volume_relay::BackupPlace;

use crate::error::RecoveryError;

pub struct RecoveryContext {
    /// This machine's directory of snapshots.
    pub snapshots: PathBuf,
    pub bucket: Option<Bucket>,
    pub key: Option<RecoveryKey>,
    /// One of several clusters in the bucket.
    pub timeline: Option<TimelineId>,
    pub secret_key_file: Option<PathBuf>,
    /// A person has declared that the lost machines are off.
    pub machine_is_off: bool,
    pub observer: Box<dyn RecoveryObserver>,
}

/// A cluster whose server is ready.
pub struct RunningCluster {
    pub client: Client,
    pub api: ClusterApi,
    pub id: u64,
    pub servers: ServerList,
    /// The directory of snapshots of the server that answers.
    pub snapshots: PathBuf,
    /// The server that answers is on this machine.
    pub is_local: bool,
}

#[async_trait(?Send)]
pub trait RecoveryObserver {
    fn report(&self, step: &str);
    fn warn(&self, problem: &str);
    /// Creates the operations, and returns their last states in the same order.
    async fn run(&self, client: &Client, wanted: Vec<VolumeOperation>) -> Result<Vec<VolumeOperation>, RecoveryError>;
    /// Keeps existing operations up to date until all have ended.
    async fn follow(&self, client: &Client, operations: &mut [VolumeOperation]) -> Result<(), RecoveryError>;
}

impl RecoveryContext {
    pub fn backup_place(&self) -> BackupPlace {
        BackupPlace::new(self.bucket.clone().map(Into::into), self.snapshots.clone())
    }

    pub fn secret_keys(&self, archive: &Archive) -> Result<pki::SecretKeys, RecoveryError> {
        Ok(pki::KeySet::secret_keys_in(&archive.files, self.secret_key_file.as_deref())?)
    }

    /// Whether the bucket may have states that cannot be read.
    pub fn lacks_key(&self) -> bool {
        self.bucket.is_some() && self.key.is_none()
    }
}

/// The time for which a recovery looks again and again at disks, machines or the bucket, which have no watch.
pub(crate) struct Patience {
    begun: tokio::time::Instant,
    limit: Duration,
}

impl Patience {
    pub fn of(limit: Duration) -> Self {
        Self { begun: tokio::time::Instant::now(), limit }
    }

    /// Pauses, unless the time is over. Long waits look less often.
    pub async fn lasts(&self) -> bool {
        let waited = self.begun.elapsed();
        if waited < self.limit {
            tokio::time::sleep((waited / 20).clamp(Duration::from_millis(500), Duration::from_secs(5))).await;
        }
        waited < self.limit
    }
}
