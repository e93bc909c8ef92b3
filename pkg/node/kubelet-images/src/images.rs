//! Gives pods their images according to the pull policy, with a growing delay after failures.
//! Follows `k8s.io/kubernetes/pkg/kubelet/images`.
//!
//! Each pod has a demand for an image that it lacks. Demands share the pulls of `pulls`, which try the `sources` and
//! are limited by `progress`.

mod credentials;
mod docker_config;
mod node_images;
mod power_cuts;
mod progress;
mod providers;
mod pulls;
mod records;
mod sharing;
mod sources;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use apimachinery::image::{default_pull_policy, normalize};
use component_base::task;
use cri::containerd::Containerd;
use cri::{ImageService, v1};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
use kubelet_base::backoff::KeyedBackoff;
use kubelet_base::names::reason;
use kubelet_base::pod::PodExt as _;
use kubelet_base::reasons::WaitingReason;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

pub use self::credentials::{Keyring, docker_config_files};
pub use self::node_images::SandboxImageError;
pub use self::progress::PullProgress;
pub use self::providers::{CredentialProviders, ProvidersError};
pub use self::pulls::PullError;
use self::pulls::{ImagePullRequest, RunningPulls};
use self::records::PullRecords;
use crate::peers::ImagePeers;
use crate::{containerd, import, names};

/// A pull shows its image a moment before it ends. If it goes on for longer, the image came another way.
const PULL_END_GRACE: Duration = Duration::from_secs(2);

/// The result of requesting an image.
#[derive(Debug)]
pub enum ImageOutcome {
    Present(v1::Image),
    /// The pull is running; the caller is notified when it ends.
    Pulling,
    Failed(WaitingReason),
}

/// The sources of images and logins besides registries and pull secrets.
#[derive(Default)]
pub struct ImageSources {
    pub providers: Arc<CredentialProviders>,
    /// The places of the node's Docker logins.
    pub docker_config_files: Vec<PathBuf>,
    pub peers: Option<ImagePeers>,
    pub containerd: Option<Containerd>,
    /// The settings of containerd, if it is the private one.
    pub private: Option<containerd::ContainerdOptions>,
    /// An image that a command has imported also satisfies the pull policy `Always`.
    pub prefers_imported: bool,
}

/// A pod's wait for an image. Dropping it gives up the pod's share in the pull.
struct ImageDemand {
    /// The result of the pull; `None` once the pod only waits for the image to arrive another way.
    pull: Option<Arc<OnceLock<Result<(), PullError>>>>,
    _task: AbortOnDropHandle<()>,
}

/// The images of this node.
pub struct ImageManager {
    service: Arc<dyn ImageService>,
    root_dir: PathBuf,
    /// By pod and image.
    demands: Mutex<HashMap<String, ImageDemand>>,
    /// The last failed pull, by pod and image.
    failures: Mutex<HashMap<String, (Timestamp, String)>>,
    backoff: KeyedBackoff,
    pulls: RunningPulls,
    records: PullRecords,
    sources: ImageSources,
    /// Held while an image comes from a peer: containerd takes one writer for a blob.
    fetching: tokio::sync::Mutex<()>,
    /// Held while the pause image is written, for the same reason.
    restoring: tokio::sync::Mutex<()>,
    /// Whether each image came from a registry, by its id.
    origins: Mutex<HashMap<String, bool>>,
    /// Signals that the runtime may have other images than before.
    changes: watch::Sender<()>,
    pulled: Notify,
}

/// Reports the progress of a pull in Events, and wakes the pod.
pub trait PullObserver: Send + Sync {
    fn pulling(&self, image: &str);
    fn progressed(&self, image: &str, progress: &PullProgress);
    fn pulled(&self, image: &str, took: Duration, size: u64);
    fn present(&self, image: &str);
    fn failed(&self, image: &str, error: &str);
    fn backing_off(&self, image: &str);
    /// [`ImageManager::ensure`] has a new answer.
    fn wake(&self);
}

impl ImageManager {
    pub fn new(service: Arc<dyn ImageService>, root_dir: &Path, sources: ImageSources) -> Arc<Self> {
        Arc::new(Self {
            service,
            root_dir: root_dir.to_owned(),
            demands: Mutex::default(),
            failures: Mutex::default(),
            backoff: KeyedBackoff::kubernetes(),
            pulls: RunningPulls::default(),
            records: PullRecords::open(root_dir),
            sources,
            fetching: tokio::sync::Mutex::default(),
            restoring: tokio::sync::Mutex::default(),
            origins: Mutex::default(),
            changes: watch::Sender::default(),
            pulled: Notify::new(),
        })
    }

