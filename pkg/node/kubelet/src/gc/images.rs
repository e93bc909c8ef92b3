//! Removes unused images: those that are too old, and more when the disk fills.

use std::collections::HashMap;
use std::sync::Arc;

use client::EventType::Warning;
use cri::v1;
use kubelet_base::machine::FileSystem;
use kubelet_base::warn_once;
use kubelet_images::import::imported;
use kubelet_images::needed::NeededImages;
use tokio::time::Instant;

use crate::config::RuntimeChoice;
use crate::kubelet::Kubelet;

/// The periodic collection and the evictions share the ages of images.
pub type SharedImageGc = Arc<tokio::sync::Mutex<ImageGc>>;

/// Frees space on the image file system by removing unused images, the longest unused first.
#[derive(Default)]
pub struct ImageGc {
    /// When each image arrived, and when it was last in use. Those of the first listing have no arrival, and count as old.
    /// As in Kubernetes, a restart counts as a use.
    seen: HashMap<String, (Option<Instant>, Instant)>,
    has_listed: bool,
}

impl ImageGc {
    /// Updates the times of all images, and returns those that may go.
    pub(super) async fn list_unused(&mut self, kubelet: &Arc<Kubelet>) -> Result<Vec<v1::Image>, cri::Error> {
        let mut images = kubelet.images.service().list_images().await?;
        let pods = kubelet.pods();
        let pods: Vec<_> = pods.iter().map(Arc::as_ref).collect();
        let used = NeededImages::in_use(&*kubelet.runtime, pods).await?;
        let now = Instant::now();
        for image in &images {
            let entry = self.seen.entry(image.id.clone()).or_insert((self.has_listed.then_some(now), now));
            if used.contains(image) {
                entry.1 = now;
            }
        }
        self.has_listed = true;
        self.seen.retain(|id, _| images.iter().any(|image| image.id == *id));

        let private = match &kubelet.config.runtime {
            RuntimeChoice::Private(options) => Some(&**options),
            RuntimeChoice::Endpoint(_) => None,
        };
        let kept = match imported(&kubelet.config.root_dir) {
            Ok(imported) => NeededImages::irreplaceable(imported, private),
            Err(error) => {
                warn_once!((), error, "cannot tell which images were imported; removing no image");
                return Ok(Vec::new());
            }
        };
        images.retain(|image| !used.contains(image) && !kept.contains(image));
        Ok(images)
    }

    /// Removes all unused images that are old enough, whatever the thresholds of the collection say.
    pub async fn remove_unused(&mut self, kubelet: &Arc<Kubelet>) -> Result<(), cri::Error> {
        let unused = self.list_unused(kubelet).await?;
        self.free(kubelet, unused, u64::MAX).await;
        Ok(())
    }

    /// Runs one collection.
    pub(super) async fn collect(&mut self, kubelet: &Arc<Kubelet>) -> Result<(), cri::Error> {
        let policy = kubelet.config.image_gc;
        let unused = self.list_unused(kubelet).await?;
        let unused_for = |image: &v1::Image| self.seen.get(&image.id).map(|(_, last)| last.elapsed());
        let (expired, unused) =
            unused.into_iter().partition(|image| policy.max_age.is_some() && unused_for(image) > policy.max_age);
        self.free(kubelet, expired, u64::MAX).await;

        let Some(FileSystem { capacity, available, .. }) = super::image_fs(kubelet).await? else {
            return Ok(());
        };
        let percent = capacity.saturating_sub(available).saturating_mul(100) / capacity.max(1);
        if percent < u64::from(policy.high_threshold) {
            return Ok(());
        }
        let wanted = capacity / 100 * percent.saturating_sub(u64::from(policy.low_threshold));
        let freed = self.free(kubelet, unused, wanted).await;
        if freed < wanted {
            let message = format!(
                "Failed to garbage collect required amount of images. Attempted to free {wanted} bytes, but only found {freed} bytes eligible to free."
            );
            kubelet.events.node(Warning, "FreeDiskSpaceFailed", &message);
        }
        Ok(())
    }

    async fn free(&self, kubelet: &Arc<Kubelet>, mut unused: Vec<v1::Image>, wanted: u64) -> u64 {
        unused.sort_by_key(|image| self.seen.get(&image.id).map(|(first, last)| (*last, *first)));
        let mut freed = 0;
        for image in unused {
            let arrival = self.seen.get(&image.id).and_then(|(arrival, _)| *arrival);
            if freed >= wanted {
                break;
            }
            if arrival.is_some_and(|at| at.elapsed() < kubelet.config.image_gc.min_age) {
                continue;
            }
            if let Err(error) = kubelet.images.remove(&image.id).await {
                warn_once!(&image.id, error, image = image.id, "cannot remove an unused image");
                continue;
            }
            tracing::info!(image = image.id, tags = ?image.repo_tags, size = image.size, "removed unused image");
            freed += image.size;
        }
        freed
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;
    use crate::worker::tests::Bench;

    #[tokio::test(start_paused = true)]
    async fn an_image_goes_when_it_was_unused_for_the_maximum_age() {
        const AGE: Duration = Duration::from_secs(3600);
        let bench = Bench::configured(|config| {
            config.image_gc.max_age = Some(AGE);
            config.image_gc.high_threshold = 100;
        });
        bench.fake.add_image("old:1");
        bench.run("u", json!({"containers": [{"name": "a", "image": "busybox:1"}]}));
        bench.until("running", |bench| bench.phase("u") == "Running").await;

        let mut images = ImageGc::default();
        for expected in [&["busybox:1", "old:1"][..], &["busybox:1", "old:1"], &["busybox:1"]] {
            images.collect(&bench.kubelet).await.expect("a collection");
            let mut left = bench.kubelet.images.service().list_images().await.expect("images");
            left.sort_by_key(|image| image.id.clone());
            assert_eq!(left.iter().map(|image| image.id.as_str()).collect::<Vec<_>>(), expected);
            tokio::time::advance(AGE * 2 / 3).await;
        }
    }
}
