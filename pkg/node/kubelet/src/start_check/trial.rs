//! Starts and removes the simplest pod. It has nothing of a user, so its failure is the node's.

use std::fs;
use std::io;
use std::path::Path;

use component_base::hash::fnv32a;
use cri::v1;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use kubelet_base::budget::OverBudget;
use kubelet_base::pod::PodExt as _;
use kubelet_images::images::SandboxImageError;
use kubelet_images::pause;

use crate::kubelet::Kubelet;
use crate::logs::log_directory;
use crate::runtime::container_config::{ContainerConfigInputs, container_config};
use crate::runtime::pod_network::{self, PodNetworkError};
use crate::runtime::sandbox::{pod_labels, sandbox_config};
use crate::userns;

const NAME: &str = "coracle-start-check";

#[derive(Debug, thiserror::Error)]
pub enum TrialError {
    #[error("cannot write to {directory}: {source}")]
    Directory { directory: String, source: io::Error },
    #[error("cannot create a cgroup: {0}")]
    Cgroup(#[source] io::Error),
    #[error(transparent)]
    Network(#[from] PodNetworkError),
    #[error(transparent)]
    Image(#[from] SandboxImageError),
    #[error(transparent)]
    Configuration(#[from] OverBudget),
    #[error("{}", .0.message())]
    Runtime(#[from] cri::Error),
}

impl TrialError {
    /// Whether the runtime or the network is away. Other conditions show that, and both are while a node starts.
    pub fn is_premature(&self) -> bool {
        matches!(self, Self::Network(_) | Self::Runtime(cri::Error::Unavailable(_)))
    }

    pub fn is_timeout(&self) -> bool {
        let text = self.to_string().to_lowercase();
        ["timed out", "timeout", "deadline", "did not answer"].iter().any(|sign| text.contains(sign))
    }
}

pub struct TrialPod<'a> {
    kubelet: &'a Kubelet,
    pod: Pod,
    container: Container,
}

impl<'a> TrialPod<'a> {
    pub fn new(kubelet: &'a Kubelet) -> Self {
        let config = &kubelet.config;
        let has_network = config.pod_network.as_ref().is_some_and(|network| network.connects_unknown_pods());
        let container =
            Container { name: NAME.to_owned(), image: Some(pause::IMAGE.to_owned()), ..Container::default() };
        let spec =
            PodSpec { containers: vec![container.clone()], host_network: Some(!has_network), ..PodSpec::default() };

        let mut pod = Pod { spec: Some(spec), ..Pod::default() };
        pod.metadata.name = Some(NAME.to_owned());
        pod.metadata.namespace = Some("kube-system".to_owned());
        // The nodes of a development cluster may share directories.
        pod.metadata.uid = Some(format!("{NAME}-{:08x}", fnv32a(config.node_name.as_bytes())));

        kubelet.starts.trial.lock().clone_from(&pod.metadata.uid);
        Self { kubelet, pod, container }
    }

    pub async fn start(&self) -> Result<(), TrialError> {
        let Self { kubelet, pod, container } = self;
        let runtime = &kubelet.runtime;
        pod_network::check(pod, &runtime.status().await?)?;

        write_into(&kubelet.directories().pod(pod.uid()))?;
        write_into(&log_directory(pod))?;
        kubelet.cgroups.make_pod(pod, kubelet.config.pod_pids_max).await.map_err(TrialError::Cgroup)?;
        kubelet.images.ensure_sandbox_image().await?;

        // A broken runtime may still hold the names of earlier attempts.
        let attempt = jiff::Timestamp::now().as_second() as u32;
        let users = userns::of_node();
        let sandbox = sandbox_config(pod, attempt, &kubelet.config, &kubelet.cgroups, &users);
        let sandbox_id = runtime.run_pod_sandbox(sandbox.clone(), "").await?;

        // Somebody else's runtime may lack the image.
        let Some(image) = kubelet.images.service().image_status(pause::IMAGE).await? else { return Ok(()) };
        let config = container_config(ContainerConfigInputs {
            pod,
            container,
            restart_count: attempt,
            round: 0,
            image: &image,
            environment: Vec::new(),
            mounts: Vec::new(),
            devices: Vec::new(),
            grant: Default::default(),
            target_id: String::new(),
            termination_log: None,
            resources: kubelet.container_resources(pod, container),
            seccomp_default: kubelet.config.containers.seccomp_default,
            users: &users,
        })?;
        let id = runtime.create_container(&sandbox_id, config, sandbox).await?;
        Ok(runtime.start_container(&id).await?)
    }

    /// Also removes what earlier trials have left. Returns the number of sandboxes that the runtime keeps.
    pub async fn remove(self) -> u32 {
        let Self { kubelet, pod, .. } = &self;
        let runtime = &kubelet.runtime;
        let filter = v1::PodSandboxFilter { label_selector: pod_labels(pod), ..Default::default() };

        let mut kept = 0;
        for sandbox in runtime.list_pod_sandboxes(Some(filter)).await.unwrap_or_default() {
            let stopped = runtime.stop_pod_sandbox(&sandbox.id).await;
            if let Err(error) = stopped.and(runtime.remove_pod_sandbox(&sandbox.id).await) {
                tracing::debug!(%error, "cannot remove the sandbox of a start check");
                kept += 1;
            }
        }

        kubelet.cgroups.remove_pod(pod);
        for directory in [kubelet.directories().pod(pod.uid()), log_directory(pod)] {
            // The trial may have failed before it had one.
            let _ = fs::remove_dir_all(directory);
        }
        kept
    }
}

/// From now on, the garbage collection removes what is left.
impl Drop for TrialPod<'_> {
    fn drop(&mut self) {
        *self.kubelet.starts.trial.lock() = None;
    }
}

fn write_into(directory: &Path) -> Result<(), TrialError> {
    let written = fs::create_dir_all(directory.join(NAME)).and_then(|()| fs::write(directory.join("probe"), NAME));
    let parent = directory.parent().unwrap_or(directory);
    written.map_err(|source| TrialError::Directory { directory: parent.display().to_string(), source })
}
