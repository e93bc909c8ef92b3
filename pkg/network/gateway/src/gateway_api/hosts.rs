//! The hosts of listeners and routes: their claims, and their use of certificates. No I/O.

use std::collections::{BTreeSet, HashMap, HashSet};

use acme::AskerKind;
use apimachinery::validation::is_dns1123_subdomain;
use client::ObjectKey;
use component_helpers::gateways::CONTROLLER;
use gateway_proxy::notices::{EventNotice, PendingNotices};
use gateway_proxy::owner::NamespaceList;
use gateway_proxy::site::ListenerAddress;

use super::addresses::GatewayAddresses;
use super::attach::PARENTS_MAX;
use super::class::CLASS;
use super::kinds::GatewayApiSnapshot;
use super::listeners::{LISTENERS_MAX, do_hosts_meet};
use super::plan::{GatewayPlan, PlannedRoute, own_gateways};
use super::route_types::{Route, RouteMatch, RouteRule};
use super::types::{Gateway, Listener};
use crate::acme_annotations::{CertificateUser, TLS_ACME, has_tls_acme};
use crate::certificate_wishes::{GatewayListeners, HttpsListener};
use crate::host_owners::{HostClaim, HostOwners, shared_with};
use crate::served_certificates::{TlsHost, UnusableSecret};
use crate::wildcard_owners::HostUse;

impl GatewayApiSnapshot {
    /// The Gateways at the addresses of the nodes. Only they compete with other namespaces for the names below a wildcard.
    fn shared_gateways(&self, addresses: &GatewayAddresses) -> Vec<&Gateway> {
        own_gateways(self).into_iter().filter(|gateway| addresses.places(gateway).contains(&None)).collect()
    }

    pub fn shared_hosts(&self, addresses: &GatewayAddresses) -> Vec<HostUse<'_>> {
        let gateways = self.shared_gateways(addresses);
        let mut uses = Vec::new();
        for gateway in &gateways {
            uses.extend(listeners(gateway).filter(|one| matches!(one.protocol.as_str(), "HTTP" | "HTTPS")).map(
                |one| HostUse {
                    host: &one.hostname,
                    kind: AskerKind::Gateway.name(),
                    by: &gateway.metadata,
                    gateways: Vec::new(),
                    is_for_all: one.allowed_routes.namespaces.from == "All",
                },
            ));
        }

