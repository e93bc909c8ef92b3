//! One pull: the order of its sources and logins, and the record of the login that worked.

use std::sync::Arc;

use component_base::lasting::ProblemKind;
use component_base::task;
use cri::v1;
use futures::FutureExt as _;
use kubelet_base::warn_once;

use super::ImageManager;
use super::credentials::Keyring;
use super::progress::{PullLease, PullProgress, until_stalled};
use super::pulls::{ImagePullRequest, ProgressSender, PullError};
use super::records::Credential;
use crate::{containerd, names};

/// The words of Go for a connection that broke. After other failures, the data may be damaged or fill the disk.
const INTERRUPTIONS: [&str; 5] = ["read tcp", "dial tcp", "unexpected EOF", "stream error", "context canceled"];

impl ImageManager {
    /// Starts or joins the pull for a request, and waits for it.
    pub(super) async fn pull(
        self: &Arc<Self>,
        request: &ImagePullRequest,
        report: impl Fn(&PullProgress),
    ) -> Result<(), PullError> {
        let work = |progress| {
            let images = self.clone();
            let request = request.clone();
            async move {
                images.obtain(&request, &progress).await?;
                images.pulled.notify_one();
                images.changes.send_replace(());
                Ok(())
            }
            .boxed()
        };
        self.pulls.share(request, work, report).await
    }

    /// Gets an image from its registry or from another node. A digest means the same everywhere, so peers come first. For
    /// a tag, the node believes a peer only if the registry fails.
    async fn obtain(self: &Arc<Self>, request: &ImagePullRequest, progress: &ProgressSender) -> Result<(), PullError> {
        let ImagePullRequest { image, credentials, needs_registry, .. } = request;
        let has_digest = image.contains('@');
        let mut failures = Vec::new();
        if !needs_registry && has_digest && self.fetch(image, credentials, &mut failures).await.is_some() {
            return Ok(());
        }
        let Err(error) = self.pull_from_registry(request, progress, &mut failures).await else { return Ok(()) };
        progress.send_replace(None);
        if !needs_registry && !has_digest && self.fetch(image, credentials, &mut failures).await.is_some() {
            return Ok(());
        }
        Err(if failures.is_empty() { error } else { PullError::Several(Box::new(error), failures) })
    }

    /// The logins to try, in order; `None` stands for no login.
    async fn logins(&self, request: &ImagePullRequest, failures: &mut Vec<String>) -> Vec<Option<Credential>> {
        let image = &request.image;
        let (provided, failed) = self.sources.providers.credentials(image).await;
        failures.extend(failed);
        let configured = self.sources.private.iter().flat_map(|options| options.logins(image)).map(Credential::of_node);
        let mut logins: Vec<_> =
            request.credentials.iter().cloned().chain(provided).chain(configured).map(Some).collect();
        // A forgotten `docker login` that has expired must not keep public images away.
        let anonymous = logins.is_empty().then_some(None);
        let of_docker = Keyring::of_node(&self.sources.docker_config_files);
        logins.extend(of_docker.credentials(image).into_iter().map(Some).chain(anonymous));
        failures.extend(of_docker.problems);
        logins
    }

    /// Tries each login, and records the one that works. Returns the first error, and adds others to `failures`.
    async fn pull_from_registry(
        self: &Arc<Self>,
        request: &ImagePullRequest,
        progress: &ProgressSender,
        failures: &mut Vec<String>,
    ) -> Result<(), PullError> {
        let image = &request.image;
        if names::is_own(image) {
            return Err(PullError::OwnImage);
        }
        self.refresh_registries(failures);
        let logins = self.logins(request, failures).await;
        let _lock = if request.credentials.is_empty() { None } else { self.lock_name(image, true).await? };
        let mut first: Option<PullError> = None;
        for login in logins {
            match self.attempt(request, login.as_ref().map(|login| login.auth.clone()), progress).await {
                Ok(reference) => {
                    // Not by the name, which a pull with another login may have moved meanwhile.
                    if let Some(found) = self.service.image_status(&reference).await? {
                        self.records.pulled(&found.id, login.as_ref());
                    }
                    return Ok(());
                }
                Err(error @ PullError::Stalled(_)) => return Err(error),
                Err(error) => {
                    let message = error.to_string();
                    if first.get_or_insert(error).to_string() != message && !failures.contains(&message) {
                        failures.push(message);
                    }
                }
            }
        }
        if first.as_ref().is_some_and(|error| error.to_string().contains("signed by unknown authority")) {
            self.refresh_roots().await;
        }
        Err(first.unwrap_or(PullError::Closed))
    }

