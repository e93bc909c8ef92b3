//! The client of a real container runtime.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::containerd::{Containerd, Lease, in_namespace};
use crate::service::{EventStream, ExecOutput, ImageService, Result, RuntimeService};
use crate::v1::image_service_client::ImageServiceClient;
use crate::v1::runtime_service_client::RuntimeServiceClient;
use crate::{Error, events, v1};

/// The timeout of ordinary calls; upstream's default of `--runtime-request-timeout`.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Creating a sandbox includes running the network plugins.
const SANDBOX_TIMEOUT: Duration = Duration::from_secs(240);
/// containerd unpacks an image whose layers were discarded while it creates a container, which can take as long as a pull.
const CREATE_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// The largest message: a list of everything on a full node.
const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// CRI over a unix socket. Clones share one HTTP/2 connection, opened on first use and reopened when lost.
#[derive(Clone, Debug)]
pub struct RemoteRuntime {
    channel: Channel,
    socket: PathBuf,
}

impl RemoteRuntime {
    /// `endpoint` is `unix:///path` or a plain path.
    pub fn new(endpoint: &str) -> Result<Self> {
        let bad = |reason: &str| Error::Endpoint { endpoint: endpoint.to_owned(), reason: reason.to_owned() };
        let path = match endpoint.split_once("://") {
            None => endpoint,
            Some(("unix", path)) => path,
            Some(_) => return Err(bad("only unix sockets are supported: unix:///run/containerd/containerd.sock")),
        };
        if !path.starts_with('/') {
            return Err(bad("the socket's path must be absolute"));
        }
        let socket = PathBuf::from(path);
        let dialled = socket.clone();
        let connector = tower::service_fn(move |_: Uri| {
            let socket = dialled.clone();
            async move { UnixStream::connect(socket).await.map(TokioIo::new) }
        });
        // The authority is never dialled: the connector above opens the socket.
        let channel = Endpoint::from_static("http://localhost").connect_with_connector_lazy(connector);
        Ok(Self { channel, socket })
    }

    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// containerd's own services, which use the same socket.
    pub fn containerd(&self) -> Containerd {
        Containerd::new(self.channel.clone())
    }

    pub(crate) fn runtime(&self) -> RuntimeServiceClient<Channel> {
        RuntimeServiceClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    fn images(&self) -> ImageServiceClient<Channel> {
        ImageServiceClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }
}

/// Runs one call with a deadline and unwraps its response. `operation` is its name in the metrics.
pub(crate) async fn call<T>(
    operation: &'static str,
    limit: Duration,
    answer: impl Future<Output = std::result::Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T> {
    let begun = Instant::now();
    let outcome = match tokio::time::timeout(limit, answer).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(status.into()),
        Err(_) => Err(Error::DeadlineExceeded(limit)),
    };
    let has_failed = outcome.as_ref().is_err_and(|error: &Error| !error.is_not_found());
    crate::metrics::count(operation, begun.elapsed(), has_failed);
    outcome
}

/// For stopping and removing: if the object no longer exists, the call has succeeded.
fn gone_is_fine<T>(outcome: Result<T>) -> Result<()> {
    match outcome {
        Ok(_) => Ok(()),
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) => Err(error),
    }
}

fn missing(what: &str) -> Error {
    Error::Rpc { code: tonic::Code::Internal, message: format!("the runtime answered without a {what}") }
}

#[async_trait]
impl RuntimeService for RemoteRuntime {
    async fn version(&self) -> Result<v1::VersionResponse> {
        call("version", CALL_TIMEOUT, self.runtime().version(v1::VersionRequest { version: "0.1.0".into() })).await
    }

    async fn status(&self) -> Result<v1::StatusResponse> {
        call("status", CALL_TIMEOUT, self.runtime().status(v1::StatusRequest { verbose: false })).await
    }

    async fn update_pod_cidr(&self, pod_cidr: &str) -> Result<()> {
        let network_config = Some(v1::NetworkConfig { pod_cidr: pod_cidr.to_owned() });
        let request = v1::UpdateRuntimeConfigRequest { runtime_config: Some(v1::RuntimeConfig { network_config }) };
        call("update_runtime_config", CALL_TIMEOUT, self.runtime().update_runtime_config(request)).await.map(drop)
    }