    pub fn service(&self) -> &Arc<dyn ImageService> {
        &self.service
    }

    /// Waits until a pull has succeeded since the last call.
    pub async fn pulled(&self) {
        self.pulled.notified().await;
    }

    /// Removes an image from the node.
    pub async fn remove(&self, id: &str) -> Result<(), cri::Error> {
        self.service.remove_image(id).await.inspect(|()| self.records.removed(id))
    }

    /// The delay before the next pull, if the last one failed.
    pub fn retry_in(&self, pod: &Pod, image: &str) -> Option<Duration> {
        let key = demand_key(pod, image);
        let failed = self.failures.lock().get(&key).map(|(at, _)| *at)?;
        self.backoff.remaining(&key, failed, Timestamp::now()).map(|(left, _)| left)
    }

    /// Ensures that a container's image is present, without waiting for a pull.
    #[tracing::instrument(level = "debug", name = "ensure_image", skip_all)]
    pub async fn ensure(
        self: &Arc<Self>,
        pod: &Pod,
        container: &Container,
        keyring: &Keyring,
        sandbox: &v1::PodSandboxConfig,
        observer: &Arc<dyn PullObserver>,
    ) -> ImageOutcome {
        self.drop_outdated_demands(pod);
        let name = container.image.as_deref().unwrap_or_default();
        let Some(image) = normalize(name) else {
            let message = format!(
                "Failed to apply default image tag \"{name}\": couldn't parse image name \"{name}\": invalid reference format"
            );
            return failed(reason::INVALID_IMAGE, message);
        };
        let key = demand_key(pod, &image);
        let policy = container.image_pull_policy.as_deref().unwrap_or_else(|| default_pull_policy(name));
        let request = ImagePullRequest {
            credentials: keyring.credentials(&image),
            sandbox: Some(sandbox.clone()),
            needs_registry: policy == "Always" && !names::is_own(&image),
            image,
        };
        let pull = self.demands.lock().get(&key).and_then(|demand| demand.pull.clone());
        let outcome = match pull.as_deref().map(OnceLock::get) {
            Some(None) => ImageOutcome::Pulling,
            Some(Some(result)) => self.finished(&key, name, &request.image, result).await,
            None => match self.usable(&request).await {
                Err(error) => inspect_failed(name, &error),
                Ok(Some(image)) => {
                    observer.present(name);
                    ImageOutcome::Present(image)
                }
                Ok(None) if policy == "Never" => {
                    let message = format!("Container image \"{name}\" is not present with pull policy of Never");
                    observer.failed(name, &message);
                    failed(reason::IMAGE_NEVER_PULL, message)
                }
                Ok(None) => self.demand_pull(name, &key, request.clone(), observer.clone()),
            },
        };
        match outcome {
            ImageOutcome::Pulling => {}
            ImageOutcome::Present(_) => drop(self.demands.lock().remove(&key)),
            ImageOutcome::Failed(_) => self.wake_at_arrival(key, request, observer.clone()),
        }
        outcome
    }

    /// The image of a pod can be changed while it is being pulled.
    fn drop_outdated_demands(&self, pod: &Pod) {
        let volumes = pod.pod_spec().volumes.iter().flatten();
        let wanted: Vec<String> = (pod.all_containers().filter_map(|container| container.image.as_deref()))
            .chain(pod.ephemeral_containers().iter().filter_map(|container| container.image.as_deref()))
            .chain(volumes.filter_map(|volume| volume.image.as_ref()?.reference.as_deref()))
            .filter_map(|name| Some(demand_key(pod, &normalize(name)?)))
            .collect();
        let prefix = demand_key(pod, "");
        self.demands.lock().retain(|key, _| !key.starts_with(&prefix) || wanted.contains(key));
    }

    async fn find(&self, image: &str) -> Result<Option<v1::Image>, cri::Error> {
        match (self.service.image_status(image).await?, names::alias(image)) {
            (None, Some(alias)) => self.service.image_status(&alias).await,
            (found, _) => Ok(found),
        }
    }

    /// The image, if the request can have it without a pull.
    async fn usable(&self, request: &ImagePullRequest) -> Result<Option<v1::Image>, cri::Error> {
        let found = self.find(&request.image).await?;
        let may_be_local = || !request.needs_registry || self.is_preferred(&request.image);
        Ok(found.filter(|found| may_be_local() && self.records.allow(found, &request.credentials)))
    }

