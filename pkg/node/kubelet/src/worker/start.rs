//! Starts one container: image, configuration, create, start, postStart.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use client::EventType::{Normal, Warning};
use component_base::{files, task};
use cri::v1;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, EphemeralContainer, Pod};
use kubelet_base::backoff::go_duration;
use kubelet_base::names::reason;
use kubelet_base::objects::PodObjects;
use kubelet_base::pod::PodExt as _;
use kubelet_base::reasons::WaitingReason;
use kubelet_devices::cdi::{self, CdiError};
use kubelet_devices::claims::ClaimError;
use kubelet_devices::devices::DeviceError;
use kubelet_images::images::{ImageOutcome, Keyring, PullObserver, PullProgress};
use kubelet_volumes::volumes;
use kubelet_volumes::volumes::{PodVolumes, VolumeError};

use super::kill;
use crate::dns;
use crate::hooks;
use crate::kubelet::Kubelet;
use crate::lookup_error::LookupError;
use crate::runtime::container_config::{ContainerConfigInputs, container_config, termination_path};
use crate::runtime::needs::RuntimeFeature;
use crate::runtime::{ContainerRunState, PodRuntimeStatus, env, security};

/// The reason why a container did not start.
#[derive(Debug)]
pub enum NotStarted {
    /// Its image is being pulled; the pod's worker will be notified.
    Pulling,
    Waiting {
        why: WaitingReason,
        /// The delay before the next attempt; `None` to wait for the next change.
        retry_in: Option<Duration>,
    },
}

