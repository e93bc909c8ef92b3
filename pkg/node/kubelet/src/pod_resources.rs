//! The socket `pod-resources/kubelet.sock`, from which exporters of GPU metrics and network plugins learn which container
//! has which device.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::Arc;

use device_plugin::pod_resources::pod_resources_lister_server::{PodResourcesLister, PodResourcesListerServer};
use device_plugin::pod_resources::{
    AllocatableResourcesRequest, AllocatableResourcesResponse, ContainerResources, GetPodResourcesRequest,
    GetPodResourcesResponse, ListPodResourcesRequest, ListPodResourcesResponse, PodResources,
};
use k8s_openapi::api::core::v1::{Container, Pod};
use kubelet_base::cpu_set::CpuSet;
use kubelet_base::pod::{PodExt as _, is_sidecar};
use tokio::net::UnixListener;
use tonic::{Request, Response, Status};

use crate::kubelet::Kubelet;

/// Serves until it is dropped.
pub async fn run(kubelet: Arc<Kubelet>) {
    let directory = kubelet.config.root_dir.join("pod-resources");
    let error = match listen(&directory) {
        Ok(listener) => {
            device_plugin::serve(listener, PodResourcesListerServer::new(PodResourcesService(kubelet))).await
        }
        Err(error) => error,
    };
    tracing::error!(directory = %directory.display(), %error, "cannot serve the list of the devices of pods");
    std::future::pending().await
}

fn listen(directory: &Path) -> std::io::Result<UnixListener> {
    std::fs::DirBuilder::new().recursive(true).mode(0o750).create(directory)?;
    let socket = directory.join(device_plugin::KUBELET_SOCKET);
    kubelet_volumes::volumes::gone_is_fine(std::fs::remove_file(&socket))?;
    UnixListener::bind(socket)
}

fn ids(cpus: &CpuSet) -> Vec<i64> {
    cpus.iter().copied().map(i64::from).collect()
}

struct PodResourcesService(Arc<Kubelet>);

impl PodResourcesService {
    fn of(&self, pod: &Pod) -> PodResources {
        let resources = |container: &Container| ContainerResources {
            name: container.name.clone(),
            devices: self.0.devices.listed(pod.uid(), &container.name),
            cpu_ids: ids(&self.0.cpu_manager.exclusive(pod.uid(), &container.name).unwrap_or_default()),
            dynamic_resources: self.0.claims.listed(pod, container),
        };
        let lasting = pod.init_containers().iter().filter(|container| is_sidecar(container)).chain(pod.containers());
        let name = pod.name().to_owned();
        let namespace = pod.namespace().to_owned();
        PodResources { name, namespace, containers: lasting.map(resources).collect() }
    }
}

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl PodResourcesLister for PodResourcesService {
    async fn list(&self, _: Request<ListPodResourcesRequest>) -> Answer<ListPodResourcesResponse> {
        let pod_resources = self.0.active_pods("").iter().map(|pod| self.of(pod)).collect();
        Ok(Response::new(ListPodResourcesResponse { pod_resources }))
    }

    async fn get_allocatable_resources(
        &self,
        _: Request<AllocatableResourcesRequest>,
    ) -> Answer<AllocatableResourcesResponse> {
        let devices = self.0.devices.allocatable();
        let cpu_ids = ids(&self.0.cpu_manager.allocatable());
        Ok(Response::new(AllocatableResourcesResponse { devices, cpu_ids }))
    }

    async fn get(&self, request: Request<GetPodResourcesRequest>) -> Answer<GetPodResourcesResponse> {
        let GetPodResourcesRequest { pod_name, pod_namespace } = request.into_inner();
        let missing = || Status::not_found(format!("pod {pod_name} in namespace {pod_namespace} not found"));
        let pod = self.0.find_pod(&pod_namespace, &pod_name).ok_or_else(missing)?;
        Ok(Response::new(GetPodResourcesResponse { pod_resources: Some(self.of(&pod)) }))
    }
}

#[cfg(test)]
mod tests {
    use device_plugin::pod_resources::pod_resources_lister_client::PodResourcesListerClient;
    use serde_json::json;

    use super::*;
    use crate::worker::tests::Bench;

    #[tokio::test]
    async fn the_socket_lists_running_pods() {
        let bench = Bench::new();
        bench.run("listed", json!({"containers": [{"name": "a", "image": "busybox:1"}]}));
        let _server = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(run(bench.kubelet.clone())));
        let socket = bench.kubelet.config.root_dir.join("pod-resources/kubelet.sock");
        bench.until("running", |b| b.phase("listed") == "Running" && socket.exists()).await;
        let mut client = PodResourcesListerClient::new(csi::connect(&socket));
        let pods = client.list(ListPodResourcesRequest {}).await.expect("a list").into_inner().pod_resources;
        assert_eq!((pods.len(), pods[0].name.as_str(), pods[0].containers[0].name.as_str()), (1, "listed", "a"));
        let unknown = client.get(GetPodResourcesRequest::default()).await.expect_err("no such pod");
        assert_eq!(unknown.code(), tonic::Code::NotFound);
    }
}
