//! Measures the progress of a pull, and notices when it has stalled.
//!
//! CRI reports no progress. But containerd files everything that a call writes under the lease in the call's headers, so
//! a lease for each pull shows its manifest and its downloads. There are no events for the bytes of a download.

use std::fmt;
use std::time::Duration;

use component_base::task;
use cri::containerd::{CONFIG_REFERENCE, Containerd, Descriptor, Lease};
use kubelet_base::backoff::go_duration;
use tokio::time::{Instant, sleep, timeout};

use crate::import::oci::{descriptor, list};
use crate::peers::tree;

const MEASURE_INTERVAL: Duration = Duration::from_secs(4);
/// The default of containerd's `image_pull_progress_timeout`, which 1.6 lacks. Downloads advance in steps of 1 MiB.
const NETWORK_STALL_MAX: Duration = Duration::from_secs(300);
/// The time to unpack one layer, which may be huge and go to an SD card.
const UNPACK_STALL_MAX: Duration = Duration::from_secs(6 * 3600);
const LEASE_PREFIX: &str = "coracle-pull-";
/// Only matters if no kubelet returns to end the lease.
const LEASE_LIFETIME: Duration = Duration::from_secs(30 * 24 * 3600);
/// How long the data of an interrupted pull waits for the next attempt: twice the longest back-off.
const RESUME_WINDOW: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullProgress {
    Resolving,
    Downloading {
        bytes: u64,
        total: u64,
    },
    /// Nothing is being downloaded. The number of snapshots grows with each layer.
    Unpacking {
        snapshots: usize,
    },
}

impl fmt::Display for PullProgress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mebibytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        match *self {
            Self::Resolving => write!(out, "waiting for the registry"),
            Self::Downloading { bytes, total } => {
                write!(out, "downloaded {:.1} of {:.1} MiB", mebibytes(bytes), mebibytes(total))
            }
            Self::Unpacking { .. } => write!(out, "unpacking the layers"),
        }
    }
}

impl PullProgress {
    fn stall_max(self) -> Duration {
        if matches!(self, Self::Unpacking { .. }) { UNPACK_STALL_MAX } else { NETWORK_STALL_MAX }
    }
}

#[derive(Clone, Debug, thiserror::Error)]
#[error("the pull made no progress for {limit} ({0})", limit = go_duration(.0.stall_max()))]
pub struct StalledPull(PullProgress);

/// Publishes the results of `measure` until they have stayed the same for too long.
pub async fn until_stalled<F>(measure: impl Fn() -> F, publish: impl Fn(PullProgress)) -> StalledPull
where
    F: Future<Output = Result<PullProgress, cri::Error>>,
{
    let mut last = PullProgress::Resolving;
    let mut since = Instant::now();
    while since.elapsed() < last.stall_max() {
        publish(last);
        sleep(MEASURE_INTERVAL).await;
        match timeout(NETWORK_STALL_MAX, measure()).await {
            Ok(Ok(progress)) if progress != last => {
                last = progress;
                since = Instant::now();
            }
            Ok(Err(error)) => tracing::debug!(%error, "cannot measure the progress of a pull"),
            _ => {}
        }
    }
    StalledPull(last)
}

/// The lease of one pull. Dropping it frees the data that no image refers to.
pub struct PullLease {
    containerd: Containerd,
    pub lease: Lease,
    kept_for: Duration,
}

impl PullLease {
    /// `None` if the runtime is not containerd.
    pub async fn begin(containerd: Option<&Containerd>) -> Result<Option<Self>, cri::Error> {
        let Some(containerd) = containerd.cloned() else { return Ok(None) };
        let id = format!("{LEASE_PREFIX}{:016x}", rand::random::<u64>());
        let expires = apimachinery::time::format(jiff::Timestamp::now() + LEASE_LIFETIME);
        match timeout(NETWORK_STALL_MAX, containerd.begin_lease(&id, &expires)).await {
            Ok(Ok(lease)) => Ok(Some(Self { containerd, lease, kept_for: Duration::ZERO })),
            Ok(Err(cri::Error::Unimplemented(_))) => Ok(None),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(cri::Error::DeadlineExceeded(NETWORK_STALL_MAX)),
        }
    }

