//! The client of a driver, whichever versions of the services it has.

use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use crate::health::v1 as reports;
use crate::health::v1::dra_resource_health_client::DraResourceHealthClient;
use crate::health::v1alpha1::dra_resource_health_client::DraResourceHealthClient as EarlierHealthClient;
use crate::v1::dra_plugin_client::DraPluginClient;
use crate::v1beta1::dra_plugin_client::DraPluginClient as EarlierClient;
use crate::{health, v1};

/// The services for claims that the kubelet can use, the newest first.
pub const SERVICES: [&str; 2] = ["v1.DRAPlugin", "v1beta1.DRAPlugin"];

/// A client; clones share one connection.
#[derive(Clone, Debug)]
pub enum PluginClient {
    V1(DraPluginClient<Channel>),
    V1beta1(EarlierClient<Channel>),
}

impl PluginClient {
    /// Uses the newest of the driver's `services`. `None` if the kubelet knows none of them.
    pub fn new(channel: Channel, services: &[String]) -> Option<Self> {
        let chosen = SERVICES.into_iter().find(|known| services.iter().any(|service| service == known))?;
        Some(if chosen == SERVICES[0] {
            Self::V1(DraPluginClient::new(channel))
        } else {
            Self::V1beta1(EarlierClient::new(channel))
        })
    }

    pub async fn prepare(&self, claims: Vec<v1::Claim>) -> Result<Response<v1::NodePrepareResourcesResponse>, Status> {
        let request = v1::NodePrepareResourcesRequest { claims };
        match self {
            Self::V1(client) => client.clone().node_prepare_resources(request).await,
            Self::V1beta1(client) => client.clone().node_prepare_resources(request).await,
        }
    }

    pub async fn unprepare(
        &self,
        claims: Vec<v1::Claim>,
    ) -> Result<Response<v1::NodeUnprepareResourcesResponse>, Status> {
        let request = v1::NodeUnprepareResourcesRequest { claims };
        match self {
            Self::V1(client) => client.clone().node_unprepare_resources(request).await,
            Self::V1beta1(client) => client.clone().node_unprepare_resources(request).await,
        }
    }
}

/// A client of the optional service that reports the health of devices.
#[derive(Clone, Debug)]
pub enum HealthClient {
    V1(DraResourceHealthClient<Channel>),
    V1alpha1(EarlierHealthClient<Channel>),
}

impl HealthClient {
    /// `None` if the driver does not report the health of its devices.
    pub fn new(channel: Channel, services: &[String]) -> Option<Self> {
        let has = |name: &str| services.iter().any(|service| service == name);
        if has("v1.DRAResourceHealth") {
            Some(Self::V1(DraResourceHealthClient::new(channel)))
        } else if has("v1alpha1.DRAResourceHealth") {
            Some(Self::V1alpha1(EarlierHealthClient::new(channel)))
        } else {
            None
        }
    }

    pub async fn watch(&self) -> Result<Streaming<reports::NodeWatchResourcesResponse>, Status> {
        let request = health::v1::NodeWatchResourcesRequest {};
        let stream = match self {
            Self::V1(client) => client.clone().node_watch_resources(request).await,
            Self::V1alpha1(client) => client.clone().node_watch_resources(request).await,
        };
        stream.map(Response::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tonic::transport::Endpoint;

    use super::*;

    #[tokio::test]
    async fn the_newest_common_service_is_used() {
        // Never connected.
        let channel = || Endpoint::from_static("http://localhost").connect_lazy();
        let services = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        for (names, claims, health) in [
            (vec!["v1beta1.DRAPlugin", "v1.DRAPlugin"], Some("v1"), None),
            (vec!["v1beta1.DRAPlugin", "v1alpha1.DRAResourceHealth"], Some("v1beta1"), Some("v1alpha1")),
            (vec!["v2.DRAPlugin", "v1.DRAResourceHealth", "v1alpha1.DRAResourceHealth"], None, Some("v1")),
            (vec![], None, None),
        ] {
            let found = PluginClient::new(channel(), &services(&names)).map(|plugin| match plugin {
                PluginClient::V1(_) => "v1",
                PluginClient::V1beta1(_) => "v1beta1",
            });
            assert_eq!(found, claims, "{names:?}");
            let found = HealthClient::new(channel(), &services(&names)).map(|health| match health {
                HealthClient::V1(_) => "v1",
                HealthClient::V1alpha1(_) => "v1alpha1",
            });
            assert_eq!(found, health, "{names:?}");
        }
    }
}
