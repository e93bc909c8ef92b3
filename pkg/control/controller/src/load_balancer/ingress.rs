//! Ingresses that some nodes serve themselves. Once there is one, these nodes need ports 80 and 443.

use client::ObjectKey;
use component_helpers::ingress_classes::GATEWAY_MANAGER;
use component_helpers::meta::DetailedMeta;
use serde::Deserialize;

use super::host::{HostPort, LoadBalancerHost};
use super::service::ServiceStatus;

const PORTS: [u16; 2] = [80, 443];

/// A second view of Ingresses, without the rules that make up most of the gateway's.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Ingress {
    pub metadata: DetailedMeta,
    pub spec: IngressSpec,
    /// The addresses of the nodes that serve it.
    pub status: ServiceStatus,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct IngressSpec {
    pub ingress_class_name: String,
}

client::cached!(Ingress, "networking.k8s.io", "v1", "ingresses", at metadata);

impl Ingress {
    /// Whether the nodes serve the Ingress, under their own class or another one.
    pub fn is_served(&self, class: &str) -> bool {
        (self.spec.ingress_class_name == class || self.metadata.has_status_manager(GATEWAY_MANAGER))
            && !self.status.load_balancer.ingress.is_empty()
    }

    pub fn age(&self) -> (&str, bool, ObjectKey) {
        self.status.age(&self.metadata)
    }

    pub fn is_served_by(&self, host: &LoadBalancerHost) -> bool {
        let mut addresses = host.external.iter().chain(&host.internal);
        addresses.any(|address| self.status.load_balancer.addresses().any(|served| served == Some(*address)))
    }

    pub fn ports() -> impl Iterator<Item = HostPort> {
        PORTS.into_iter().map(|port| HostPort::new(port, "TCP"))
    }
}
