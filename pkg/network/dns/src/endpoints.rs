//! Reads from the Service with the DNS address who answers there: the user's own server, or the built-in pods.

use std::net::IpAddr;

use built_in_pods::DNS_PORT;
use client::Cached as _;
use component_helpers::services::{EndpointSlice, Service};
use families::HasFamily as _;

use crate::nodes::PORT;
use crate::service::{MANAGED_BY, MANAGER};
use crate::zone::ClusterData;

const SLICE_MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
const SELECTING_CONTROLLER: &str = "endpointslice-controller.k8s.io";

#[derive(Debug, Default, PartialEq)]
pub struct DnsEndpoints {
    /// Whether the Service leads to a ready server of the user.
    pub is_replaced: bool,
    /// The ready built-in pods, by the names of their nodes.
    pub pods: Vec<(String, IpAddr)>,
}

impl DnsEndpoints {
    pub fn at(cluster: &impl ClusterData, address: IpAddr) -> Self {
        let mut found = Self::default();
        for service in cluster.services_at(address) {
            let slices = cluster.slices(&service.metadata.namespace, service.name());
            for slice in slices.iter().filter(|slice| slice.address_type == address.family().name()) {
                found.add(&service, slice);
            }
        }
        found.pods.sort();
        found
    }

    fn add(&mut self, service: &Service, slice: &EndpointSlice) {
        let for_queries = service.spec.ports.iter().find(|port| port.port == DNS_PORT && port.protocol == "UDP");
        let target = for_queries.and_then(|port| slice.ports.iter().find(|target| target.name == port.name)?.port);
        if target.is_none_or(|target| target == PORT) {
            return;
        }

        // A manifest that somebody applies over our Service keeps the label, but adds a selector.
        let is_ours = service.metadata.labels.get(MANAGED_BY).is_some_and(|manager| manager == MANAGER)
            && slice.metadata.labels.get(SLICE_MANAGED_BY).is_none_or(|manager| manager != SELECTING_CONTROLLER);
        for endpoint in slice.endpoints.iter().filter(|endpoint| endpoint.is_ready()) {
            if is_ours {
                self.pods.extend(endpoint.address().map(|address| (endpoint.node_name.clone(), address)));
            } else {
                self.is_replaced = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_a_ready_server_of_the_user_replaces_the_nodes() {
        for (manager, slice_manager, port, is_ready, expected) in [
            (MANAGER, "mirror", PORT, true, (false, 0)),
            (MANAGER, "mirror", 53, true, (false, 1)),
            (MANAGER, SELECTING_CONTROLLER, 53, true, (true, 0)),
            (MANAGER, SELECTING_CONTROLLER, 53, false, (false, 0)),
            ("Helm", SELECTING_CONTROLLER, 1053, true, (true, 0)),
            ("Helm", "mirror", 53, true, (true, 0)),
            ("Helm", "mirror", PORT, true, (false, 0)),
        ] {
            let ports = |port| json!([{ "name": "dns", "protocol": "UDP", "port": port }]);
            let service = json!({ "metadata": { "labels": { MANAGED_BY: manager } }, "spec": { "ports": ports(53) } });
            let slice = json!({
                "metadata": { "labels": { SLICE_MANAGED_BY: slice_manager } },
                "endpoints": [{ "addresses": ["10.42.0.2"], "conditions": { "ready": is_ready } }],
                "ports": ports(port),
            });

            let mut found = DnsEndpoints::default();
            found.add(&from_value(service).unwrap(), &from_value(slice).unwrap());
            assert_eq!((found.is_replaced, found.pods.len()), expected, "{manager} {slice_manager} {port} {is_ready}");
        }
    }
}