        let by_key: HashMap<_, _> = gateways.iter().map(|gateway| (gateway.metadata.key(), *gateway)).collect();
        for (kind, route) in self.routes.iter().filter(|(_, route)| is_accepted(route)) {
            let parents = accepting_gateways(route).filter_map(|key| by_key.get(&key));
            let gateways = Vec::from_iter(parents.map(|gateway| gateway.metadata.namespace.as_str()));
            let hosts = route.spec.hostnames.iter().filter(|_| !gateways.is_empty());
            let by = &route.metadata;
            uses.extend(hosts.map(|host| HostUse {
                host,
                kind: kind.name(),
                by,
                gateways: gateways.clone(),
                is_for_all: false,
            }));
        }
        uses
    }

    /// A listener claims its host for the Gateway's namespace. A route claims its hosts for its own, except those that a
    /// listener of its Gateway names: there, it is that Gateway's guest.
    pub fn claim_hosts(&self, owners: &mut HostOwners, addresses: &GatewayAddresses) {
        let at_nodes: HashSet<_> =
            self.shared_gateways(addresses).iter().map(|gateway| gateway.metadata.key()).collect();
        let may_have = |owners: &HostOwners, gateway: &ObjectKey, host: &str| {
            !at_nodes.contains(gateway) || owners.wildcards.admit(host, &gateway.namespace)
        };
        let mut of_listeners = HashSet::new();
        for gateway in own_gateways(self) {
            let asks = CertificateUser::gateway(&gateway.metadata).asks();
            let shared = shared_with(&gateway.metadata);
            for listener in listeners(gateway).filter(|one| matches!(one.protocol.as_str(), "HTTP" | "HTTPS")) {
                let host = listener.hostname.to_ascii_lowercase();
                let mut trusted = shared.clone();
                trusted.extend(first_secret(gateway, listener).map(|secret| secret.namespace.as_str().into()));
                if may_have(owners, &gateway.metadata.key(), &host) {
                    owners.claim(HostClaim {
                        host: &host,
                        by: &gateway.metadata,
                        has_root: true,
                        asks,
                        trusted: &trusted,
                    });
                }
                of_listeners.insert((gateway.metadata.key(), host));
            }
        }

        for (_, route) in self.routes.iter().filter(|(_, route)| is_accepted(route)) {
            let parents = &route.spec.parent_refs;
            let mut trusted = shared_with(&route.metadata);
            let of_parents = parents.iter().take(PARENTS_MAX).filter_map(|parent| parent.namespace.as_deref());
            trusted.extend(of_parents.map(NamespaceList::from));
            let has_root = route.spec.rules.iter().any(has_root);
            for host in route.spec.hostnames.iter().map(|host| host.to_ascii_lowercase()) {
                let is_admitted = owners.wildcards.admit(&host, &route.metadata.namespace)
                    || accepting_gateways(route).any(|gateway| may_have(owners, &gateway, &host));
                if is_admitted
                    && !parents.iter().any(|parent| of_listeners.contains(&(parent.gateway(route), host.clone())))
                {
                    owners.claim(HostClaim {
                        host: &host,
                        by: &route.metadata,
                        has_root,
                        asks: false,
                        trusted: &trusted,
                    });
                }
            }
        }
    }

    /// The Gateways of this controller, each with the listeners that end TLS.
    pub fn https_listeners(&self) -> Vec<GatewayListeners<'_>> {
        own_gateways(self).into_iter().map(https_listeners).collect()
    }

    /// Tells the Gateways that ask for certificates, but name a class that does not exist.
    pub fn report_missing_classes(&self, findings: &mut PendingNotices) {
        let classes: HashSet<_> = self.classes.iter().map(|class| class.metadata.name.as_str()).collect();
        // Until Coracle's own class is there, the classes may not be read yet.
        for gateway in self.gateways.iter().filter(|_| classes.contains(CLASS)) {
            let (user, class) = (CertificateUser::gateway(&gateway.metadata), &gateway.spec.gateway_class_name);
            if user.asks() && !classes.contains(class.as_str()) {
                let text = format!(
                    "Coracle orders no certificate: the GatewayClass {class:?} does not exist. Name the class {CLASS:?}."
                );
                user.report(findings, [EventNotice::NoCertificate(text)]);
            }
        }
    }
}

fn listeners(gateway: &Gateway) -> impl Iterator<Item = &Listener> {
    gateway.spec.listeners.iter().take(LISTENERS_MAX)
}

fn https_listeners(gateway: &Gateway) -> GatewayListeners<'_> {
    let ending_tls = listeners(gateway).filter(|one| one.protocol == "HTTPS" && one.tls.mode != "Passthrough");
    let listeners = ending_tls.map(|listener| HttpsListener {
        host: listener.hostname.to_ascii_lowercase(),
        secret: first_secret(gateway, listener),
    });
    GatewayListeners { user: CertificateUser::gateway(&gateway.metadata), listeners: listeners.collect() }
}

/// The Secret whose certificate the listener serves. The API takes any text as its name, but that goes into URLs and
/// into commands for the administrator.
fn first_secret(gateway: &Gateway, listener: &Listener) -> Option<ObjectKey> {
    let reference = listener.tls.certificate_refs.first()?;
    let namespace = reference.namespace.as_deref().unwrap_or(&gateway.metadata.namespace);
    let is_secret = reference.group.as_deref().unwrap_or_default().is_empty()
        && reference.kind.as_deref().is_none_or(|kind| kind == "Secret");
    let is_valid = is_dns1123_subdomain(&reference.name).is_empty() && is_dns1123_subdomain(namespace).is_empty();
    (is_secret && is_valid).then(|| ObjectKey::new(namespace, &reference.name))
}

