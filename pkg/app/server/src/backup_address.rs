//! Notices a bucket inside the cluster, whose backups would end with it.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use admin_api::problem::{Problem, area};
use backup_coverage::{BucketEndpoint, InnerBucket};
use client::Client;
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
    /// `None` without an S3 bucket that this server writes to.
    pub fn new(context: &ServerContext, admin: &Client) -> Option<Self> {
        let options = context.current_options();
        let bucket = options.offsite.bucket.open().ok()?.filter(|it| it.disk().is_none() && !options.is_rehearsal)?;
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
