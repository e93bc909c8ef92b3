//! From all objects of the API to routes, certificates and what the statuses say. Pure: everything it needs is passed in.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use client::ObjectKey;
use component_helpers::gateways::CONTROLLER;
use gateway_proxy::certificates::ServerNames;
use gateway_proxy::hosts::ByHost;
use gateway_proxy::notices::{EventNotice, PendingNotices};
use gateway_proxy::owner::{ChallengeRights, RouteOwner};
use gateway_proxy::routes::{ListenerTable, PortRoutes};
use gateway_proxy::rule::{self, Rule};
use gateway_proxy::site::ListenerAddress;
use gateway_proxy::table::PathMatch;

use super::addresses::{GatewayAddresses, NOT_ASSIGNED, NOT_USABLE};
use super::attach::{FindLabels, OwnGateway, OwnGateways, PARENTS_MAX, RouteAttachments, RouteParent};
use super::kinds::GatewayApiSnapshot;
use super::listeners::{FindCertificate, LISTENERS_MAX, ListenerState, UsedPorts, do_hosts_meet, examine};
use super::matches::{CompiledMatch, route_size};
use super::references::{ConditionFault, ReferenceGrants};
use super::rivals::{TakenListeners, seniority};
use super::route_types::{Route, RouteKind};
use super::rules::{CompiledRoute, RouteBackends, RuleCompiler};
use super::types::Gateway;
use super::unread;
use crate::acme_annotations::CertificateUser;
use crate::budget::RouteBudget;
use crate::compile::PROBES_MAX;
use crate::host_owners::HostOwners;
use crate::wildcard_owners::WildcardCertificate;

const API_VERSION: &str = "gateway.networking.k8s.io/v1";
const ADDRESS_REMEDY: &str = "Give it a free address of its own with `coracle settings set load-balancer-addresses=RANGE`. \
                              Or let it choose no address, and give its listeners ports or hostnames of their own.";
const UNSUPPORTED_REMEDY: &str = "Remove that setting if it protects nothing, or use a controller that applies it.";

/// What the plan depends on besides the objects of the API.
pub struct GatewayPlanInputs<'a> {
    /// The addresses where the gateway is reached.
    pub addresses: &'a GatewayAddresses,
    /// Those of the nodes' addresses.
    pub used_ports: UsedPorts,
    /// Those of all other addresses.
    pub node_ports: &'a UsedPorts,
    pub find_certificate: &'a mut FindCertificate<'a>,
    pub find_labels: &'a FindLabels<'a>,
    pub budget: &'a mut RouteBudget,
    pub backends: &'a mut dyn RouteBackends,
}

pub struct PlannedRoute<'a> {
    pub kind: RouteKind,
    pub route: &'a Arc<Route>,
    pub compiled: CompiledRoute,
    /// Only those of this controller.
    pub parents: Vec<RouteParent<'a>>,
}

pub struct GatewayPlan<'a> {
    pub gateways: OwnGateways<'a>,
    /// The oldest first.
    pub routes: Vec<PlannedRoute<'a>>,
    pub(super) attachments: RouteAttachments,
}

