//! Finds the Services and pods that an address leads to.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use component_helpers::nodes::Node;
use families::is_own_address;
use gateway_proxy::backend::Endpoints;
use gateway_proxy::ranges;
use gateway_proxy::types::Service;

use super::Destinations;
use crate::host_ports::HostPortTarget;

pub(super) struct AddressTargets {
    pub services: Vec<Arc<Service>>,
    /// The host ports that no Service leads to.
    pub bare_pods: Vec<HostPortTarget>,
    /// False if it may be a host port of a pod that is not read yet.
    pub is_complete: bool,
}

impl Destinations {
    /// Whether the check of these endpoints needs the host ports.
    pub fn may_lead_to_node(&self, endpoints: &Endpoints) -> bool {
        let has_other = || endpoints.addresses.iter().any(|address| !self.is_of_pod(address.ip()));
        endpoints.check.is_some() && (endpoints.name.is_some() || has_other())
    }

    pub(super) fn targets_of(&self, first: SocketAddr) -> AddressTargets {
        let mut targets = AddressTargets { services: Vec::new(), bare_pods: Vec::new(), is_complete: true };
        let mut seen = HashSet::from([first]);
        let mut unvisited = vec![first];
        while let Some(address) = unvisited.pop() {
            let nodes = self.nodes_at(address);
            let may_be_of_node = !nodes.is_empty() || (!self.nodes.is_synced() && !self.is_of_pod(address.ip()));
            targets.is_complete &= !may_be_of_node || (self.nodes.is_synced() && self.host_ports.are_known());

            for service in self.services_with(address, may_be_of_node) {
                // Other Services can have the same pods.
                let behind = self.endpoints_behind(&service, address.port());
                unvisited.extend(behind.into_iter().filter(|next| seen.insert(*next)));
                targets.services.push(service);
            }

            // A pod in the host's network answers at all addresses of its node, and need not declare its ports.
            for ip in nodes.iter().flat_map(|node| node.addresses()).chain([address.ip()]) {
                targets.services.extend(self.services_of_endpoint(ip, address.port()));
            }

            for target in self.host_ports.targets(address, |name| nodes.iter().any(|node| node.metadata.name == name)) {
                let services = self.services_of_pod(&target);
                targets.bare_pods.extend(services.is_empty().then_some(target));
                targets.services.extend(services);
            }
        }

        // An Event should name the same Service each time.
        let mut keys = HashSet::new();
        targets.services.retain(|service| keys.insert(Arc::as_ptr(service)));
        targets.services.sort_by_key(|service| service.metadata.key());
        targets
    }

    pub(super) fn is_of_gateway(&self, address: SocketAddr) -> bool {
        let ip = address.ip().to_canonical();
        self.virtual_address == Some(ip)
            || (self.is_on_agents && !self.indices().nodes.get(&ip.to_string()).is_empty())
            || self.servers.list().iter().any(|server| server.addresses().any(|own| own == ip))
            || is_own_address(ip)
    }

    fn is_of_pod(&self, ip: IpAddr) -> bool {
        ranges::contains(&self.pod_ranges, ip) && self.indices().nodes.get(&ip.to_string()).is_empty()
    }

    /// The nodes that may answer at an address.
    fn nodes_at(&self, address: SocketAddr) -> Vec<Arc<Node>> {
        let ip = address.ip();
        let listing = self.indices().nodes.get(&ip.to_string());
        if !listing.is_empty() || self.is_of_pod(ip) {
            return listing;
        }
        if self.virtual_address == Some(ip) {
            return self.servers.list();
        }

        // Any node may hold the address of a load balancer, and then answers there on its other ports.
        let services = self.indices().services.get(&ip.to_string());
        let is_balanced = services.iter().any(|it| it.status.load_balancer.addresses().any(|own| own == Some(ip)));
        if is_balanced && !services.iter().any(|service| has_port(service, address.port())) {
            return self.nodes.store().list();
        }
        self.servers.get("", &self.node).filter(|_| is_own_address(ip)).into_iter().collect()
    }

    /// The Services that have this address, or this port on all nodes.
    fn services_with(&self, address: SocketAddr, may_be_of_node: bool) -> Vec<Arc<Service>> {
        let mut found = self.indices().services.get(&address.ip().to_string());
        found.retain(|service| has_port(service, address.port()));
        let on_nodes = self.indices().services.get(&address.port().to_string());
        if !on_nodes.is_empty() && (may_be_of_node || (!self.is_of_pod(address.ip()) && is_own_address(address.ip()))) {
            found.extend(on_nodes);
        }
        found
    }

    fn services_of_endpoint(&self, ip: IpAddr, port: u16) -> Vec<Arc<Service>> {
        let mut slices = self.indices().slices.get(&ip.to_string());
        slices.retain(|slice| slice.ports.iter().any(|own| own.port == Some(port)));
        let services = slices.iter().filter_map(|slice| self.services.get(&slice.metadata.namespace, slice.service()?));
        // A hand-made slice does not make an address the property of its namespace.
        services.filter(|service| !service.spec.selector.is_empty()).collect()
    }

    /// It goes by the labels, because a host port works before the pod is an endpoint, and in both address families.
    fn services_of_pod(&self, target: &HostPortTarget) -> Vec<Arc<Service>> {
        let selects = |service: &Service| {
            let selector = &service.spec.selector;
            !selector.is_empty() && selector.iter().all(|(key, value)| target.pod.labels.get(key) == Some(value))
        };
        let may_have_port = |service: &Service| {
            let slices = self.slices_by_service.get(&service.metadata.key().to_string());
            let mut ports = slices.iter().flat_map(|slice| &slice.ports).peekable();
            ports.peek().is_none() || ports.any(|own| own.port == Some(target.port))
        };

        let mut services = self.services.list_namespace(&target.namespace);
        services.retain(|service| selects(service) && may_have_port(service));
        services
    }

    /// `port` is a port or a node port of the Service.
    fn endpoints_behind(&self, service: &Service, port: u16) -> Vec<SocketAddr> {
        let slices = self.slices_by_service.get(&service.metadata.key().to_string());
        let mut found = Vec::new();
        for own in service.spec.ports.iter().filter(|own| [own.port, own.node_port].contains(&port)) {
            for slice in &slices {
                let target = slice.ports.iter().find(|target| target.name == own.name).and_then(|target| target.port);
                found.extend(slice.endpoints.iter().filter_map(|it| Some(SocketAddr::new(it.address()?, target?))));
            }
        }
        found
    }
}

fn has_port(service: &Service, port: u16) -> bool {
    service.spec.ports.iter().any(|own| own.port == port)
}

/// The first two addresses of a range of pods belong to the node's tunnel and its bridge.
pub(super) fn addresses_of(node: &Node) -> impl Iterator<Item = IpAddr> {
    node.addresses().chain(node.pod_ranges().flat_map(|range| [range.network(), families::address_at(&range, 1)]))
}