    /// Takes over the leases of an earlier kubelet. No pull may have begun yet.
    pub async fn adopt_all(containerd: &Containerd) -> Result<(), cri::Error> {
        for lease in containerd.leases(LEASE_PREFIX).await? {
            drop(Self { containerd: containerd.clone(), lease, kept_for: RESUME_WINDOW });
        }
        Ok(())
    }

    /// Lets the next attempt continue where this one stopped.
    pub fn keep_for_next_attempt(mut self) {
        self.kept_for = RESUME_WINDOW;
    }

    pub async fn measure(&self) -> Result<PullProgress, cri::Error> {
        let leased = self.containerd.leased(&self.lease).await?;
        let Some(blobs) = self.blobs_of_manifest(&leased.blobs).await? else { return Ok(PullProgress::Resolving) };
        // Those of all pulls, because this one may wait for a layer that another image shares.
        let downloads = self.containerd.unfinished_blobs().await?;
        let mut bytes = 0u64;
        let mut total = 0u64;
        let mut is_downloading = false;
        for blob in blobs {
            let size = blob.size.unsigned_abs();
            total = total.saturating_add(size);
            if self.containerd.has_blob(&blob.digest).await? {
                bytes = bytes.saturating_add(size);
                continue;
            }
            for (_, written) in downloads.iter().filter(|(reference, _)| reference.ends_with(&blob.digest)) {
                bytes = bytes.saturating_add(*written);
                is_downloading = true;
            }
        }
        Ok(if is_downloading {
            PullProgress::Downloading { bytes, total }
        } else {
            PullProgress::Unpacking { snapshots: leased.snapshots }
        })
    }

    /// The config and the layers, once a manifest is among `digests`.
    async fn blobs_of_manifest(&self, digests: &[String]) -> Result<Option<Vec<Descriptor>>, cri::Error> {
        let mut blobs = Vec::new();
        for digest in digests {
            if self.containerd.blob_labels(digest).await?.is_some_and(|labels| labels.contains_key(CONFIG_REFERENCE)) {
                let bytes = tree::document(self.containerd.read_blob(digest).await?).await.unwrap_or_default();
                let manifest: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
                blobs.extend(list(&manifest, "layers").chain(manifest.get("config")).flat_map(descriptor));
            }
        }
        Ok(Some(blobs).filter(|blobs| !blobs.is_empty()))
    }
}

impl Drop for PullLease {
    fn drop(&mut self) {
        let containerd = self.containerd.clone();
        let lease = self.lease.clone();
        let kept_for = self.kept_for;
        task::spawn(async move {
            sleep(kept_for).await;
            while let Err(error) = containerd.end_lease(lease.clone()).await
                && !error.is_not_found()
            {
                tracing::debug!(%error, "cannot end the lease of a pull, retrying");
                sleep(RESUME_WINDOW).await;
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The minute in which a pull is given up, for its progress in each minute.
    async fn last_minute(progress: impl Fn(u64) -> PullProgress) -> u64 {
        let started = Instant::now();
        let minute = || started.elapsed().as_secs() / 60;
        until_stalled(|| std::future::ready(Ok(progress(minute()))), |_| {}).await;
        minute()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_lack_of_progress_ends_a_pull() {
        assert_eq!(last_minute(|_| PullProgress::Resolving).await, 5);
        assert_eq!(last_minute(|minute| PullProgress::Downloading { bytes: minute.min(200), total: 999 }).await, 205);
        assert_eq!(last_minute(|_| PullProgress::Unpacking { snapshots: 1 }).await, 360);
    }
}
