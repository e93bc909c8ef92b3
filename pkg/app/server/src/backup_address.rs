//! Notices backups that would end with the cluster: a bucket inside it, or a directory without a disk of its own.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use admin_api::problem::{Problem, area};
use backup::disk::SnapshotDisk;
use backup::keeper::snapshot_directory;
use backup_coverage::{BucketEndpoint, InnerBucket};
use client::Client;
use component_base::task::spawn_blocking;
use config::ServerOptions;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use volume_api::volume::LocalVolume;

use crate::context::ServerContext;

/// Less than another server waits for the answer.
const LIMIT: Duration = Duration::from_secs(4);
/// The controller asks at each change of a volume or of its pods.
const REUSE: Duration = Duration::from_secs(30);

/// Finds out where the bucket's address leads.
pub struct BucketLocator {
    admin: Client,
    server: String,
    url: String,
    vip: Option<IpAddr>,
    last: Mutex<Option<(Instant, Option<InnerBucket>)>>,
}

impl BucketLocator {
    /// `None` without a bucket that this server writes to.
    pub fn new(context: &ServerContext, admin: &Client) -> Option<Self> {
        let options = context.current_options();
        let bucket = options.offsite.bucket.open().ok()?.filter(|_| !options.is_rehearsal)?;
        Some(Self {
            admin: admin.clone(),
            server: context.node_name.clone(),
            url: bucket.url().to_owned(),
            vip: options.virtual_addresses.vip,
            last: Mutex::default(),
        })
    }

    async fn locate(&self) -> kube::Result<Option<InnerBucket>> {
        let mut last = self.last.lock().await;
        if let Some((_, found)) = last.as_ref().filter(|(time, _)| time.elapsed() < REUSE) {
            return Ok(found.clone());
        }

        let found = match BucketEndpoint::resolve(&self.url, Some(&self.server)).await {
            Some(endpoint) => InnerBucket::read(&self.admin, endpoint, self.vip).await?,
            None => None,
        };
        *last = Some((Instant::now(), found.clone()));
        Ok(found)
    }

    /// A volume keeps its answer while it has no pod, as during a restart of the S3 server.
    pub async fn is_in(self: Arc<Self>, volume: LocalVolume) -> kube::Result<bool> {
        let Some(bucket) = self.locate().await? else { return Ok(false) };
        Ok(bucket.is_stored_in(&self.admin, &volume.claim).await?.unwrap_or(volume.record.holds_bucket))
    }

    pub async fn problem(&self) -> Option<Problem> {
        let Ok(Ok(found)) = timeout(LIMIT, self.locate()).await else {
            return Some(Problem::unchecked(
                area::BACKUPS,
                "the bucket's address",
                "the server does not list its objects",
            ));
        };
        Some(Problem::new(area::BACKUPS, "BucketInsideCluster", "", found?.to_string(), InnerBucket::REMEDY))
    }
}

/// `None` for the usual directory, which is part of the data directory, and for a rehearsal, which only reads.
pub fn chosen_disk(options: &ServerOptions) -> Option<SnapshotDisk> {
    let data_dir = &options.common.data_dir;
    let directory = options.snapshots.snapshot_dir.as_deref().filter(|_| !options.is_rehearsal)?;
    (directory != snapshot_directory(data_dir, None)).then(|| SnapshotDisk::new(directory, data_dir))
}

/// The problem of a server whose only backups are in its `snapshot-dir`.
pub async fn disk_problem(context: &ServerContext) -> Option<Problem> {
    let options = context.current_options();
    let disk = chosen_disk(&options).filter(|_| !options.offsite.bucket.etcd_s3)?;
    let server = context.node_name.clone();
    let what = format!("the directory {} of {server}", disk.directory().display());
    match timeout(LIMIT, spawn_blocking(move || judge_disk(&disk, &server))).await {
        Ok(Ok(problem)) => problem,
        _ => Some(Problem::unchecked(area::BACKUPS, &what, "its disk does not answer")),
    }
}

fn judge_disk(disk: &SnapshotDisk, server: &str) -> Option<Problem> {
    let directory = disk.directory().display();
    if disk.check().is_err() {
        let message = format!("server {server}: the disk of {directory} is not mounted, so it makes no backups");
        let remedy = format!("Mount the disk on {server}. To start a new one, run `coracle backup setup {directory}`.");
        return Some(Problem::new(area::BACKUPS, "BackupDiskNotMounted", server, message, &remedy).failing_status());
    }

    let message = format!("server {server}: {directory} is on the system disk, so its backups end with the machine");
    let remedy = "Mount another disk there, or run `coracle backup setup` with a bucket or with another directory.";
    disk.is_on_system_disk().then(|| Problem::new(area::BACKUPS, "BackupsOnSystemDisk", server, message, remedy))
}
