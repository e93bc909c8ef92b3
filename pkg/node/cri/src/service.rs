//! The two services of a runtime as traits, so that the kubelet's logic can be tested against a fake.

use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;

use crate::containerd::Lease;
pub use crate::error::Result;
use crate::v1;

/// The kind of event. Only exits and out-of-memory kills need reporting; all other changes result from our own calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    Created,
    Started,
    Exited,
    OutOfMemory,
    Deleted,
}

/// An event of a container or sandbox (the runtime does not say which).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerEvent {
    pub container_id: String,
    pub kind: EventKind,
}

/// Live events. After an error the stream ends; the caller then subscribes again and checks everything once.
pub type EventStream = BoxStream<'static, Result<ContainerEvent>>;

/// The result of an exec.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExecOutput {
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
    pub exit_code: i32,
}

/// Sandboxes and containers. Calls are idempotent where CRI requires it: stopping or removing what is gone returns
/// `Ok`.
#[async_trait]
pub trait RuntimeService: Send + Sync + 'static {
    async fn version(&self) -> Result<v1::VersionResponse>;
    /// The runtime's conditions, its features and those of its handlers. Runtimes before containerd 2.0 list no
    /// handlers.
    async fn status(&self) -> Result<v1::StatusResponse>;
    async fn update_pod_cidr(&self, pod_cidr: &str) -> Result<()>;

    async fn run_pod_sandbox(&self, config: v1::PodSandboxConfig, handler: &str) -> Result<String>;
    async fn stop_pod_sandbox(&self, id: &str) -> Result<()>;
    async fn remove_pod_sandbox(&self, id: &str) -> Result<()>;
    async fn pod_sandbox_status(&self, id: &str) -> Result<v1::PodSandboxStatus>;
    async fn list_pod_sandboxes(&self, filter: Option<v1::PodSandboxFilter>) -> Result<Vec<v1::PodSandbox>>;

    async fn create_container(
        &self,
        sandbox: &str,
        config: v1::ContainerConfig,
        sandbox_config: v1::PodSandboxConfig,
    ) -> Result<String>;
    async fn start_container(&self, id: &str) -> Result<()>;
    /// Sends the stop signal, and kills the container if it still runs after `grace`.
    async fn stop_container(&self, id: &str, grace: Duration) -> Result<()>;
    async fn remove_container(&self, id: &str) -> Result<()>;
    async fn list_containers(&self, filter: Option<v1::ContainerFilter>) -> Result<Vec<v1::Container>>;
    async fn container_status(&self, id: &str) -> Result<v1::ContainerStatus>;
    async fn update_container_resources(&self, id: &str, resources: v1::LinuxContainerResources) -> Result<()>;
    async fn reopen_container_log(&self, id: &str) -> Result<()>;

    async fn exec_sync(&self, id: &str, command: Vec<String>, timeout: Duration) -> Result<ExecOutput>;
    /// Exec, attach and port forwarding return the URL of the runtime's streaming server.
    async fn exec(&self, request: v1::ExecRequest) -> Result<String>;
    async fn attach(&self, request: v1::AttachRequest) -> Result<String>;
    async fn port_forward(&self, request: v1::PortForwardRequest) -> Result<String>;

    async fn list_container_stats(&self) -> Result<Vec<v1::ContainerStats>>;
    /// Events from the moment this returns.
    async fn events(&self) -> Result<EventStream>;
}

/// Images.
#[async_trait]
pub trait ImageService: Send + Sync + 'static {
    async fn list_images(&self) -> Result<Vec<v1::Image>>;
    async fn image_status(&self, image: &str) -> Result<Option<v1::Image>>;
    /// Returns the reference (digest) of the pulled image. The call has no time limit; dropping it ends the pull.
    /// containerd keeps what it writes under `lease`.
    async fn pull_image(
        &self,
        image: &str,
        auth: Option<v1::AuthConfig>,
        sandbox: Option<v1::PodSandboxConfig>,
        lease: Option<&Lease>,
    ) -> Result<String>;
    async fn remove_image(&self, image: &str) -> Result<()>;
    async fn image_fs_info(&self) -> Result<Vec<v1::FilesystemUsage>>;
}