impl<'a> GatewayPlan<'a> {
    pub fn new(snapshot: &'a GatewayApiSnapshot, around: GatewayPlanInputs<'_>) -> Self {
        let grants = ReferenceGrants(&snapshot.grants);
        let mut used = around.used_ports;
        let mut gateways = OwnGateways::new();
        let mut taken = TakenListeners::default();
        for gateway in own_gateways(snapshot) {
            let places = around.addresses.places(gateway);
            let of_address = around.addresses.find_fault(gateway).or_else(|| taken.take(gateway, &places).err());
            let fault = find_fault(gateway).or(of_address);
            // One that is not accepted takes no ports.
            let is_shared = fault.is_none() && places.contains(&None);
            let mut alone = if fault.is_none() { around.node_ports.clone() } else { UsedPorts::new() };
            let used = if is_shared { &mut used } else { &mut alone };
            let listeners = examine(gateway, grants, used, around.find_certificate);
            let key = ObjectKey::new(&gateway.metadata.namespace, &gateway.metadata.name);
            let chosen = around.addresses.chosen_of_nodes(gateway);
            gateways.insert(key, OwnGateway { gateway, places, chosen, fault, listeners });
        }
        let mut sorted: Vec<_> = snapshot.routes.iter().collect();
        sorted.sort_by_key(|(kind, route)| (route.metadata.creation_order(), *kind));
        let mut routes = Vec::new();
        let mut attachments = RouteAttachments::default();
        for (index, (kind, route)) in sorted.into_iter().enumerate() {
            let has_parent = route.spec.parent_refs.iter().any(|parent| gateways.contains_key(&parent.gateway(route)));
            if !has_parent {
                // Its status may still name an earlier parent.
                routes.push(PlannedRoute {
                    kind: *kind,
                    route,
                    compiled: CompiledRoute::default(),
                    parents: Vec::new(),
                });
                continue;
            }
            let size = route_size(route, count_listeners(route, &gateways));
            let compiled = match around.budget.charge(&route.metadata.namespace, size) {
                Ok(()) => RuleCompiler::compile(*kind, route, grants, around.backends),
                Err(error) => CompiledRoute { invalid: vec![error.to_string()], ..CompiledRoute::default() },
            };
            let is_useless = !compiled.invalid.is_empty() && compiled.invalid.len() >= compiled.rules.len();
            let unsupported = is_useless.then(|| ConditionFault::new("UnsupportedValue", compiled.invalid.join("; ")));
            let parents =
                attachments.attach(index, (*kind, route), unsupported.as_ref(), &mut gateways, around.find_labels);
            routes.push(PlannedRoute { kind: *kind, route, compiled, parents });
        }
        Self { gateways, routes, attachments }
    }

    /// The listeners of the oldest Gateway come first: their certificates count for hosts that others have, too.
    fn served_listeners(&self) -> impl Iterator<Item = (ListenerAddress, &Gateway, &ListenerState<'a>)> {
        let mut accepted: Vec<_> = self.gateways.values().filter(|own| own.fault.is_none()).collect();
        accepted.sort_by_key(|own| own.gateway.metadata.creation_order());
        let listeners = accepted.into_iter().flat_map(|own| own.listeners.iter().map(move |listener| (own, listener)));
        let ready = listeners.filter(|(_, listener)| listener.is_ready());
        ready.flat_map(|(own, listener)| own.sites(listener).map(move |site| (site, own.gateway, listener)))
    }

    /// Adds the routes of all sites that are needed.
    pub fn add_routes(&self, sites: &mut HashMap<ListenerAddress, PortRoutes>, findings: &mut PendingNotices) {
        let mut chosen = HashMap::new();
        for own in self.gateways.values().filter(|own| own.fault.is_none()) {
            let namespace = own.gateway.metadata.namespace.as_str();
            // The requests of a listener that is closed or has no routes do not belong to less precise listeners.
            for listener in own.listeners.iter().filter(|one| one.is_ready() || one.closure().is_some()) {
                for site in own.sites(listener) {
                    table_of(sites.entry(site).or_default(), namespace, &listener.spec.hostname);
                    let place = (site, listener.spec.hostname.to_ascii_lowercase());
                    chosen
                        .extend(own.chosen.as_ref().filter(|_| site.own.is_none()).map(|addresses| (place, addresses)));
                }
            }
        }
        for ((site, namespace, host), indices) in &self.attachments.routes {
            let table = table_of(sites.entry(*site).or_default(), namespace, host);
            for index in indices {
                self.routes[*index].add_to(table, host, chosen.get(&(*site, host.clone())).copied());
            }
        }

        for ((site, _, host), indices) in &self.attachments.routes {
            for index in indices {
                self.routes[*index].report_if_hidden(&sites[site], host, findings);
            }
        }
    }