fn accepting_gateways(route: &Route) -> impl Iterator<Item = ObjectKey> {
    let own = route.status.parents.iter().filter(|parent| parent.controller_name == CONTROLLER);
    let accepting =
        own.filter(|parent| parent.conditions.iter().any(|one| one.kind == "Accepted" && one.status == "True"));
    accepting.map(|parent| parent.parent_ref.gateway(route))
}

fn is_accepted(route: &Route) -> bool {
    accepting_gateways(route).next().is_some()
}

fn has_root(rule: &RouteRule) -> bool {
    rule.matches.is_empty() || rule.matches.iter().any(matches_root)
}

fn matches_root(wanted: &RouteMatch) -> bool {
    wanted.path.as_ref().and_then(|path| path.value.as_deref()).is_none_or(|path| path == "/")
}

impl<'a> GatewayPlan<'a> {
    /// The hosts at which clients meet a valid listener for HTTPS: its own, and those of its routes.
    pub fn tls_hosts(&self) -> Vec<TlsHost<'a>> {
        let mut found = Vec::new();
        for own in self.gateways.values().filter(|own| own.fault.is_none()) {
            let user = CertificateUser::gateway(&own.gateway.metadata);
            for listener in own.listeners.iter().filter(|listener| listener.is_tls && listener.is_valid()) {
                let fault = listener.unresolved.as_ref().filter(|_| !listener.is_ready());
                let unusable = fault.map(|fault| UnusableSecret {
                    secret: first_secret(own.gateway, listener.spec),
                    cause: fault.message.clone(),
                });
                for site in own.sites(listener) {
                    let hosts = self.hosts_at(site, own.gateway, listener.spec).into_iter();
                    found.extend(hosts.map(|host| TlsHost {
                        user,
                        site,
                        host,
                        has_tls: true,
                        unusable: unusable.clone(),
                    }));
                }
            }
        }
        found
    }

    fn hosts_at(&self, site: ListenerAddress, gateway: &Gateway, listener: &Listener) -> BTreeSet<String> {
        let own = listener.hostname.to_ascii_lowercase();
        let attached = self.attachments.routes.get(&(site, gateway.metadata.namespace.clone(), own.clone()));
        let of_routes = attached.into_iter().flatten().flat_map(|index| &self.routes[*index].route.spec.hostnames);
        let named = of_routes.filter(|host| !host.starts_with('*') && do_hosts_meet(host, &own));

        let mut hosts: BTreeSet<_> = named.map(|host| host.to_ascii_lowercase()).collect();
        hosts.insert(own);
        hosts
    }

    /// Tells the routes that have the annotation in place of their Gateway, as after a conversion of an Ingress.
    pub fn report_asking_routes(&self, findings: &mut PendingNotices) {
        for PlannedRoute { kind, route, .. } in &self.routes {
            if !has_tls_acme(&route.metadata.annotations) {
                continue;
            }

            let parents = route.spec.parent_refs.iter().take(PARENTS_MAX);
            let own = parents.filter_map(|parent| self.gateways.get(&parent.gateway(route)));
            let silent = own.map(|own| &own.gateway.metadata).filter(|one| !CertificateUser::gateway(one).asks());
            let notices = silent.map(|gateway| {
                EventNotice::NoCertificate(format!(
                    "Coracle orders no certificate for a route. Put the annotation {TLS_ACME} on the Gateway {}, and \
                     give it a listener for HTTPS with the route's host.",
                    gateway.key()
                ))
            });
            findings.add_for(AskerKind::Gateway.api_version(), kind.name(), &route.metadata, notices);
        }
    }

    /// The places at which a CA asks for the challenges of a Gateway's hosts, whether or not a listener has that port.
    pub fn challenge_sites(&self, gateway: &ObjectKey, port: u16) -> impl Iterator<Item = ListenerAddress> {
        let places = self.gateways.get(gateway).into_iter().flat_map(|own| &own.places);
        places.map(move |own| ListenerAddress { own: *own, port })
    }
}
