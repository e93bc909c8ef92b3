//! The interface to the component that filters the traffic of pods.

use std::error::Error;
use std::net::IpAddr;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;

/// Filters the traffic of this node's pods according to network policies.
pub trait PodNetwork: Send + Sync {
    /// Returns once the filters for the pod, which has these addresses, are in force. Called before containers start.
    fn enter<'a>(
        &'a self,
        pod: &'a Pod,
        addresses: &'a [IpAddr],
    ) -> BoxFuture<'a, Result<(), Box<dyn Error + Send + Sync>>>;

    /// Whether a pod that the API does not know gets a network. Plugins such as Multus look each pod up.
    fn connects_unknown_pods(&self) -> bool {
        false
    }

    /// Whether rules are in force that keep all pods of this network within the cluster.
    fn confines_pods(&self) -> bool;

    /// Called when the pod is removed.
    fn leave(&self, uid: &str);
}
