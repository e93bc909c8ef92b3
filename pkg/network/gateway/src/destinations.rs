//! Checks the addresses that an editor can choose: those of an ExternalName, an `auth-url` and a hand-made EndpointSlice.
//!
//! The gateway connects with its own identity, which network policies admit, and behind all passwords. So such an address
//! may lead to a Service of another namespace only if that passes no protection, or if the Service is shared. The check
//! looks at addresses, because any outside name can resolve to one of the cluster.

mod targets;

use std::collections::{BTreeMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use client::{Index, Informer, ObjectKey, Store};
use component_helpers::ingress_classes::AbsentController;
use component_helpers::nodes::Node;
use component_helpers::services::EndpointSlice;
use gateway_proxy::canary::is_canary;
use gateway_proxy::dialer::DestinationCheck;
use gateway_proxy::owner::is_shared_with;
use gateway_proxy::protections::{SHARED_WITH, restrictions};
use gateway_proxy::snippets::only_adds_headers;
use gateway_proxy::types::{Ingress, Service};
use gateway_proxy::{HTTP_PORT, HTTPS_PORT, ranges};
use ipnet::IpNet;

use self::targets::{AddressTargets, addresses_of};
use crate::compile::PathClaim;
use crate::host_ports::{HostPortTarget, HostPorts};
use crate::isolation::PodIsolation;
use crate::own_service;

pub const HOST_PORTS_UNKNOWN: &str =
    "the address may be a host port, and the Ingress controller has not yet read the pods";

#[derive(Clone, Copy, Eq, PartialEq)]
pub enum ReferenceUse {
    /// The routes of the class `traefik` all have the same source ranges.
    Backend { is_of_traefik: bool },
    /// Other namespaces may ask a sign-in service that admits only the gateway. Their clients see no body of its answers.
    Authentication,
}

impl ReferenceUse {
    /// The annotations that such a reference would lead around.
    fn passed_restrictions(self, annotations: &BTreeMap<String, String>) -> impl Iterator<Item = &str> {
        restrictions(annotations).filter(move |key| match self {
            Self::Backend { .. } => !(key.ends_with("-snippet") && only_adds_headers(&annotations[*key])),
            Self::Authentication => key.contains("/auth-"),
        })
    }
}

pub struct Destinations {
    pub services: Store<Service>,
    pub slices: Store<EndpointSlice>,
    pub slices_by_service: Index<EndpointSlice>,
    pub ingresses: Store<Ingress>,
    pub isolation: PodIsolation,
    pub host_ports: HostPorts,
    /// The name of the own node.
    pub node: String,
    /// Whether the values of Traefik keep some clients from its class.
    pub is_traefik_restricted: AtomicBool,
    pub nodes: Informer<Node>,
    pub servers: Store<Node>,
    pub pod_ranges: Vec<IpNet>,
    pub virtual_address: Option<IpAddr>,
    /// Whether the ports of all nodes lead to the gateway.
    pub is_on_agents: bool,
    /// Most clusters have no such reference, and need no memory for them.
    pub indices: OnceLock<DestinationIndices>,
}

pub struct DestinationIndices {
    /// By their addresses, and by the ports that they have on all addresses of a node.
    services: Index<Service>,
    slices: Index<EndpointSlice>,
    /// By the Services of their paths.
    ingresses: Index<Ingress>,
    /// By namespace and host.
    neighbours: Index<Ingress>,
    nodes: Index<Node>,
}

impl Destinations {
    /// `named` is the Service that the addresses come from, if the reference names one.
    pub fn check_for(
        self: &Arc<Self>,
        namespace: &str,
        named: Option<ObjectKey>,
        used: ReferenceUse,
    ) -> Arc<DestinationCheck> {
        let all = self.clone();
        let namespace = namespace.to_owned();
        Arc::new(DestinationCheck(Box::new(move |address| {
            let named = named.as_ref().and_then(|key| all.services.get_key(key));
            all.find_refusal_at(address, named, &namespace, used)
        })))
    }

    /// Says why `namespace` may not use an address.
    fn find_refusal_at(
        &self,
        address: SocketAddr,
        named: Option<Arc<Service>>,
        namespace: &str,
        used: ReferenceUse,
    ) -> Option<String> {
        let ip = address.ip().to_canonical();
        let is_backend = used != ReferenceUse::Authentication;
        // A request would come back with a server's address, which address lists may admit.
        if is_backend && [HTTP_PORT, HTTPS_PORT].contains(&address.port()) && self.is_of_gateway(address) {
            return Some(format!("{address} is the Ingress controller itself"));
        }

        let AddressTargets { services, bare_pods, is_complete } = self.targets_of((ip, address.port()).into());
        if is_backend && services.iter().any(|service| own_service::is_own(service)) {
            return Some(format!("{address} is the Ingress controller's own Service"));
        }
        let is_listed =
            || self.indices().slices.get(&ip.to_string()).iter().any(|own| own.metadata.namespace == namespace);
        if services.is_empty()
            && named.is_none()
            && ranges::contains(&self.pod_ranges, ip)
            && !is_listed()
            && !families::is_own_address(ip)
        {
            return Some(format!("{address} is in the pod network, and no Service with a selector leads there"));
        }

        let is_isolated = |target: &&HostPortTarget| {
            target.namespace != namespace
                && !target.pod.host_network
                && self.isolation.may_keep_out(namespace, &target.namespace, &target.pod.labels)
        };
        if is_backend && let Some(target) = bare_pods.iter().find(is_isolated) {
            return Some(format!("{address} is a host port of a pod in {} behind a network policy", target.namespace));
        }

        // Several Services can have the same pods. Their owner needs to share only one.
        let shared =
            services.iter().find(|service| is_shared_with(&service.metadata.annotations, namespace) == Some(true));
        let others = services
            .iter()
            .filter(|service| shared.is_none_or(|one| one.metadata.namespace != service.metadata.namespace));
        let refusal = others.chain(&named).find_map(|service| self.find_refusal(service, namespace, used));
        refusal.or_else(|| (!is_complete).then(|| HOST_PORTS_UNKNOWN.to_owned()))
    }

    /// Says why `namespace` may not use a Service.
    pub fn find_refusal(&self, service: &Service, namespace: &str, used: ReferenceUse) -> Option<String> {
        let is_allowed = service.metadata.namespace == namespace
            || is_shared_with(&service.metadata.annotations, namespace)
                .unwrap_or_else(|| !self.is_protected(service, namespace, used));
        (!is_allowed).then(|| {
            let key = service.metadata.key();
            format!("the Service {key} is protected, and its annotation {SHARED_WITH} does not name this namespace")
        })
    }

    fn is_protected(&self, service: &Service, namespace: &str, used: ReferenceUse) -> bool {
        let key = service.metadata.key();
        let ingresses = self.indices().ingresses.get(&key.to_string());
        let all_annotations = ingresses.iter().map(|ingress| &ingress.metadata.annotations);
        if all_annotations
            .chain([&service.metadata.annotations])
            .any(|all| used.passed_restrictions(all).next().is_some())
            || self.is_protected_by_neighbours(&ingresses, used)
        {
            return true;
        }
        let ReferenceUse::Backend { is_of_traefik } = used else { return false };
        if !service.spec.load_balancer_source_ranges.is_empty() {
            return true;
        }

        let passes_traefik = !is_of_traefik && self.is_traefik_restricted.load(Ordering::Relaxed);
        let (restricted, open): (Vec<_>, Vec<_>) = ingresses.iter().partition(|ingress| {
            passes_traefik && ingress.class().map(String::as_str) == Some(AbsentController::Traefik.class())
        });
        let mut claims = open.iter().flat_map(|ingress| PathClaim::of_all(ingress));
        let is_public = claims.any(|claim| claim.service.name == key.name && claim.has_all_paths());
        !is_public
            && (!restricted.is_empty()
                || self.isolation.may_keep_out(namespace, &key.namespace, &service.spec.selector))
    }

    /// A canary has the protections of its main Ingress, and some annotations cover all Ingresses of a host.
    fn is_protected_by_neighbours(&self, ingresses: &[Arc<Ingress>], used: ReferenceUse) -> bool {
        let has_canary = ingresses.iter().any(|ingress| is_canary(&ingress.metadata.annotations));
        let covers = |key: &str| has_canary || key.ends_with("/server-snippet") || key.contains("/auth-tls-");
        let hosts: HashSet<_> = ingresses.iter().flat_map(|ingress| host_keys(ingress)).collect();

        let mut seen = HashSet::new();
        let neighbours = hosts.iter().flat_map(|host| self.indices().neighbours.get(host));
        neighbours
            .filter(|ingress| seen.insert(ingress.metadata.name.clone()))
            .any(|ingress| used.passed_restrictions(&ingress.metadata.annotations).any(covers))
    }

    fn indices(&self) -> &DestinationIndices {
        self.indices.get_or_init(|| DestinationIndices {
            services: self.services.index("address", |service| keys_of(service).map(Into::into).collect()),
            slices: self.slices.index("address", |slice| {
                slice.endpoints.iter().filter_map(|endpoint| Some(endpoint.address()?.to_string().into())).collect()
            }),
            ingresses: self.ingresses.index("backend", |ingress| {
                PathClaim::of_all(ingress).map(|claim| claim.service_key().to_string().into()).collect()
            }),
            neighbours: self.ingresses.index("host", |ingress| host_keys(ingress).map(Into::into).collect()),
            nodes: self
                .nodes
                .store()
                .index("address", |node| addresses_of(node).map(|ip| ip.to_string().into()).collect()),
        })
    }
}

fn host_keys(ingress: &Ingress) -> impl Iterator<Item = String> {
    ingress.spec.rules.iter().map(|rule| format!("{}/{}", ingress.metadata.namespace, rule.host))
}

fn keys_of(service: &Service) -> impl Iterator<Item = String> {
    let spec = &service.spec;
    let balanced = service.status.load_balancer.ingress.iter().map(|address| &address.ip);
    let texts = spec.cluster_ips.iter().chain(&spec.external_ips).chain(balanced);
    let addresses = texts.filter_map(|text| Some(text.parse::<IpAddr>().ok()?.to_string()));

    let ports =
        spec.ports.iter().flat_map(|port| [port.node_port, if spec.kind == "LoadBalancer" { port.port } else { 0 }]);
    let ports = ports.filter(|port| ![0, HTTP_PORT, HTTPS_PORT].contains(port));
    addresses.chain(ports.map(|port| port.to_string()))
}