/// The reason why a container cannot be configured. Users see the messages.
#[derive(Debug, thiserror::Error)]
enum ConfigError {
    #[error(transparent)]
    NonRoot(#[from] security::NonRootError),
    #[error(transparent)]
    Environment(#[from] env::EnvError),
    #[error(transparent)]
    Lookup(#[from] LookupError),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error("{0}: {1}")]
    OldRuntime(VolumeError, String),
    #[error(transparent)]
    Device(#[from] DeviceError),
    #[error(transparent)]
    Claim(#[from] ClaimError),
    #[error(transparent)]
    Cpus(#[from] crate::cpu_manager::CpuError),
    #[error(transparent)]
    Cdi(#[from] CdiError),
    #[error(transparent)]
    Runtime(#[from] cri::Error),
    #[error("writing the hosts file: {0}")]
    HostsFile(#[source] std::io::Error),
    #[error("making the termination log: {0}")]
    TerminationLog(#[source] std::io::Error),
}

fn waiting(reason: &str, message: impl Into<String>) -> NotStarted {
    let why = WaitingReason { reason: reason.to_owned(), message: message.into() };
    NotStarted::Waiting { why, retry_in: Some(RETRY) }
}

/// The delay before retrying a failed start, unless a relevant change comes first.
const RETRY: Duration = Duration::from_secs(10);

const FLUSH_WAIT_MAX: Duration = Duration::from_secs(5);

/// The state of the pod during a start.
pub struct ContainerStarter<'a> {
    pub kubelet: &'a Arc<Kubelet>,
    pub pod: &'a Arc<Pod>,
    pub status: &'a PodRuntimeStatus,
    pub objects: &'a PodObjects,
    pub volumes: &'a PodVolumes,
    pub sandbox_id: &'a str,
    pub sandbox_config: &'a v1::PodSandboxConfig,
    pub pod_ips: &'a [String],
    pub users: &'a v1::UserNamespace,
    pub changed: &'a Arc<tokio::sync::Notify>,
    pub starting: &'a Arc<tokio::sync::Mutex<()>>,
}

impl ContainerStarter<'_> {
    /// Starts or restarts `container`. Returns its new id.
    #[tracing::instrument(level = "debug", name = "start_container", skip_all, fields(container = container.name))]
    pub async fn start(&self, container: &Container) -> Result<String, NotStarted> {
        self.check_backoff(container)?;
        self.volume_images(container).await?;
        let image = self.image(container).await?;
        let config = self.configure(container, &image).await?;
        let restart_count = config.metadata.as_ref().map_or(0, |m| m.attempt);
        let id = self.create(container, config).await?;
        self.kubelet.pleg.remember(&id, self.pod.uid());
        // With its checkpoint on the disk, the pod returns after a power cut. A failing or slow disk does not keep it from starting.
        if let Some(checkpoint) = &self.kubelet.checkpoint {
            let _ = tokio::time::timeout(FLUSH_WAIT_MAX, checkpoint.flush()).await;
        }
        // Only now: an attempt that fails earlier, as on a full disk, is no crash.
        if self.status.find(&container.name).is_some_and(|last| last.state == ContainerRunState::Exited) {
            self.kubelet.crash_backoff.next(&backoff_key(self.pod, container), Timestamp::now());
        }
        if let Err(message) = self.kubelet.starts.observe(self.pod.uid(), self.run(&id)).await {
            self.event(container, Warning, "Failed", &format!("Error: {message}"));
            return Err(waiting(reason::RUN, message));
        }
        self.event(container, Normal, "Started", &format!("Started container {}", container.name));
        self.kubelet.cpu_manager.wake();
        crate::logs::link_legacy(self.pod, &container.name, &id, restart_count);
        self.post_start(container, &id).await?;
        Ok(id)
    }

    /// Starts a created container, also if the pod is deleted meanwhile: containerd reports a cancelled start as a
    /// failure of the container.
    async fn run(&self, id: &str) -> Result<(), String> {
        let runtime = self.kubelet.runtime.clone();
        let id = id.to_owned();
        let turn = self.starting.clone().lock_owned().await;
        let task = task::spawn_returning(async move {
            let outcome = runtime.start_container(&id).await;
            drop(turn);
            outcome.map_err(|error| error.message())
        });
        task.await.unwrap_or_else(|error| Err(error.to_string()))
    }

    fn event(&self, container: &Container, kind: client::EventType, why: &str, message: &str) {
        self.kubelet.events.container(self.pod, &container.name, kind, why, message);
    }

    /// Delays the restart of a container that has just exited, longer each time.
    fn check_backoff(&self, container: &Container) -> Result<(), NotStarted> {
        let Some(last) = self.status.find(&container.name).filter(|s| s.state == ContainerRunState::Exited) else {
            return Ok(());
        };
        let key = backoff_key(self.pod, container);
        let now = Timestamp::now();
        let finished = last.finished_at.unwrap_or_default();
        if let Some((left, whole)) = self.kubelet.crash_backoff.remaining(&key, finished, now) {
            let pod = self.pod;
            let place = format!("{}_{}({})", pod.name(), pod.namespace(), pod.uid());
            let message =
                format!("back-off {} restarting failed container={} pod={place}", go_duration(whole), container.name);
            let event = format!("Back-off restarting failed container {} in pod {place}", container.name);
            self.event(container, Warning, "BackOff", &event);
            let why = WaitingReason { reason: reason::CRASH_LOOP.to_owned(), message };
            return Err(NotStarted::Waiting { why, retry_in: Some(left) });
        }
        Ok(())
    }

    async fn image(&self, container: &Container) -> Result<v1::Image, NotStarted> {
        let outcome = self.ensure(container, Some(container.name.clone())).await;
        self.pulled(container, container.image.as_deref().unwrap_or_default(), outcome)
    }

    /// Ensures that the images mounted as volumes are present. They are pulled in parallel.
    async fn volume_images(&self, container: &Container) -> Result<(), NotStarted> {
        let missing = self.volumes.missing_images(self.pod, container);
        let is_image = |name: &str| {
            self.pod.pod_spec().volumes.iter().flatten().any(|volume| volume.name == name && volume.image.is_some())
        };
        let mounts = container.volume_mounts.iter().flatten().filter(|mount| is_image(&mount.name));
        let has_sub_path =
            mounts.flat_map(|mount| [&mount.sub_path, &mount.sub_path_expr]).flatten().any(|path| !path.is_empty());
        if missing.is_empty() && !has_sub_path {
            return Ok(());
        }
        let runtime = self.kubelet.runtime.version().await.map_err(|error| waiting(reason::CREATE, error.message()))?;
        if let Some(fault) = volumes::image_fault(&runtime, has_sub_path) {
            self.event(container, Warning, "Failed", &format!("Error: {fault}"));
            return Err(waiting(reason::CREATE_CONFIG, fault));
        }
        let wanted = missing.into_iter().map(|(volume, source)| async move {
            let name = source.reference.unwrap_or_default();
            let pulled =
                Container { image: Some(name.clone()), image_pull_policy: source.pull_policy, ..Container::default() };
            (volume, name, self.ensure(&pulled, None).await)
        });
        let mut outcome = Ok(());
        for (volume, name, found) in futures::future::join_all(wanted).await {
            match self.pulled(container, &name, found) {
                Ok(image) => {
                    let image = v1::ImageSpec { image: image.id, user_specified_image: name, ..Default::default() };
                    self.volumes.keep_image(&volume, image);
                }
                // An error is more important than a running pull.
                Err(error @ NotStarted::Waiting { .. }) => outcome = Err(error),
                Err(NotStarted::Pulling) if outcome.is_ok() => outcome = Err(NotStarted::Pulling),
                Err(NotStarted::Pulling) => {}
            }
        }
        outcome
    }

    /// Requests an image according to its pull policy. Events are about `container`, or about the whole pod.
    async fn ensure(&self, wanted: &Container, container: Option<String>) -> ImageOutcome {
        let observer: Arc<dyn PullObserver> = Arc::new(PullEventReporter {
            kubelet: self.kubelet.clone(),
            pod: self.pod.clone(),
            container,
            changed: self.changed.clone(),
        });
        let (keyring, missing) = self.keyring().await;
        let outcome = self.kubelet.images.ensure(self.pod, wanted, &keyring, self.sandbox_config, &observer).await;
        if matches!(outcome, ImageOutcome::Failed(_)) && !missing.is_empty() {
            let what = format!("retrieve some image pull secrets ({})", missing.join(", "));
            self.warn_of_secrets("FailedToRetrieveImagePullSecret", &what);
        }
        outcome
    }

    /// Reads the pod's pull secrets, and reports unreadable ones. Also returns the names of missing ones.
    async fn keyring(&self) -> (Keyring, Vec<&str>) {
        let mut keyring = Keyring::default();
        let mut missing = Vec::new();
        let names = self.pod.pod_spec().image_pull_secrets.iter().flatten().map(|reference| reference.name.as_str());
        for name in names.filter(|name| !name.is_empty()) {
            match self.objects.secret(self.pod.namespace(), name, true).await {
                Ok(Some(secret)) => keyring.add_secret(&secret),
                Ok(None) | Err(_) => missing.push(name),
            }
        }
        if !keyring.problems.is_empty() {
            self.warn_of_secrets("InvalidImagePullSecret", &format!("read {}", keyring.problems.join("; ")));
        }
        (keyring, missing)
    }

    fn warn_of_secrets(&self, reason: &str, what: &str) {
        if client::should_log((self.pod.uid(), what)) {
            let message = format!("Unable to {what}; attempting to pull the image may not succeed.");
            self.kubelet.events.pod(self.pod, Warning, reason, &message);
        }
    }

    /// Handles the result of requesting `image` for the container.
    fn pulled(&self, container: &Container, image: &str, outcome: ImageOutcome) -> Result<v1::Image, NotStarted> {
        match outcome {
            ImageOutcome::Present(image) => Ok(image),
            ImageOutcome::Pulling => Err(NotStarted::Pulling),
            ImageOutcome::Failed(why) => {
                let name = apimachinery::image::normalize(image);
                let retry = name.and_then(|name| self.kubelet.images.retry_in(self.pod, &name));
                self.event(container, Warning, "Failed", &format!("Error: {}", why.reason));
                Err(NotStarted::Waiting { why, retry_in: Some(retry.unwrap_or(Duration::from_secs(10))) })
            }
        }
    }

    async fn configure(&self, container: &Container, image: &v1::Image) -> Result<v1::ContainerConfig, NotStarted> {
        let made = self.configure_inner(container, image).await;
        made.map_err(|error| {
            if matches!(error, ConfigError::HostsFile(_) | ConfigError::TerminationLog(_)) {
                self.kubelet.starts.note_failure(self.pod.uid());
            }
            let message = error.to_string();
            self.event(container, Warning, "Failed", &format!("Error: {message}"));
            waiting(reason::CREATE_CONFIG, message)
        })
    }

    async fn configure_inner(
        &self,
        container: &Container,
        image: &v1::Image,
    ) -> Result<v1::ContainerConfig, ConfigError> {
        security::verify_non_root(self.pod, container, image)?;
        // The pod may be older than the policy.
        self.kubelet.cpu_manager.assign(self.pod)?;
        let host_ips = self.kubelet.host_ips();
        let facts = env::DownwardApiFacts {
            pod: self.pod,
            pod_ips: self.pod_ips,
            host_ips: &host_ips,
            node: &self.kubelet.node_resources(),
            directories: self.kubelet.directories(),
            services: self.kubelet.service_variables(self.pod).await?,
        };
        let environment = env::environment(container, &facts, self.objects).await?;
        let recursive =
            volumes::wants_recursive_read_only(container) && self.kubelet.has_recursive_read_only(self.pod).await?;
        let plugins = &self.kubelet.volumes;
        let mut mounts = match self.volumes.mounts(plugins, self.pod, container, &environment, recursive).await {
            Err(error @ VolumeError::RecursiveReadOnly(_)) => {
                let needs = RuntimeFeature::RecursiveReadOnly.needs(&self.kubelet.runtime.version().await?);
                return Err(ConfigError::OldRuntime(error, needs));
            }
            mounts => mounts?,
        };
        mounts.extend(self.hosts_mount(container).map_err(ConfigError::HostsFile)?);
        let termination_log = self.termination_log(container).map_err(ConfigError::TerminationLog)?;
        let restart_count = self.restart_count(container).await;
        let mut grant = self.kubelet.devices.grant(self.pod, container, &self.kubelet.unfinished_pods()).await?;
        grant.cdi.extend(self.kubelet.claims.devices(self.pod, container)?);
        if !grant.cdi.is_empty() && cdi::is_unknown_to(&self.kubelet.runtime.version().await?) {
            let devices = std::mem::take(&mut grant.cdi);
            grant.add(cdi::resolve(&devices, &cdi::DIRECTORIES.map(Path::new))?);
        }
        let config = container_config(ContainerConfigInputs {
            pod: self.pod,
            container,
            restart_count,
            round: crate::runtime::restarts::round(self.pod, self.status),
            image,
            environment,
            mounts,
            devices: self.volumes.devices(self.pod, container)?,
            grant,
            target_id: self.target_id(container),
            termination_log,
            resources: self.kubelet.container_resources(self.pod, container),
            seccomp_default: self.kubelet.config.containers.seccomp_default,
            users: self.users,
        });
        Ok(config.map_err(env::EnvError::TooLarge)?)
    }

    /// One more than the last count, which comes from the runtime or, if the container is gone, from its log files.
    async fn restart_count(&self, container: &Container) -> u32 {
        if let Some(last) = self.status.find(&container.name) {
            return last.restart_count + 1;
        }
        let directory = crate::logs::log_directory(self.pod).join(&container.name);
        crate::logs::last_attempt(&directory).map_or(0, |last| last + 1)
    }

    /// Mounts the pod's hosts file, unless the container mounts something else there.
    fn hosts_mount(&self, container: &Container) -> std::io::Result<Option<v1::Mount>> {
        let own = container.volume_mounts.iter().flatten().any(|m| m.mount_path == "/etc/hosts");
        if own || !self.pod.host_network() && self.pod_ips.is_empty() {
            return Ok(None);
        }
        let config = &self.kubelet.config;
        let (hostname, domain) = crate::runtime::sandbox::hostname_and_domain(self.pod, &config.cluster_domain);
        let node_hosts = if self.pod.host_network() { files::read_text("/etc/hosts")? } else { None };
        let text = dns::hosts_file(self.pod, self.pod_ips, &hostname, &domain, &node_hosts.unwrap_or_default());
        let path = self.kubelet.directories().hosts_file(self.pod.uid());
        if std::fs::read_to_string(&path).ok().as_deref() != Some(text.as_str()) {
            std::fs::write(&path, text)?;
        }
        Ok(Some(v1::Mount {
            container_path: "/etc/hosts".to_owned(),
            host_path: path.display().to_string(),
            selinux_relabel: volumes::has_selinux(),
            ..Default::default()
        }))
    }

    /// Creates a new file that every user in the container may write.
    fn termination_log(&self, container: &Container) -> std::io::Result<Option<String>> {
        use std::os::unix::fs::PermissionsExt as _;
        if termination_path(container).is_empty() {
            return Ok(None);
        }
        let directory = self.kubelet.directories().container(self.pod.uid(), &container.name);
        std::fs::create_dir_all(&directory)?;
        let path = directory.join(format!("{:08x}", rand::random::<u32>()));
        std::fs::write(&path, "")?;
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o666))?;
        Ok(Some(path.display().to_string()))
    }

    fn target_id(&self, container: &Container) -> String {
        let target = |e: &EphemeralContainer| e.target_container_name.clone().filter(|_| e.name == container.name);
        let name = self.pod.ephemeral_containers().iter().find_map(target).unwrap_or_default();
        self.status.find(&name).map(|c| c.id.clone()).unwrap_or_default()
    }

    async fn create(&self, container: &Container, config: v1::ContainerConfig) -> Result<String, NotStarted> {
        let creating = self.kubelet.runtime.create_container(self.sandbox_id, config, self.sandbox_config.clone());
        match self.kubelet.starts.observe(self.pod.uid(), creating).await {
            Ok(id) => {
                self.event(container, Normal, "Created", &format!("Created container: {}", container.name));
                Ok(id)
            }
            Err(error) => {
                let message = error.message();
                self.event(container, Warning, "Failed", &format!("Error: {message}"));
                Err(waiting(reason::CREATE, message))
            }
        }
    }

    async fn post_start(&self, container: &Container, id: &str) -> Result<(), NotStarted> {
        let Some(hook) = container.lifecycle.as_ref().and_then(|l| l.post_start.as_ref()) else {
            return Ok(());
        };
        let ip = self.pod_ips.first().map(String::as_str).unwrap_or_default();
        let outcome = hooks::run(&*self.kubelet.runtime, id, Some(container), ip, hook).await;
        let Err(error) = outcome else {
            return Ok(());
        };
        let cause = error.without_details();
        tracing::warn!(pod = self.pod.describe(), container = container.name, cause, "postStart hook failed");
        self.event(container, Warning, "FailedPostStartHook", "PostStartHook failed");
        let request = kill::KillRequest { id, name: &container.name, message: "FailedPostStartHook", grace: None };
        kill::kill_container(self.kubelet, self.pod, self.pod_ips, &request, std::future::ready(())).await;
        Err(waiting(reason::POST_START, format!("PostStartHook failed: {error}")))
    }
}

/// Restarts are counted for each version of the container's definition.
pub fn backoff_key(pod: &Pod, container: &Container) -> String {
    format!("{}/{}/{}", pod.uid(), container.name, crate::runtime::container_config::container_hash(container))
}

struct PullEventReporter {
    kubelet: Arc<Kubelet>,
    pod: Arc<Pod>,
    /// `None` for an image that is mounted as a volume.
    container: Option<String>,
    changed: Arc<tokio::sync::Notify>,
}

impl PullEventReporter {
    fn event(&self, kind: client::EventType, reason: &str, message: &str) {
        match &self.container {
            Some(container) => self.kubelet.events.container(&self.pod, container, kind, reason, message),
            None => self.kubelet.events.pod(&self.pod, kind, reason, message),
        }
    }
}

impl PullObserver for PullEventReporter {
    fn pulling(&self, image: &str) {
        self.event(Normal, "Pulling", &format!("Pulling image \"{image}\""));
    }
    fn progressed(&self, image: &str, progress: &PullProgress) {
        self.event(Normal, "Pulling", &format!("Still pulling image \"{image}\": {progress}"));
    }
    fn wake(&self) {
        self.changed.notify_one();
    }
    fn pulled(&self, image: &str, took: Duration, size: u64) {
        let took = format!("{:.3}s", took.as_secs_f64());
        let text = format!(
            "Successfully pulled image \"{image}\" in {took} ({took} including waiting). Image size: {size} bytes."
        );
        self.event(Normal, "Pulled", &text);
    }
    fn present(&self, image: &str) {
        self.event(Normal, "Pulled", &format!("Container image \"{image}\" already present on machine"));
    }
    fn failed(&self, _image: &str, error: &str) {
        self.event(Warning, "Failed", error);
    }
    fn backing_off(&self, image: &str) {
        self.event(Normal, "BackOff", &format!("Back-off pulling image \"{image}\""));
    }
}