    fn is_preferred(&self, image: &str) -> bool {
        let is_imported = |name| import::directory::imported_by_command(&self.root_dir).contains(&name);
        self.sources.prefers_imported && apimachinery::image::stored_name(image).is_some_and(is_imported)
    }

    /// Waits until the request can have its image without a pull.
    async fn arrival(&self, request: &ImagePullRequest) {
        let mut changes = self.changes.subscribe();
        while !matches!(self.usable(request).await, Ok(Some(_))) {
            // Cannot fail: `self` has the sender.
            let _ = changes.changed().await;
        }
    }

    fn wake_at_arrival(self: &Arc<Self>, key: String, request: ImagePullRequest, observer: Arc<dyn PullObserver>) {
        let images = self.clone();
        let task = task::spawn(async move {
            images.arrival(&request).await;
            observer.wake();
        });
        self.demands.lock().insert(key, ImageDemand { pull: None, _task: AbortOnDropHandle::new(task) });
    }

    /// Starts or joins a pull, unless the pod's last one failed only recently.
    fn demand_pull(
        self: &Arc<Self>,
        name: &str,
        key: &str,
        request: ImagePullRequest,
        observer: Arc<dyn PullObserver>,
    ) -> ImageOutcome {
        let before = self.failures.lock().get(key).cloned();
        if let Some((at, error)) = before
            && self.backoff.remaining(key, at, Timestamp::now()).is_some()
        {
            observer.backing_off(name);
            return failed(reason::IMAGE_PULL_BACKOFF, format!("Back-off pulling image \"{name}\": {error}"));
        }
        observer.pulling(name);
        let images = self.clone();
        let name = name.to_owned();
        let result = Arc::new(OnceLock::new());
        let pull = Some(result.clone());
        let task = task::spawn(async move {
            // Cannot fail: only this task sets it.
            let _ = result.set(images.pull_for_pod(&name, &request, &*observer).await);
            observer.wake();
        });
        self.demands.lock().insert(key.to_owned(), ImageDemand { pull, _task: AbortOnDropHandle::new(task) });
        ImageOutcome::Pulling
    }

    async fn pull_for_pod(
        self: &Arc<Self>,
        name: &str,
        request: &ImagePullRequest,
        observer: &dyn PullObserver,
    ) -> Result<(), PullError> {
        let started = Instant::now();
        let imported = async {
            self.arrival(request).await;
            tokio::time::sleep(PULL_END_GRACE).await;
        };
        let result = tokio::select! {
            result = self.pull(request, |progress| observer.progressed(name, progress)) => result,
            () = imported => {
                observer.present(name);
                return Ok(());
            }
        };
        match &result {
            Ok(()) => {
                let size = self.find(&request.image).await.ok().flatten().map_or(0, |image| image.size);
                observer.pulled(name, started.elapsed(), size);
            }
            Err(error) => observer.failed(name, &format!("Failed to pull image \"{name}\": {error}")),
        }
        result
    }

    async fn finished(&self, key: &str, name: &str, image: &str, result: &Result<(), PullError>) -> ImageOutcome {
        if let Err(error) = result {
            let now = Timestamp::now();
            self.backoff.next(key, now);
            self.failures.lock().insert(key.to_owned(), (now, format!("{}: {error}", reason::IMAGE_PULL)));
            return failed(reason::IMAGE_PULL, format!("failed to pull and unpack image \"{name}\": {error}"));
        }
        self.backoff.reset(key);
        self.failures.lock().remove(key);
        match self.find(image).await {
            Ok(Some(image)) => ImageOutcome::Present(image),
            Ok(None) => failed("ImageInspectError", format!("image \"{name}\" is gone again after it was pulled")),
            Err(error) => inspect_failed(name, &error),
        }
    }

    /// Forgets a pod, and ends the pulls that no other pod waits for.
    pub fn forget(&self, uid: &str) {
        let prefix = format!("{uid}/");
        self.demands.lock().retain(|key, _| !key.starts_with(&prefix));
        self.failures.lock().retain(|key, _| !key.starts_with(&prefix));
        self.backoff.forget(&prefix);
    }
}

fn failed(reason: &str, message: String) -> ImageOutcome {
    ImageOutcome::Failed(WaitingReason { reason: reason.to_owned(), message })
}

fn inspect_failed(name: &str, error: &cri::Error) -> ImageOutcome {
    failed("ImageInspectError", format!("Failed to inspect image \"{name}\": {error}"))
}

fn demand_key(pod: &Pod, image: &str) -> String {
    format!("{}/{image}", pod.uid())
}
