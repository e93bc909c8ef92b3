//! From all objects of the API to routes, certificates and what the statuses say. Pure: everything it needs is passed in.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use client::ObjectKey;
use component_helpers::gateways::CONTROLLER;
use component_helpers::meta::DetailedMeta;
use gateway_proxy::certificates::ServerNames;
use gateway_proxy::metrics::RouteMetrics;
use gateway_proxy::routes::{ListenerTable, PortRoutes};
use gateway_proxy::rule;
use gateway_proxy::site::ListenerAddress;
use gateway_proxy::table::PathMatch;
use sorting::Sort as _;

use super::addresses::GatewayAddresses;
use super::attach::{FindLabels, OwnGateway, OwnGateways, RouteAttachments, RouteParent};
use super::kinds::GatewayApiSnapshot;
use super::listeners::{FindCertificate, ListenerState, UsedPorts, do_hosts_meet, examine};
use super::references::{ConditionFault, ReferenceGrants};
use super::route_types::{Route, RouteKind};
use super::rules::{CompiledRoute, RouteBackends, RuleCompiler};
use super::types::Gateway;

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
    attachments: RouteAttachments,
}

impl<'a> GatewayPlan<'a> {
    pub fn new(snapshot: &'a GatewayApiSnapshot, around: GatewayPlanInputs<'_>) -> Self {
        let grants = ReferenceGrants(&snapshot.grants);
        let mut used = around.used_ports;
        let mut gateways = OwnGateways::new();
        for gateway in own_gateways(snapshot) {
            let fault = find_fault(gateway, around.addresses);
            let places = around.addresses.places(gateway);
            // One that is not accepted takes no ports.
            let is_shared = fault.is_none() && places.contains(&None);
            let mut alone = if fault.is_none() { around.node_ports.clone() } else { UsedPorts::new() };
            let used = if is_shared { &mut used } else { &mut alone };
            let listeners = examine(gateway, grants, used, around.find_certificate);
            let key = ObjectKey::new(&gateway.metadata.namespace, &gateway.metadata.name);
            gateways.insert(key, OwnGateway { gateway, places, fault, listeners });
        }
        let mut sorted: Vec<_> = snapshot.routes.iter().collect();
        sorted.sort_stable_by_key(|(kind, route)| (route.metadata.creation_order(), *kind));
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
            let compiled = RuleCompiler::compile(*kind, route, grants, around.backends);
            let is_useless = !compiled.invalid.is_empty() && compiled.invalid.len() == route.spec.rules.len();
            let unsupported = is_useless.then(|| ConditionFault::new("UnsupportedValue", compiled.invalid.join("; ")));
            let parents =
                attachments.attach(index, (*kind, route), unsupported.as_ref(), &mut gateways, around.find_labels);
            routes.push(PlannedRoute { kind: *kind, route, compiled, parents });
        }
        Self { gateways, routes, attachments }
    }

    /// The listeners of the oldest Gateway come first: their certificates count for hosts that others have, too.
    fn served_listeners(&self) -> impl Iterator<Item = (ListenerAddress, &ListenerState<'a>)> {
        let mut accepted: Vec<_> = self.gateways.values().filter(|own| own.fault.is_none()).collect();
        accepted.sort_stable_by_key(|own| own.gateway.metadata.creation_order());
        let listeners = accepted.into_iter().flat_map(|own| own.listeners.iter().map(move |listener| (own, listener)));
        let ready = listeners.filter(|(_, listener)| listener.is_ready());
        ready.flat_map(|(own, listener)| own.sites(listener).map(move |site| (site, listener)))
    }

    /// Adds the routes of all sites that are needed.
    pub fn add_routes(&self, sites: &mut HashMap<ListenerAddress, PortRoutes>) {
        for (site, listener) in self.served_listeners() {
            // Without routes, too: its requests do not belong to less precise listeners.
            let routes = sites.entry(site).or_default();
            routes.listeners.entry(&listener.spec.hostname, ListenerTable::of_gateways);
        }
        for ((site, host), indices) in &self.attachments.routes {
            let table = sites.entry(*site).or_default().listeners.entry(host, ListenerTable::of_gateways);
            for planned in indices.iter().map(|index| &self.routes[*index]) {
                planned.add_to(table, host);
            }
        }
    }

    /// Adds the sites that are needed, with the certificates of those for HTTPS.
    pub fn add_sites(&self, sites: &mut BTreeMap<ListenerAddress, Option<ServerNames>>) {
        for (site, listener) in self.served_listeners() {
            let names = sites.entry(site).or_insert_with(|| listener.is_tls.then(ServerNames::default));
            if let (Some(names), Some(certificate)) = (names, listener.certificates.first()) {
                names.listeners.entry(&listener.spec.hostname, || certificate.clone());
            }
        }
    }
}

impl PlannedRoute<'_> {
    /// Adds the route to the table of the listeners for `listener_host`.
    fn add_to(&self, table: &mut ListenerTable, listener_host: &str) {
        let hosts = &self.route.spec.hostnames;
        let hosts = hosts.iter().map(String::as_str).filter(|host| do_hosts_meet(host, listener_host));
        let all = self.route.spec.hostnames.is_empty().then_some("");
        let DetailedMeta { namespace, name, .. } = &self.route.metadata;
        let metrics = RouteMetrics::of(self.kind.name(), namespace, name);
        for host in hosts.chain(all) {
            for (rule, matches) in &self.compiled.rules {
                for wanted in matches {
                    let path = if wanted.is_exact { PathMatch::Exact } else { PathMatch::Prefix };
                    let routes = table.entry(host, path(&wanted.path)).or_default();
                    let precedence = wanted.conditions.precedence();
                    let place = routes.partition_point(|other| other.conditions.precedence() >= precedence);
                    let prefix = wanted.path.trim_end_matches('/').len();
                    let conditions = wanted.conditions.clone();
                    let rule = rule.clone();
                    let metrics = metrics.clone();
                    routes.insert(place, rule::Route { conditions, prefix, rule, metrics });
                }
            }
        }
    }
}

/// The Gateways whose class belongs to this controller, the oldest first.
fn own_gateways(snapshot: &GatewayApiSnapshot) -> Vec<&Gateway> {
    let classes = snapshot.classes.iter().filter(|class| class.spec.controller_name == CONTROLLER);
    let accepted: HashSet<_> =
        classes.filter(|class| class.spec.parameters_ref.is_none()).map(|class| class.metadata.name.as_str()).collect();
    let gateways = snapshot.gateways.iter().map(|gateway| &**gateway);
    let mut own: Vec<_> =
        gateways.filter(|gateway| accepted.contains(gateway.spec.gateway_class_name.as_str())).collect();
    own.sort_stable_by_key(|gateway| gateway.metadata.creation_order());
    own
}

/// Returns why a Gateway is not accepted as a whole.
fn find_fault(gateway: &Gateway, addresses: &GatewayAddresses) -> Option<ConditionFault> {
    let spec = &gateway.spec;
    if let Some(error) = &spec.error {
        return Some(ConditionFault::new("Invalid", error));
    }
    if spec.infrastructure.parameters_ref.is_some() {
        return Some(ConditionFault::new("InvalidParameters", "infrastructure.parametersRef is not supported"));
    }
    addresses.find_fault(gateway)
}
