//! The Services, EndpointSlices and Secrets behind Ingresses and Gateways.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use client::{Handler, Index, Informers, ObjectKey, Store, WatchScope};
use component_helpers::nodes::{CONTROL_PLANE, Node};
use component_helpers::services::EndpointSlice;
use gateway_proxy::annotation_reader::NGINX;
use gateway_proxy::backend::{
    BackendPort, Endpoints, alias_of, annotated_protocol, external_endpoints, find_endpoints, service_named,
};
use gateway_proxy::notices::{EventNotice, PendingNotices};
use gateway_proxy::types::{Ingress, PortReference, Secret, Service};

use crate::certificate_sources::CertificateSources;
use crate::changes::{PendingChanges, on_change};
use crate::destinations::{Destinations, HOST_PORTS_UNKNOWN, ReferenceUse};
use crate::gateway_api::{PortUse, UsedPorts};
use crate::host_ports::HostPorts;
use crate::isolation::PodIsolation;
use crate::service_settings::ServiceSettings;
use crate::traefik_values::TraefikConfigSource;
use crate::{Config, own_service};

/// How long the start waits for the values of Traefik, network policies and host ports. The routes that depend on them stay closed
/// until they are known.
const PROTECTIONS_WAIT: Duration = Duration::from_secs(3);
const SLICE_CONTROLLER: &str = "endpointslice-controller.k8s.io";

/// The objects behind Ingresses, followed only while there are any to serve.
pub struct IngressSources {
    pub services: Store<Service>,
    slices: Index<EndpointSlice>,
    /// ExternalName Services, by the Service of this cluster that they name.
    pub aliases: Index<Service>,
    /// The Services with annotations of ingress controllers, under an empty value.
    annotated: Index<Service>,
    pub cluster_domain: String,
    pub destinations: Arc<Destinations>,
    pub secrets: Store<Secret>,
    pub traefik_config: TraefikConfigSource,
    pub certificates: CertificateSources,
    _handlers: (Handler<Service>, Handler<EndpointSlice>, Handler<Secret>),
}

impl IngressSources {
    pub async fn new(config: &Config, pending: &Arc<PendingChanges>) -> Self {
        let Config { informers, cluster_domain, .. } = config;
        let services = informers.get::<Service>(WatchScope::all());
        let slices = informers.get::<EndpointSlice>(WatchScope::all());
        let secrets = informers.get::<Secret>(WatchScope::all());
        let servers = informers.get::<Node>(WatchScope::all().labels(CONTROL_PLANE));
        let nodes = informers.get::<Node>(WatchScope::all());
        let isolation = PodIsolation::new(informers, pending);
        let mut traefik_config = TraefikConfigSource::new(informers, pending);
        let mut certificates = CertificateSources::new(config, pending);
        let protections = async {
            tokio::join!(traefik_config.arrival(), certificates.arrival(), isolation.synced(), nodes.synced())
        };
        let protections = tokio::time::timeout(PROTECTIONS_WAIT, protections);
        let _ = tokio::join!(services.synced(), slices.synced(), secrets.synced(), servers.synced(), protections);

        let by_service = slices.store().index("service", |slice: &EndpointSlice| {
            slice.service().map(|name| format!("{}/{name}", slice.metadata.namespace).into()).into_iter().collect()
        });
        let destinations = Arc::new(Destinations {
            services: services.store(),
            slices: slices.store(),
            ingresses: informers.get(WatchScope::all()).store(),
            slices_by_service: by_service.clone(),
            isolation,
            host_ports: HostPorts::default(),
            node: config.node.clone(),
            is_traefik_restricted: true.into(),
            nodes,
            servers: servers.store(),
            pod_ranges: config.pod_ranges.clone(),
            virtual_address: config.virtual_address,
            is_on_agents: config.is_on_agents,
            indices: std::sync::OnceLock::new(),
        });
        let domain = cluster_domain.to_owned();
        let aliases = services.store().index("alias", move |service: &Service| {
            alias_of(service, &domain).map(|key| key.to_string().into()).into_iter().collect()
        });
        let has_acme = config.acme.is_some();
        let handlers = (
            on_change(&services, pending, |changes, change| {
                let on_nodes =
                    [&change.old, &change.new].map(|side| side.as_ref().filter(|s| s.spec.kind != "ClusterIP"));
                let facts = on_nodes.map(|side| side.map(|s| (&s.spec, &s.status)));
                changes.service_ports |= facts[0] != facts[1];
                let [old, new] =
                    [&change.old, &change.new].map(|side| side.as_ref().map(|s| (&s.spec, &s.metadata.annotations)));
                changes.redefined.extend((old != new).then(|| change.key.clone()));
                changes.services.insert(change.key.clone());
            }),
            on_change(&slices, pending, |changes, change| {
                let slices = change.old.iter().chain(&change.new);
                let keys = slices.filter_map(|slice| Some(ObjectKey::new(&slice.metadata.namespace, slice.service()?)));
                changes.services.extend(keys);
            }),
            on_change(&secrets, pending, move |changes, change| {
                let mut secrets = change.old.iter().chain(&change.new);
                // Even an empty Secret keeps a certificate from being ordered.
                let concerns_orders = has_acme && (change.old.is_none() || change.new.is_none());
                if concerns_orders || secrets.any(|secret| !secret.data.is_empty()) {
                    changes.namespaces.insert(change.key.namespace.to_string());
                }
            }),
        );
        let cluster_domain = cluster_domain.to_owned();
        Self {
            services: services.store(),
            slices: by_service,
            aliases,
            annotated: services.store().index("annotated", |service| {
                Vec::from_iter((!service.metadata.annotations.is_empty()).then(Default::default))
            }),
            cluster_domain,
            secrets: secrets.store(),
            traefik_config,
            certificates,
            destinations,
            _handlers: handlers,
        }
    }