    fn refresh_registries(&self, failures: &mut Vec<String>) {
        const INVALID: ProblemKind =
            ProblemKind::recent("RegistriesInvalid", "Correct that file. The node reads it again for its next pull.");
        let Some(refreshed) = self.sources.private.as_ref().map(containerd::ContainerdOptions::refresh_registries)
        else {
            return;
        };
        INVALID.follow("", "it keeps its earlier registries", &refreshed);
        if let Err(error) = refreshed {
            failures.push(format!("the node keeps its earlier registries: {error}"));
            warn_once!((), error, "cannot apply registries.yaml; the earlier settings stay");
        }
    }

    /// A restart of containerd ends open shells, so a change of the machine's CAs causes it only when a pull may need them.
    async fn refresh_roots(&self) {
        let Some(options) = &self.sources.private else { return };
        if options.has_present_roots() == Some(true) {
            return;
        }

        tracing::info!("restarting containerd, so that it reads the machine's CAs again; containers keep running");
        if let Err(error) = containerd::stop(options).await {
            warn_once!((), error, "cannot restart containerd");
        }
    }

    async fn attempt(
        &self,
        request: &ImagePullRequest,
        auth: Option<v1::AuthConfig>,
        progress: &ProgressSender,
    ) -> Result<String, PullError> {
        let sandbox = request.sandbox.clone();
        let Some(lease) = PullLease::begin(self.sources.containerd.as_ref()).await? else {
            return Ok(self.service.pull_image(&request.image, auth, sandbox, None).await?);
        };
        let publish = |measured| progress.send_modify(|last| *last = Some(measured));
        let result = tokio::select! {
            result = self.service.pull_image(&request.image, auth, sandbox, Some(&lease.lease)) => result.map_err(PullError::from),
            stalled = until_stalled(|| lease.measure(), publish) => Err(stalled.into()),
        };
        if result.as_ref().is_err_and(is_interruption) {
            lease.keep_for_next_attempt();
        }
        result
    }

    /// Keeps other pods away from a private image between its arrival and its record.
    pub(super) async fn lock_name(
        self: &Arc<Self>,
        image: &str,
        is_from_registry: bool,
    ) -> Result<Option<NameLock>, cri::Error> {
        // A pull must not lock pods out of an image that was imported.
        let found = self.service.image_status(image).await?;
        if found.is_some_and(|found| !self.records.knows(&found.id) && self.records.allow(&found, &[])) {
            return Ok(None);
        }
        self.records.begin(image);
        Ok(Some(NameLock { images: self.clone(), image: image.to_owned(), is_from_registry }))
    }

    /// Gives a record that admits nobody to an image that an unfinished pull has left behind.
    async fn record_leftover(&self, image: &str, is_from_registry: bool) -> Result<(), cri::Error> {
        let Some(found) = self.service.image_status(image).await? else { return Ok(()) };
        if !self.records.knows(&found.id) && (!is_from_registry || self.is_from_registry(&found).await?) {
            self.records.close(&found.id);
        }
        Ok(())
    }
}

fn is_interruption(error: &PullError) -> bool {
    matches!(error, PullError::Stalled(_)) || INTERRUPTIONS.iter().any(|sign| error.to_string().contains(sign))
}

/// See [`ImageManager::lock_name`]. It also ends when its pull is cancelled.
pub struct NameLock {
    images: Arc<ImageManager>,
    image: String,
    is_from_registry: bool,
}

impl Drop for NameLock {
    fn drop(&mut self) {
        let images = self.images.clone();
        let image = std::mem::take(&mut self.image);
        let is_from_registry = self.is_from_registry;
        task::spawn(async move {
            // The runtime may still finish a cancelled pull.
            tokio::time::sleep(super::PULL_END_GRACE).await;
            while images.record_leftover(&image, is_from_registry).await.is_err() {
                tokio::time::sleep(super::PULL_END_GRACE).await;
            }
            images.records.end(&image);
            images.changes.send_replace(());
        });
    }
}
