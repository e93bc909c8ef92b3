//! The ports on which the servers' gateways listen, and those that agents forward to them, as the EndpointSlices of their Service list them.

use std::sync::Arc;

use component_helpers::services::INGRESS_ON_AGENTS;
use k8s_openapi::api::discovery::v1::EndpointSlice;

use super::host::{HostPort, LoadBalancerHost};
use super::ingress::Ingress;

pub const SERVICE: &str = "kube-system/coracle-gateway";

/// With an Ingress, its age decides about ports 80 and 443 of the servers.
pub fn add_to(hosts: &mut [LoadBalancerHost], slices: &[Arc<EndpointSlice>], has_ingress: bool) {
    for slice in slices {
        let numbers = slice.ports.iter().flatten().filter_map(|port| u16::try_from(port.port?).ok());
        let all = numbers.map(|number| HostPort::new(number, "TCP"));
        let (of_ingresses, mut of_servers): (Vec<_>, Vec<_>) =
            all.partition(|port| Ingress::ports().any(|it| it == *port));
        of_servers.extend(of_ingresses.iter().filter(|_| !has_ingress).cloned());
        let endpoints = slice.endpoints.as_deref().unwrap_or_default();
        let has_label = slice.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(INGRESS_ON_AGENTS));

        for host in hosts.iter_mut() {
            if endpoints.iter().any(|endpoint| endpoint.node_name.as_ref() == Some(&host.name)) {
                host.gateway_ports.clone_from(&of_servers);
            } else if has_label && !host.is_server && !endpoints.is_empty() {
                host.gateway_ports.clone_from(&of_ingresses);
            }
        }
    }
}