    /// The addresses of the nodes that some Gateway has chosen.
    pub fn chosen_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.gateways.values().filter_map(|own| own.chosen.as_deref()).flatten().copied()
    }

    /// Tells the Gateways and routes that are closed, or have a part that is.
    pub fn report_closures(&self, findings: &mut PendingNotices) {
        for own in self.gateways.values() {
            let fault = own.fault.as_ref().filter(|fault| fault.reason != NOT_ASSIGNED);
            let of_gateway = fault.map(|fault| describe_closure("it", fault));
            let of_listeners = own.listeners.iter().filter_map(|listener| {
                Some(describe_closure(&format!("its listener {}", listener.spec.name), listener.closure()?))
            });
            findings.add_for(API_VERSION, "Gateway", &own.gateway.metadata, of_gateway.into_iter().chain(of_listeners));
        }
        for planned in self.routes.iter().filter(|planned| !planned.parents.is_empty()) {
            let notices = planned.compiled.invalid.iter().map(|why| EventNotice::Withheld {
                cause: format!("it answers 500 for {why}"),
                remedy: UNSUPPORTED_REMEDY.to_owned(),
            });
            findings.add_for(API_VERSION, planned.kind.name(), &planned.route.metadata, notices);
        }
    }

    pub fn wildcard_certificates(&self, at: ListenerAddress) -> impl Iterator<Item = WildcardCertificate<'_>> {
        let listeners =
            self.served_listeners().filter(move |(site, _, one)| *site == at && one.spec.hostname.starts_with("*."));
        listeners.filter_map(|(_, gateway, listener)| {
            Some(WildcardCertificate {
                host: listener.spec.hostname.clone(),
                user: CertificateUser::gateway(&gateway.metadata),
                key: listener.certificates.first()?.clone(),
            })
        })
    }

    /// Tells the routes that have the path of a host's challenges, but may not answer them.
    pub fn report_challenges(&self, rights: &ChallengeRights, findings: &mut PendingNotices) {
        for ((_, _, listener_host), indices) in &self.attachments.routes {
            for planned in indices.iter().map(|index| &self.routes[*index]) {
                let namespace = &planned.route.metadata.namespace;
                let refusals = planned.entries(listener_host).take(PROBES_MAX).filter_map(|(host, _, wanted)| {
                    rights.find_refusal(if host.is_empty() { listener_host } else { host }, &wanted.path, namespace)
                });
                findings.add_for(API_VERSION, planned.kind.name(), &planned.route.metadata, refusals);
            }
        }
    }

    /// Adds the sites that are needed, with the certificates of those for HTTPS. The listener of a host's guest replaces
    /// neither the certificate of an Ingress, nor that of the owner's listener.
    pub fn add_sites(&self, sites: &mut BTreeMap<ListenerAddress, Option<ServerNames>>, owners: &HostOwners) {
        let mut listeners: Vec<_> = self.served_listeners().collect();
        listeners.sort_by_key(|(_, gateway, one)| owners.is_guest(&one.spec.hostname, &gateway.metadata.namespace));
        for (site, gateway, listener) in listeners {
            let host = &listener.spec.hostname;
            let names = sites.entry(site).or_insert_with(|| listener.is_tls.then(ServerNames::default));
            if let (Some(names), Some(certificate)) = (names, listener.certificates.first())
                && (site.own.is_some() || owners.wildcards.admit(host, &gateway.metadata.namespace))
                && !(owners.is_guest(host, &gateway.metadata.namespace)
                    && names.ingresses.find(host).any(|(rank, _)| rank > 0))
            {
                names.listeners.entry(host, || certificate.clone());
            }
        }
    }
}

fn describe_closure(part: &str, fault: &ConditionFault) -> EventNotice {
    let remedy = if fault.reason == NOT_USABLE { ADDRESS_REMEDY } else { UNSUPPORTED_REMEDY };
    EventNotice::Withheld {
        cause: format!("{part} serves nothing, because {}", fault.message),
        remedy: remedy.to_owned(),
    }
}

fn table_of<'a>(port: &'a mut PortRoutes, namespace: &str, host: &str) -> &'a mut ListenerTable {
    let listeners = port.listeners.entry(namespace.to_owned()).or_insert_with(ByHost::with_long_wildcards);
    listeners.entry(host, ListenerTable::of_gateways)
}

