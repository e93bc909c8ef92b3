//! The images of the node itself, apart from any pod: the sandbox image, `agent/images`, and changes made by others.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use component_base::task;
use cri::containerd::Containerd;
use cri::{RuntimeService, v1};
use futures::StreamExt as _;
use jiff::Timestamp;
use kubelet_base::backoff::KeyedBackoff;
use kubelet_base::warn_once;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::ImageManager;
use super::progress::PullLease;
use super::pulls::{ImagePullRequest, PullError};
use crate::{import, pause};

/// CRI learns of an image from the same event as we do, and may be later. So pods look again after each of these pauses.
const RECHECKS: [Duration; 4] =
    [Duration::from_millis(100), Duration::from_millis(400), Duration::from_secs(2), Duration::from_secs(8)];
const RESUBSCRIBE: Duration = Duration::from_secs(1);
pub(super) const EVENTS_AT_ONCE: usize = 256;
pub(super) const CONTAINERD_TIMEOUT: Duration = Duration::from_secs(120);
/// containerd gives this label to the blobs that it pulls, with the registry at its end.
const SOURCE_LABEL: &str = "containerd.io/distribution.source.";

#[derive(Debug, thiserror::Error)]
pub enum SandboxImageError {
    #[error("importing the pause image: {0}")]
    Import(#[from] import::Error),
    #[error("failed to get sandbox image \"{0}\": {1}")]
    Pull(String, PullError),
}

impl ImageManager {
    /// Prepares the runtime, before the first pod starts.
    pub async fn prepare(&self, runtime: &dyn RuntimeService, boot_id: &str) -> Result<(), import::Error> {
        self.recover_from_power_cut(runtime, boot_id).await;
        if let Some(containerd) = &self.sources.containerd
            && let Ok(Err(error)) = timeout(CONTAINERD_TIMEOUT, PullLease::adopt_all(containerd)).await
        {
            tracing::debug!(%error, "cannot list the leases of earlier pulls");
        }
        self.restore_pause().await
    }

    /// Ensures that the private containerd has its sandbox image. Its own pull would lack the node's logins.
    pub async fn ensure_sandbox_image(self: &Arc<Self>) -> Result<(), SandboxImageError> {
        self.restore_pause().await?;
        match self.sources.private.as_ref().and_then(crate::containerd::ContainerdOptions::sandbox_image) {
            Some(image) if image != pause::IMAGE => {
                self.pull_if_missing(&image).await.map_err(|error| SandboxImageError::Pull(image, error))
            }
            _ => Ok(()),
        }
    }

    async fn restore_pause(&self) -> Result<(), import::Error> {
        // Other runtimes are configured with their own sandbox image.
        let (Some(containerd), Some(_)) = (&self.sources.containerd, &self.sources.private) else { return Ok(()) };
        let restored = timeout(CONTAINERD_TIMEOUT, import::pause(containerd, &*self.service, &self.restoring)).await;
        restored.map_err(|_| cri::Error::DeadlineExceeded(CONTAINERD_TIMEOUT))?
    }

    async fn pull_if_missing(self: &Arc<Self>, image: &str) -> Result<(), PullError> {
        if self.find(image).await?.is_none() {
            let request = ImagePullRequest { image: image.to_owned(), ..ImagePullRequest::default() };
            self.pull(&request, |progress| tracing::info!(image, %progress, "pulling an image for the node")).await?;
            tracing::info!(image, "pulled an image for the node");
        }
        Ok(())
    }

    /// Wakes the pods whose images arrive, by whatever program, restores the pause image, and brings new layers to the disk.
    /// Never ends.
    pub async fn follow_runtime(&self, boot_id: &str) {
        if let Some(containerd) = &self.sources.containerd {
            tokio::join!(
                stay_subscribed(|| self.follow_events(containerd)),
                stay_subscribed(|| self.sync_new_layers(containerd, boot_id))
            );
        }
        std::future::pending().await
    }

    async fn follow_events(&self, containerd: &Containerd) -> Result<(), cri::Error> {
        let mut events = containerd.image_events().await?.ready_chunks(EVENTS_AT_ONCE);
        loop {
            self.origins.lock().clear();
            if let Err(error) = self.restore_pause().await {
                warn_once!((), error, "cannot import the pause image again");
            }
            let mut pauses = RECHECKS.into_iter();
            let next = loop {
                self.changes.send_replace(());
                if let Ok(next) = timeout(pauses.next().unwrap_or(Duration::MAX), events.next()).await {
                    break next;
                }
            };
            let Some(batch) = next else { return Ok(()) };
            batch.into_iter().collect::<Result<(), _>>()?;
        }
    }

    /// Imports the archives in `directory` and pulls the images of its lists, now and after each change. Never ends.
    pub async fn follow_directory(self: &Arc<Self>, directory: &Path, root_dir: &Path) {
        let Some(containerd) = &self.sources.containerd else { return std::future::pending().await };
        let mut pulls: HashMap<String, AbortOnDropHandle<()>> = HashMap::new();
        let pull_all = |listed: BTreeSet<String>| {
            pulls.retain(|image, task| listed.contains(image) && !task.is_finished());
            for image in listed {
                let start =
                    |image: &String| AbortOnDropHandle::new(task::spawn(self.clone().pull_listed(image.clone())));
                pulls.entry(image).or_insert_with_key(start);
            }
        };
        import::directory::follow(containerd, &*self.service, directory, root_dir, pull_all).await;
    }

    async fn pull_listed(self: Arc<Self>, image: String) {
        let backoff = KeyedBackoff::kubernetes();
        while let Err(error) = self.pull_if_missing(&image).await {
            warn_once!(&image, error, image, "cannot pull a listed image, retrying");
            let now = Timestamp::now();
            backoff.next(&image, now);
            sleep(backoff.remaining(&image, now, now).unwrap_or_default().0).await;
        }
    }

    /// All images, each with whether it came from an archive or another node instead of a registry.
    pub async fn list_with_origin(&self) -> Result<Vec<(v1::Image, bool)>, cri::Error> {
        let mut all = Vec::new();
        for image in self.service.list_images().await? {
            let known = self.origins.lock().get(&image.id).copied();
            let is_from_registry = match known {
                Some(known) => known,
                None => self.is_from_registry(&image).await?,
            };
            all.push((image, !is_from_registry));
        }
        *self.origins.lock() = all.iter().map(|(image, is_imported)| (image.id.clone(), !is_imported)).collect();
        Ok(all)
    }

    /// True if the runtime cannot tell.
    pub(super) async fn is_from_registry(&self, image: &v1::Image) -> Result<bool, cri::Error> {
        let Some(containerd) = &self.sources.containerd else { return Ok(true) };
        let name = image.repo_tags.first().or(image.repo_digests.first()).unwrap_or(&image.id);
        let target = match containerd.image(name).await {
            Ok(Some(target)) => target,
            Ok(None) | Err(cri::Error::Unimplemented(_)) => return Ok(true),
            Err(error) => return Err(error),
        };
        let labels = containerd.blob_labels(&target.digest).await?;
        Ok(labels.is_none_or(|labels| labels.keys().any(|key| key.starts_with(SOURCE_LABEL))))
    }
}

/// Ends only if the runtime has no such events.
async fn stay_subscribed<F: Future<Output = Result<(), cri::Error>>>(follow: impl Fn() -> F) {
    loop {
        match follow().await {
            Err(cri::Error::Unimplemented(_)) => return,
            ended => tracing::debug!(?ended, "the events of images have ended; subscribing again"),
        }
        sleep(RESUBSCRIBE).await;
    }
}