    async fn run_pod_sandbox(&self, config: v1::PodSandboxConfig, handler: &str) -> Result<String> {
        let request = v1::RunPodSandboxRequest { config: Some(config), runtime_handler: handler.to_owned() };
        Ok(call("run_podsandbox", SANDBOX_TIMEOUT, self.runtime().run_pod_sandbox(request)).await?.pod_sandbox_id)
    }

    async fn stop_pod_sandbox(&self, id: &str) -> Result<()> {
        let request = v1::StopPodSandboxRequest { pod_sandbox_id: id.to_owned() };
        gone_is_fine(call("stop_podsandbox", SANDBOX_TIMEOUT, self.runtime().stop_pod_sandbox(request)).await)
    }

    async fn remove_pod_sandbox(&self, id: &str) -> Result<()> {
        let request = v1::RemovePodSandboxRequest { pod_sandbox_id: id.to_owned() };
        gone_is_fine(call("remove_podsandbox", SANDBOX_TIMEOUT, self.runtime().remove_pod_sandbox(request)).await)
    }

    async fn pod_sandbox_status(&self, id: &str) -> Result<v1::PodSandboxStatus> {
        let request = v1::PodSandboxStatusRequest { pod_sandbox_id: id.to_owned(), verbose: false };
        let answer = call("podsandbox_status", CALL_TIMEOUT, self.runtime().pod_sandbox_status(request)).await?;
        answer.status.ok_or_else(|| missing("sandbox status"))
    }

    async fn list_pod_sandboxes(&self, filter: Option<v1::PodSandboxFilter>) -> Result<Vec<v1::PodSandbox>> {
        Ok(call("list_podsandbox", CALL_TIMEOUT, self.runtime().list_pod_sandbox(v1::ListPodSandboxRequest { filter }))
            .await?
            .items)
    }

    async fn create_container(
        &self,
        sandbox: &str,
        config: v1::ContainerConfig,
        sandbox_config: v1::PodSandboxConfig,
    ) -> Result<String> {
        let request = v1::CreateContainerRequest {
            pod_sandbox_id: sandbox.to_owned(),
            config: Some(config),
            sandbox_config: Some(sandbox_config),
        };
        Ok(call("create_container", CREATE_TIMEOUT, self.runtime().create_container(request)).await?.container_id)
    }

    async fn start_container(&self, id: &str) -> Result<()> {
        let request = v1::StartContainerRequest { container_id: id.to_owned() };
        call("start_container", CALL_TIMEOUT, self.runtime().start_container(request)).await.map(drop)
    }

    async fn stop_container(&self, id: &str, grace: Duration) -> Result<()> {
        // Rounded up: less would cut the grace period short.
        let timeout = i64::try_from(grace.as_millis().div_ceil(1000)).unwrap_or(i64::MAX);
        let request = v1::StopContainerRequest { container_id: id.to_owned(), timeout };
        gone_is_fine(
            call("stop_container", grace.saturating_add(CALL_TIMEOUT), self.runtime().stop_container(request)).await,
        )
    }

    async fn remove_container(&self, id: &str) -> Result<()> {
        let request = v1::RemoveContainerRequest { container_id: id.to_owned() };
        gone_is_fine(call("remove_container", CALL_TIMEOUT, self.runtime().remove_container(request)).await)
    }

    async fn list_containers(&self, filter: Option<v1::ContainerFilter>) -> Result<Vec<v1::Container>> {
        Ok(call("list_containers", CALL_TIMEOUT, self.runtime().list_containers(v1::ListContainersRequest { filter }))
            .await?
            .containers)
    }

    async fn container_status(&self, id: &str) -> Result<v1::ContainerStatus> {
        let request = v1::ContainerStatusRequest { container_id: id.to_owned(), verbose: false };
        let answer = call("container_status", CALL_TIMEOUT, self.runtime().container_status(request)).await?;
        answer.status.ok_or_else(|| missing("container status"))
    }

    async fn update_container_resources(&self, id: &str, resources: v1::LinuxContainerResources) -> Result<()> {
        let request = v1::UpdateContainerResourcesRequest {
            container_id: id.to_owned(),
            linux: Some(resources),
            ..Default::default()
        };
        call("update_container", CALL_TIMEOUT, self.runtime().update_container_resources(request)).await.map(drop)
    }

    async fn reopen_container_log(&self, id: &str) -> Result<()> {
        let request = v1::ReopenContainerLogRequest { container_id: id.to_owned() };
        call("reopen_container_log", CALL_TIMEOUT, self.runtime().reopen_container_log(request)).await.map(drop)
    }