impl PlannedRoute<'_> {
    /// Each match with each host that the route has at the listeners for `listener_host`.
    fn entries<'a>(
        &'a self,
        listener_host: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Arc<Rule>, &'a CompiledMatch)> {
        let hosts = &self.route.spec.hostnames;
        let named = hosts.iter().map(String::as_str).filter(|host| do_hosts_meet(host, listener_host));
        named.chain(hosts.is_empty().then_some("")).flat_map(|host| {
            self.compiled
                .rules
                .iter()
                .flat_map(move |(rule, matches)| matches.iter().map(move |wanted| (host, rule, wanted)))
        })
    }

    fn add_to(&self, table: &mut ListenerTable, listener_host: &str, addresses: Option<&Arc<[IpAddr]>>) {
        let Some(owner) = &self.compiled.owner else { return };
        for (host, rule, wanted) in self.entries(listener_host) {
            let path = if wanted.is_exact { PathMatch::Exact } else { PathMatch::Prefix };
            let routes = table.entry(host, path(&wanted.path)).or_default();
            let precedence = wanted.conditions.precedence();
            let place = routes.partition_point(|other| other.conditions.precedence() >= precedence);
            let prefix = wanted.path.trim_end_matches('/').len();
            let conditions = wanted.conditions.clone();
            let addresses = addresses.cloned();
            routes
                .insert(place, rule::Route { conditions, prefix, rule: rule.clone(), owner: owner.clone(), addresses });
        }
    }

    fn report_if_hidden(&self, port: &PortRoutes, listener_host: &str, findings: &mut PendingNotices) {
        let Some(owner) = &self.compiled.owner else { return };
        for (host, _, wanted) in self.entries(listener_host).take(PROBES_MAX) {
            let host = if host.is_empty() { listener_host } else { host };
            let path =
                if wanted.is_exact { wanted.path.clone() } else { format!("{}/~", wanted.path.trim_end_matches('/')) };
            let found = port.find_route(host, &path, &|route| route.conditions == wanted.conditions);
            let Some((_, other)) = found.filter(|(_, route)| !Arc::ptr_eq(&route.owner, owner)) else { continue };

            let RouteOwner { namespace, name, .. } = &*other.owner;
            let why = format!(
                "the route {namespace}/{name} has the same match for {host}{}. Without load-balancer-addresses, all Gateways \
                 share their ports",
                wanted.path
            );
            findings.add_for(API_VERSION, self.kind.name(), &self.route.metadata, [EventNotice::Taken(why)]);
        }
    }
}

/// How many tables can get the route.
fn count_listeners(route: &Route, gateways: &OwnGateways<'_>) -> usize {
    let hosts = &route.spec.hostnames;
    let mut count = 0;
    for parent in route.spec.parent_refs.iter().take(PARENTS_MAX) {
        let Some(own) = gateways.get(&parent.gateway(route)) else { continue };
        let possible = own.listeners.iter().filter(|listener| {
            parent.section_name.as_ref().is_none_or(|name| *name == listener.spec.name)
                && (hosts.is_empty() || hosts.iter().any(|host| do_hosts_meet(host, &listener.spec.hostname)))
        });
        count += possible.count() * own.places.len();
    }
    count
}

/// The Gateways whose class belongs to this controller, the oldest first.
pub(super) fn own_gateways(snapshot: &GatewayApiSnapshot) -> Vec<&Gateway> {
    let classes = snapshot.classes.iter().filter(|class| class.spec.controller_name == CONTROLLER);
    let accepted: HashSet<_> =
        classes.filter(|class| class.spec.parameters_ref.is_none()).map(|class| class.metadata.name.as_str()).collect();
    let gateways = snapshot.gateways.iter().map(|gateway| &**gateway);
    let mut own: Vec<_> =
        gateways.filter(|gateway| accepted.contains(gateway.spec.gateway_class_name.as_str())).collect();
    own.sort_by_key(|gateway| seniority(gateway));
    own
}

/// Returns why a Gateway is not accepted as a whole.
fn find_fault(gateway: &Gateway) -> Option<ConditionFault> {
    let spec = &gateway.spec;
    if let Some(error) = &spec.error {
        return Some(ConditionFault::new("Invalid", error));
    }
    if spec.listeners.len() > LISTENERS_MAX {
        return Some(ConditionFault::new("Invalid", format!("it has more than {LISTENERS_MAX} listeners")));
    }
    if spec.infrastructure.parameters_ref.is_some() {
        return Some(ConditionFault::new("InvalidParameters", "infrastructure.parametersRef is not supported"));
    }
    unread::of_gateway(gateway).map(|why| ConditionFault::new("Invalid", why))
}
