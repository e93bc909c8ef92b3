//! Prepares the devices of claims for the kubelet.

use std::io::Write as _;
use std::path::PathBuf;

use dra::v1::dra_plugin_server::DraPlugin;
use dra::v1::{
    Claim, Device, NodePrepareResourceResponse, NodePrepareResourcesRequest, NodePrepareResourcesResponse,
    NodeUnprepareResourceResponse, NodeUnprepareResourcesRequest, NodeUnprepareResourcesResponse,
};
use k8s_openapi::api::resource::v1::{DeviceRequestAllocationResult, ResourceClaim};
use kube::Api;
use tonic::{Request, Response, Status};

use crate::{NAME, cdi};

pub struct Driver {
    pub client: kube::Client,
    pub state: PathBuf,
}

impl Driver {
    fn note(&self, call: &str, claim: &Claim) {
        let file = std::fs::OpenOptions::new().create(true).append(true).open(self.state.join("calls"));
        // The test that reads them will notice.
        let _ = file.and_then(|mut file| writeln!(file, "{call} {}", claim.name));
    }

    async fn prepare(&self, claim: &Claim) -> anyhow::Result<Vec<Device>> {
        let claims: Api<ResourceClaim> = Api::namespaced(self.client.clone(), &claim.namespace);
        let found = claims.get(&claim.name).await?;
        anyhow::ensure!(found.metadata.uid.as_deref() == Some(&claim.uid), "the claim was replaced");
        let allocation = found.status.and_then(|status| status.allocation).and_then(|allocation| allocation.devices);
        let results = allocation.and_then(|devices| devices.results).unwrap_or_default();
        let own: Vec<_> = results.into_iter().filter(|result| result.driver == NAME).collect();
        cdi::write(&claim.uid, &own)?;
        let device = |result: DeviceRequestAllocationResult| Device {
            cdi_device_ids: vec![cdi::id(&claim.uid, &result.device)],
            request_names: vec![result.request],
            pool_name: result.pool,
            device_name: result.device,
        };
        Ok(own.into_iter().map(device).collect())
    }
}

#[tonic::async_trait]
impl DraPlugin for Driver {
    async fn node_prepare_resources(
        &self,
        request: Request<NodePrepareResourcesRequest>,
    ) -> Result<Response<NodePrepareResourcesResponse>, Status> {
        let mut response = NodePrepareResourcesResponse::default();
        for claim in request.into_inner().claims {
            self.note("prepare", &claim);
            let outcome = match self.prepare(&claim).await {
                Ok(devices) => NodePrepareResourceResponse { devices, error: String::new() },
                Err(error) => NodePrepareResourceResponse { devices: Vec::new(), error: format!("{error:#}") },
            };
            response.claims.insert(claim.uid, outcome);
        }
        Ok(Response::new(response))
    }

    async fn node_unprepare_resources(
        &self,
        request: Request<NodeUnprepareResourcesRequest>,
    ) -> Result<Response<NodeUnprepareResourcesResponse>, Status> {
        let mut response = NodeUnprepareResourcesResponse::default();
        for claim in request.into_inner().claims {
            self.note("unprepare", &claim);
            let error = cdi::remove(&claim.uid).err().map(|error| error.to_string()).unwrap_or_default();
            response.claims.insert(claim.uid, NodeUnprepareResourceResponse { error });
        }
        Ok(Response::new(response))
    }
}
