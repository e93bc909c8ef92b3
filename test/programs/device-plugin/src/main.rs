//! A device plugin for tests: `test-device-plugin FOLDER COUNT` offers devices that exist only by name.
//!
//! A container gets its devices' names in the variable `DEVICES`, `/dev/zero` as `/dev/sample`, and the plugin's directory at
//! `/plugins`. Like the plugins that people use, it registers again when the kubelet's socket is recreated.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;

use anyhow::Context as _;
use component_base::watcher::{DirectoryWatcher, WatchFlags};
use device_plugin::v1beta1::device_plugin_server::{DevicePlugin, DevicePluginServer};
use device_plugin::v1beta1::registration_client::RegistrationClient;
use device_plugin::v1beta1::{
    AllocateRequest, AllocateResponse, ContainerAllocateRequest, ContainerAllocateResponse, Device,
    DevicePluginOptions, DeviceSpec, Empty, ListAndWatchResponse, Mount, PreStartContainerRequest,
    PreStartContainerResponse, PreferredAllocationRequest, PreferredAllocationResponse, RegisterRequest,
};
use device_plugin::{HEALTHY, KUBELET_SOCKET, VERSION};
use futures::{Stream, StreamExt as _};
use tokio::net::UnixListener;
use tonic::{Request, Response, Status};

const RESOURCE: &str = "example.com/sample";
const SOCKET: &str = "sample.sock";
const LIMIT: Duration = Duration::from_secs(10);

struct Plugin {
    directory: PathBuf,
    count: usize,
}

type Reports = Pin<Box<dyn Stream<Item = Result<ListAndWatchResponse, Status>> + Send>>;

#[tonic::async_trait]
impl DevicePlugin for Plugin {
    type ListAndWatchStream = Reports;

    async fn get_device_plugin_options(&self, _: Request<Empty>) -> Result<Response<DevicePluginOptions>, Status> {
        Ok(Response::new(DevicePluginOptions::default()))
    }

    async fn list_and_watch(&self, _: Request<Empty>) -> Result<Response<Reports>, Status> {
        let device = |i| Device { id: format!("sample-{i}"), health: HEALTHY.to_owned() };
        let all = ListAndWatchResponse { devices: (0..self.count).map(device).collect() };
        // The stream stays open, as the devices never change.
        let reports = futures::stream::once(std::future::ready(Ok(all))).chain(futures::stream::pending());
        Ok(Response::new(Box::pin(reports)))
    }

    async fn get_preferred_allocation(
        &self,
        _: Request<PreferredAllocationRequest>,
    ) -> Result<Response<PreferredAllocationResponse>, Status> {
        Err(Status::unimplemented("all devices are alike"))
    }

    async fn allocate(&self, request: Request<AllocateRequest>) -> Result<Response<AllocateResponse>, Status> {
        let of_one = |wanted: ContainerAllocateRequest| ContainerAllocateResponse {
            envs: BTreeMap::from([("DEVICES".to_owned(), wanted.device_ids.join(","))]),
            mounts: vec![Mount {
                container_path: "/plugins".to_owned(),
                host_path: self.directory.display().to_string(),
                read_only: true,
            }],
            devices: vec![DeviceSpec {
                container_path: "/dev/sample".to_owned(),
                host_path: "/dev/zero".to_owned(),
                permissions: "r".to_owned(),
            }],
            ..ContainerAllocateResponse::default()
        };
        let container_responses = request.into_inner().container_requests.into_iter().map(of_one).collect();
        Ok(Response::new(AllocateResponse { container_responses }))
    }

    async fn pre_start_container(
        &self,
        _: Request<PreStartContainerRequest>,
    ) -> Result<Response<PreStartContainerResponse>, Status> {
        Ok(Response::new(PreStartContainerResponse {}))
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let (Some(directory), Some(count)) = (arguments.next(), arguments.next()) else {
        anyhow::bail!("usage: test-device-plugin FOLDER COUNT");
    };
    let directory = PathBuf::from(directory);
    let count = count.parse().context("COUNT")?;
    std::fs::create_dir_all(&directory)?;
    let watcher = DirectoryWatcher::new(&directory, WatchFlags::CREATE | WatchFlags::MOVED_TO)?;
    loop {
        // The kubelet removes all sockets when it starts.
        let socket = directory.join(SOCKET);
        let _ = std::fs::remove_file(&socket);
        let plugin = Plugin { directory: directory.clone(), count };
        let serving = device_plugin::serve(UnixListener::bind(&socket)?, DevicePluginServer::new(plugin));
        let serving = tokio::spawn(serving);
        let mut registered = register(&directory).await;
        while socket.exists() {
            if let Err(error) = &registered {
                println!("not registered: {error:#}");
            }
            watcher.changed().await?;
            // The kubelet's socket may come a moment after it removed ours.
            if registered.is_err() && socket.exists() {
                registered = register(&directory).await;
            }
        }
        serving.abort();
    }
}

async fn register(directory: &Path) -> anyhow::Result<()> {
    let mut kubelet = RegistrationClient::new(csi::connect(&directory.join(KUBELET_SOCKET)));
    let request = RegisterRequest {
        version: VERSION.to_owned(),
        endpoint: SOCKET.to_owned(),
        resource_name: RESOURCE.to_owned(),
        options: None,
    };
    csi::call(LIMIT, kubelet.register(request)).await?;
    println!("registered {RESOURCE}");
    Ok(())
}
