//! The identity service for the kubelet and the sidecars.

use std::path::PathBuf;
use std::sync::Arc;

use csi::registration::registration_server::Registration;
use csi::registration::{InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse};
use csi::v1::plugin_capability::{Service, Type, VolumeExpansion, service, volume_expansion};
use csi::v1::{self, identity_server};
use tonic::{Request, Response, Status};

use crate::calls::Calls;

#[derive(Clone)]
pub struct Identity {
    pub name: String,
    pub endpoint: PathBuf,
    pub calls: Arc<Calls>,
}

#[tonic::async_trait]
impl Registration for Identity {
    async fn get_info(&self, _: Request<InfoRequest>) -> Result<Response<PluginInfo>, Status> {
        Ok(Response::new(PluginInfo {
            r#type: "CSIPlugin".to_owned(),
            name: self.name.clone(),
            endpoint: self.endpoint.display().to_string(),
            supported_versions: vec!["1.0.0".to_owned()],
        }))
    }

    async fn notify_registration_status(
        &self,
        status: Request<RegistrationStatus>,
    ) -> Result<Response<RegistrationStatusResponse>, Status> {
        let status = status.into_inner();
        self.calls.note(&format!("registered {} {}", status.plugin_registered, status.error));
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}

#[tonic::async_trait]
impl identity_server::Identity for Identity {
    async fn get_plugin_info(
        &self,
        _: Request<v1::GetPluginInfoRequest>,
    ) -> Result<Response<v1::GetPluginInfoResponse>, Status> {
        let name = self.name.clone();
        let vendor_version = env!("CARGO_PKG_VERSION").to_owned();
        Ok(Response::new(v1::GetPluginInfoResponse { name, vendor_version, ..Default::default() }))
    }

    async fn get_plugin_capabilities(
        &self,
        _: Request<v1::GetPluginCapabilitiesRequest>,
    ) -> Result<Response<v1::GetPluginCapabilitiesResponse>, Status> {
        let capabilities = [
            Type::Service(Service { r#type: service::Type::ControllerService as i32 }),
            Type::VolumeExpansion(VolumeExpansion { r#type: volume_expansion::Type::Online as i32 }),
        ];
        let capabilities = capabilities.map(|one| v1::PluginCapability { r#type: Some(one) }).into();
        Ok(Response::new(v1::GetPluginCapabilitiesResponse { capabilities }))
    }

    async fn probe(&self, _: Request<v1::ProbeRequest>) -> Result<Response<v1::ProbeResponse>, Status> {
        Ok(Response::new(v1::ProbeResponse { ready: Some(true) }))
    }
}