    async fn exec_sync(&self, id: &str, cmd: Vec<String>, timeout: Duration) -> Result<ExecOutput> {
        let seconds = i64::try_from(timeout.as_secs()).unwrap_or(i64::MAX);
        let request = v1::ExecSyncRequest { container_id: id.to_owned(), cmd, timeout: seconds };
        // The runtime's own timeout fires first; ours catches a runtime that hangs.
        let limit = timeout.saturating_add(Duration::from_secs(10));
        let answer = call("exec_sync", limit, self.runtime().exec_sync(request)).await?;
        Ok(ExecOutput { stdout: answer.stdout, stderr: answer.stderr, exit_code: answer.exit_code })
    }

    async fn exec(&self, request: v1::ExecRequest) -> Result<String> {
        Ok(call("exec", CALL_TIMEOUT, self.runtime().exec(request)).await?.url)
    }

    async fn attach(&self, request: v1::AttachRequest) -> Result<String> {
        Ok(call("attach", CALL_TIMEOUT, self.runtime().attach(request)).await?.url)
    }

    async fn port_forward(&self, request: v1::PortForwardRequest) -> Result<String> {
        Ok(call("port_forward", CALL_TIMEOUT, self.runtime().port_forward(request)).await?.url)
    }

    async fn list_container_stats(&self) -> Result<Vec<v1::ContainerStats>> {
        let request = v1::ListContainerStatsRequest { filter: None };
        Ok(call("list_container_stats", CALL_TIMEOUT, self.runtime().list_container_stats(request)).await?.stats)
    }

    async fn events(&self) -> Result<EventStream> {
        match events::from_containerd(self.channel.clone()).await {
            Err(Error::Unimplemented(_)) => events::from_cri(self.runtime()).await,
            outcome => outcome,
        }
    }
}

#[async_trait]
impl ImageService for RemoteRuntime {
    async fn list_images(&self) -> Result<Vec<v1::Image>> {
        Ok(call("list_images", CALL_TIMEOUT, self.images().list_images(v1::ListImagesRequest { filter: None }))
            .await?
            .images)
    }

    async fn image_status(&self, image: &str) -> Result<Option<v1::Image>> {
        let request = v1::ImageStatusRequest { image: Some(image_spec(image)), verbose: false };
        Ok(call("image_status", CALL_TIMEOUT, self.images().image_status(request)).await?.image)
    }

    async fn pull_image(
        &self,
        image: &str,
        auth: Option<v1::AuthConfig>,
        sandbox_config: Option<v1::PodSandboxConfig>,
        lease: Option<&Lease>,
    ) -> Result<String> {
        let request = v1::PullImageRequest { image: Some(image_spec(image)), auth, sandbox_config };
        Ok(call("pull_image", Duration::MAX, self.images().pull_image(in_namespace(request, lease)?)).await?.image_ref)
    }

    async fn remove_image(&self, image: &str) -> Result<()> {
        let request = v1::RemoveImageRequest { image: Some(image_spec(image)) };
        gone_is_fine(call("remove_image", CALL_TIMEOUT, self.images().remove_image(request)).await)
    }

    async fn image_fs_info(&self) -> Result<Vec<v1::FilesystemUsage>> {
        Ok(call("image_fs_info", CALL_TIMEOUT, self.images().image_fs_info(v1::ImageFsInfoRequest {}))
            .await?
            .image_filesystems)
    }
}

fn image_spec(image: &str) -> v1::ImageSpec {
    v1::ImageSpec { image: image.to_owned(), ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn endpoints_are_absolute_unix_paths() {
        for good in ["unix:///run/x.sock", "/run/x.sock"] {
            assert_eq!(RemoteRuntime::new(good).expect(good).socket(), Path::new("/run/x.sock"));
        }
        for bad in ["tcp://1.2.3.4:1", "x.sock", "unix://x.sock"] {
            assert!(matches!(RemoteRuntime::new(bad), Err(Error::Endpoint { .. })), "{bad}");
        }
    }

    #[tokio::test]
    async fn a_missing_socket_is_unavailable() {
        let directory = std::env::temp_dir().join("coracle-no-such-folder").join("x.sock");
        let remote = RemoteRuntime::new(&directory.display().to_string()).expect("a well-formed endpoint");
        assert!(matches!(remote.version().await, Err(Error::Unavailable(_))));
    }
}