    pub fn is_complete(&self) -> bool {
        self.traefik_config.is_known() && self.certificates.is_known()
    }

    /// Waits for objects that were not known at the start.
    pub async fn late_arrival(&mut self) {
        let (has_values, has_certificates) = (self.traefik_config.is_known(), self.certificates.is_known());
        tokio::select! {
            () = self.traefik_config.arrival(), if !has_values => {}
            () = self.certificates.arrival(), if !has_certificates => {}
            else => std::future::pending().await,
        }
    }

    pub fn endpoints(&self, key: &ObjectKey, port: &BackendPort) -> Endpoints {
        let Some(service) = self.services.get_key(key) else { return Endpoints::default() };
        let used = ReferenceUse::Backend { is_of_traefik: port.is_of_traefik };
        let check = |target| Some(self.destinations.check_for(&key.namespace, target, used));
        if service.spec.kind != "ExternalName" {
            let slices = self.slices.get(&key.to_string());
            let is_hand_made = |slice: &Arc<EndpointSlice>| {
                slice
                    .metadata
                    .labels
                    .get("endpointslice.kubernetes.io/managed-by")
                    .is_none_or(|by| by != SLICE_CONTROLLER)
            };
            let is_chosen = service.spec.selector.is_empty() || slices.iter().any(is_hand_made);
            return Endpoints {
                check: if is_chosen { check(None) } else { None },
                ..find_endpoints(port, &service, &slices)
            };
        }

        // The machine's resolver does not know the names of the cluster.
        let outside = external_endpoints(port, &service);
        let Some((target, (_, number))) = alias_of(&service, &self.cluster_domain).zip(outside.name.as_ref()) else {
            return Endpoints { check: check(None), ..outside };
        };
        let protocol = port.protocol.or(annotated_protocol(&service));
        let port = BackendPort { port: PortReference { name: String::new(), number: *number }, protocol, ..*port };
        let found = self.services.get_key(&target);
        let of_pods = found.map(|found| find_endpoints(&port, &found, &self.slices.get(&target.to_string())));
        Endpoints { check: check(Some(target)), ..of_pods.unwrap_or_default() }
    }

    /// Says why the namespace of a backend may not use it. An outside name has no addresses yet, so only requests find that out.
    pub fn find_refusal(&self, key: &ObjectKey, port: &BackendPort, endpoints: &Endpoints) -> Option<String> {
        let check = endpoints.check.as_ref()?;
        let literal = endpoints.name.as_ref().and_then(|(host, port)| Some(SocketAddr::new(host.parse().ok()?, *port)));
        if let Some(address) = literal.or(endpoints.addresses.first().copied()) {
            // The pods are read next, and a host port then leads to another look.
            return check.0(address).filter(|why| why != HOST_PORTS_UNKNOWN);
        }

        let target = self.services.get_key(&self.alias_target(key)?)?;
        self.destinations.find_refusal(
            &target,
            &key.namespace,
            ReferenceUse::Backend { is_of_traefik: port.is_of_traefik },
        )
    }

