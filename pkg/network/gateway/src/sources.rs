//! The Services, EndpointSlices and Secrets behind Ingresses and Gateways.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use client::{Handler, Index, Informers, ObjectKey, Store, WatchScope};
use component_helpers::helm::{HelmChartConfig, TRAEFIK_CONFIG};
use component_helpers::services::EndpointSlice;
use gateway_proxy::backend::{
    BackendPort, Endpoints, alias_of, annotated_protocol, external_endpoints, find_endpoints,
};
use gateway_proxy::notices::{EventNotice, PendingNotices};
use gateway_proxy::types::{PortReference, Secret, Service};

use crate::changes::{PendingChanges, on_change};
use crate::gateway_api::{PortUse, UsedPorts};
use crate::service_settings::ServiceSettings;

/// How long Ingresses wait for the values of Traefik, which an older server does not let the gateway read.
const TRAEFIK_CONFIG_WAIT: Duration = Duration::from_secs(3);

/// The objects behind Ingresses, followed only while there are any to serve.
pub struct IngressSources {
    pub services: Store<Service>,
    slices: Index<EndpointSlice>,
    /// ExternalName Services, by the Service of this cluster that they name.
    pub aliases: Index<Service>,
    cluster_domain: String,
    pub secrets: Store<Secret>,
    traefik_config: Store<HelmChartConfig>,
    _handlers: (Handler<Service>, Handler<EndpointSlice>, Handler<Secret>, Handler<HelmChartConfig>),
}

impl IngressSources {
    pub async fn new(informers: &Informers, pending: &Arc<PendingChanges>, cluster_domain: &str) -> Self {
        let services = informers.get::<Service>(WatchScope::all());
        let slices = informers.get::<EndpointSlice>(WatchScope::all());
        let secrets = informers.get::<Secret>(WatchScope::all());
        let config = informers.get::<HelmChartConfig>(WatchScope::object(TRAEFIK_CONFIG.0, TRAEFIK_CONFIG.1));
        let has_config = tokio::time::timeout(TRAEFIK_CONFIG_WAIT, config.synced_if_served());
        let _ = tokio::join!(services.synced(), slices.synced(), secrets.synced(), has_config);
        let by_service = slices.store().index("service", |slice: &EndpointSlice| {
            slice.service().map(|name| format!("{}/{name}", slice.metadata.namespace).into()).into_iter().collect()
        });
        let domain = cluster_domain.to_owned();
        let aliases = services.store().index("alias", move |service: &Service| {
            alias_of(service, &domain).map(|key| key.to_string().into()).into_iter().collect()
        });
        let handlers = (
            on_change(&services, pending, |changes, change| {
                let facts = [&change.old, &change.new].map(|side| side.as_ref().map(|s| (&s.spec, &s.status)));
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
            on_change(&secrets, pending, |changes, change| {
                let mut secrets = change.old.iter().chain(&change.new);
                changes.routes |= secrets.any(|secret| !secret.data.is_empty());
            }),
            on_change(&config, pending, |changes, _| changes.routes = true),
        );
        let cluster_domain = cluster_domain.to_owned();
        Self {
            services: services.store(),
            slices: by_service,
            aliases,
            cluster_domain,
            secrets: secrets.store(),
            traefik_config: config.store(),
            _handlers: handlers,
        }
    }

    pub fn traefik_config(&self) -> Option<Arc<HelmChartConfig>> {
        self.traefik_config.get(TRAEFIK_CONFIG.0, TRAEFIK_CONFIG.1)
    }

    pub fn endpoints(&self, service: &ObjectKey, port: &BackendPort) -> Endpoints {
        let of_pods = |key: &ObjectKey, port: &BackendPort| {
            let found = self.services.get_key(key);
            found.map(|found| find_endpoints(port, &found, &self.slices.get(&key.to_string()))).unwrap_or_default()
        };
        let Some(external) = self.services.get_key(service).filter(|found| found.spec.kind == "ExternalName") else {
            return of_pods(service, port);
        };
        let outside = external_endpoints(port, &external);
        // The machine's resolver does not know the names of the cluster.
        match alias_of(&external, &self.cluster_domain).zip(outside.name.as_ref()) {
            Some((target, (_, number))) => {
                let protocol = port.protocol.or(annotated_protocol(&external));
                of_pods(
                    &target,
                    &BackendPort { port: PortReference { name: String::new(), number: *number }, protocol },
                )
            }
            None => outside,
        }
    }

    /// Says why a backend can have no endpoints.
    pub fn find_missing(&self, key: &ObjectKey, wanted: &BackendPort) -> Option<String> {
        if key.name.is_empty() {
            return Some("the gateway routes only to Services".to_owned());
        }
        let Some(service) = self.services.get_key(key) else {
            return Some(format!("the Service {key} does not exist"));
        };
        let port = &wanted.port;
        let has_port = port.find(&service).is_some() || (service.spec.kind == "ExternalName" && port.number != 0);
        (!has_port).then(|| format!("the Service {key} has no TCP port {port}"))
    }

    pub fn report_annotations(&self, key: &ObjectKey, findings: &mut PendingNotices) {
        let Some(service) = self.services.get_key(key) else { return };
        // The Ingresses of the Service tell that they are closed.
        let notices = ServiceSettings::read(&service).notices.into_iter().map(|notice| match notice {
            EventNotice::Closed(why) => EventNotice::Ignored(why),
            other => other,
        });
        findings.add_for("v1", "Service", &service.metadata, notices);
    }

    /// The ports of the nodes that lead to Services.
    pub fn service_ports(&self, addresses: &BTreeSet<String>) -> UsedPorts {
        let mut used = UsedPorts::new();
        for service in self.services.list().iter().filter(|service| service.spec.kind != "ClusterIP") {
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