    fn alias_target(&self, key: &ObjectKey) -> Option<ObjectKey> {
        alias_of(&*self.services.get_key(key)?, &self.cluster_domain)
    }

    /// Says why an ExternalName with a name of this cluster leads to no pods.
    pub fn find_missing_target(&self, key: &ObjectKey) -> Option<String> {
        match self.services.get_key(&self.alias_target(key)?) {
            None => Some(format!("the ExternalName {key} names no existing Service")),
            Some(target) if target.spec.kind == "ExternalName" => Some(format!(
                "the ExternalName {key} names another ExternalName, which the Ingress controller does not follow"
            )),
            Some(_) => None,
        }
    }

    /// Updates what the checks of references know about Traefik's values and ClusterNetworkPolicies.
    pub async fn refresh_protections(&self, informers: &Informers, pending: &Arc<PendingChanges>) {
        self.destinations.is_traefik_restricted.store(self.traefik_config.may_restrict(), Ordering::Relaxed);
        let listed = self.destinations.isolation.follow_definition(informers, pending);
        let _ = tokio::time::timeout(PROTECTIONS_WAIT, listed).await;
    }

    pub async fn follow_host_ports(&self, informers: &Informers, pending: &Arc<PendingChanges>) {
        let _ = tokio::time::timeout(PROTECTIONS_WAIT, self.destinations.host_ports.follow(informers, pending)).await;
    }

    /// Whether its `auth-url` may name something else than a Service.
    pub fn has_outside_auth_url(&self, ingress: &Ingress) -> bool {
        ingress.metadata.annotations.get(&format!("{NGINX}auth-url")).is_some_and(|url| {
            let host = url.split(['/', ':']).nth(3).unwrap_or_default();
            host.contains(['$', '@']) || service_named(host, &self.cluster_domain).is_none()
        })
    }

    /// Says why a backend can have no endpoints.
    pub fn find_missing(&self, key: &ObjectKey, wanted: &BackendPort) -> Option<String> {
        if key.name.is_empty() {
            return Some("the Ingress controller routes only to Services".to_owned());
        }
        let Some(service) = self.services.get_key(key) else {
            return Some(format!("the Service {key} does not exist"));
        };
        let port = &wanted.port;
        let has_port = port.find(&service).is_some() || (service.spec.kind == "ExternalName" && port.number != 0);
        (!has_port).then(|| format!("the Service {key} has no TCP port {port}"))
    }

    pub fn report_annotations(&self, is_backend: impl Fn(&ObjectKey) -> bool, findings: &mut PendingNotices) {
        for service in self.annotated.get("").iter().filter(|service| is_backend(&service.metadata.key())) {
            // The Ingresses of the Service tell that they are closed.
            let notices = ServiceSettings::read(service).notices.into_iter().map(|notice| match notice {
                EventNotice::Closed(why) => EventNotice::Ignored(why),
                other => other,
            });
            findings.add_for("v1", "Service", &service.metadata, notices);
        }
    }

    /// The ports of the nodes that lead to Services.
    pub fn service_ports(&self, addresses: &BTreeSet<String>) -> UsedPorts {
        let mut used = UsedPorts::new();
        for service in self
            .services
            .list()
            .iter()
            .filter(|service| service.spec.kind != "ClusterIP" && !own_service::is_own(service))
        {
            let mut balanced = service.status.load_balancer.ingress.iter();
            let is_balanced = balanced.any(|address| addresses.contains(&address.ip));
            let owner = format!("Service {}/{}", service.metadata.namespace, service.metadata.name);
            for port in service.spec.ports.iter().filter(|port| matches!(port.protocol.as_str(), "" | "TCP")) {
                let numbers = [(port.port, is_balanced), (port.node_port, port.node_port != 0)];
                let numbers = numbers.into_iter().filter(|(_, is_used)| *is_used);
                used.extend(numbers.map(|(number, _)| (number, PortUse { is_tls: None, owner: owner.clone() })));
            }
        }
        used
    }
}
