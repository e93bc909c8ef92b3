//! Which routes belong to which listeners.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use apimachinery::labels::LabelSelector;
use client::ObjectKey;
use component_helpers::gateways::GROUP;
use gateway_proxy::site::ListenerAddress;

use super::listeners::{ListenerState, do_hosts_meet};
use super::references::ConditionFault;
use super::route_types::{ParentReference, Route, RouteKind};
use super::types::Gateway;

/// The API's own limit, in case that the definitions lack it.
pub const PARENTS_MAX: usize = 32;

/// A Gateway of this controller and its listeners.
pub struct OwnGateway<'a> {
    pub gateway: &'a Gateway,
    /// Its own addresses, with `None` for those of the nodes.
    pub places: BTreeSet<Option<IpAddr>>,
    /// Those addresses of the nodes that it has chosen. `None` means all.
    pub chosen: Option<Arc<[IpAddr]>>,
    /// Why it is not accepted as a whole.
    pub fault: Option<ConditionFault>,
    pub listeners: Vec<ListenerState<'a>>,
}

impl OwnGateway<'_> {
    /// Where a listener is reached.
    pub fn sites(&self, listener: &ListenerState<'_>) -> impl Iterator<Item = ListenerAddress> {
        let port = listener.spec.port;
        self.places.iter().map(move |own| ListenerAddress { own: *own, port })
    }
}

pub type OwnGateways<'a> = HashMap<ObjectKey, OwnGateway<'a>>;

/// A route's reference to an own Gateway, and why it is not accepted there.
pub struct RouteParent<'a> {
    pub reference: &'a ParentReference,
    pub fault: Option<ConditionFault>,
}

/// Finds the labels of a namespace.
pub type FindLabels<'a> = dyn Fn(&str) -> BTreeMap<String, String> + 'a;

/// A listener of a Gateway, and a kind of routes.
type Claimant = (ObjectKey, String, RouteKind);

/// The routes that are attached to listeners, by site, namespace and host of these. Listeners of several Gateways can
/// share one.
#[derive(Default)]
pub struct RouteAttachments {
    pub routes: BTreeMap<(ListenerAddress, String, String), BTreeSet<usize>>,
    /// The hosts of accepted routes, for conflicts between the kinds.
    hosts: HashMap<Claimant, Vec<Vec<String>>>,
}

impl RouteAttachments {
    /// Attaches a route, which is the one at `index`, to the listeners that its parents name. Older routes come first.
    /// An `unsupported` route is not accepted, but still gets its requests and fails them. Otherwise a less precise route
    /// would serve them without the filter, which may be a protection.
    pub fn attach<'a>(
        &mut self,
        index: usize,
        (kind, route): (RouteKind, &'a Arc<Route>),
        unsupported: Option<&ConditionFault>,
        gateways: &mut OwnGateways<'_>,
        labels: &FindLabels<'_>,
    ) -> Vec<RouteParent<'a>> {
        let mut parents = Vec::new();
        let mut attached = BTreeSet::new();
        for reference in route.spec.parent_refs.iter().take(PARENTS_MAX) {
            let named = (reference.group.as_deref().unwrap_or(GROUP), reference.kind.as_deref().unwrap_or("Gateway"));
            let key = reference.gateway(route);
            let Some(own) = gateways.get_mut(&key).filter(|_| named == (GROUP, "Gateway")) else { continue };
            let found = self.find(&key, own, reference, (kind, route), labels);
            let fault = match found {
                Err(fault) => Some(fault),
                Ok(found) => {
                    for place in found {
                        if unsupported.is_none() && attached.insert((key.clone(), place)) {
                            own.listeners[place].attached += 1;
                            let claimant = (key.clone(), own.listeners[place].spec.name.clone(), kind);
                            self.hosts.entry(claimant).or_default().push(route.spec.hostnames.clone());
                        }
                        let listener = &own.listeners[place];
                        if own.fault.is_none() && listener.is_ready() {
                            for site in own.sites(listener) {
                                let shared =
                                    (site, key.namespace.to_string(), listener.spec.hostname.to_ascii_lowercase());
                                self.routes.entry(shared).or_default().insert(index);
                            }
                        }
                    }
                    unsupported.cloned()
                }
            };
            parents.push(RouteParent { reference, fault });
        }
        parents
    }

    /// Returns the indices of the listeners that accept the route.
    fn find(
        &self,
        key: &ObjectKey,
        own: &OwnGateway<'_>,
        reference: &ParentReference,
        (kind, route): (RouteKind, &Route),
        labels: &FindLabels<'_>,
    ) -> Result<Vec<usize>, ConditionFault> {
        let of_gateway = own.listeners.iter().enumerate();
        let named: Vec<_> = of_gateway
            .filter(|(_, listener)| {
                reference.section_name.as_ref().is_none_or(|name| *name == listener.spec.name)
                    && reference.port.is_none_or(|port| port == listener.spec.port)
            })
            .collect();
        let step = |listeners: Vec<(usize, _)>, reason, message: &str| match listeners.is_empty() {
            true => Err(ConditionFault::new(reason, message)),
            false => Ok(listeners),
        };
        let named = step(named, "NoMatchingParent", "the Gateway has no such listener")?;
        let allowed = named.into_iter().filter(|(_, listener)| {
            listener.is_valid()
                && listener.kinds.contains(&kind)
                && is_namespace_allowed(own.gateway, listener, route, labels)
        });
        let message = "no listener allows routes of this kind and namespace";
        let allowed = step(allowed.collect(), "NotAllowedByListeners", message)?;
        let hosts = &route.spec.hostnames;
        let meeting = allowed.into_iter().filter(|(_, listener)| {
            hosts.is_empty() || hosts.iter().any(|host| do_hosts_meet(host, &listener.spec.hostname))
        });
        let message = "no listener has a host in common with the route";
        let meeting = step(meeting.collect(), "NoMatchingListenerHostname", message)?;
        let free = meeting.into_iter().filter(|(_, listener)| {
            let taken = |other| self.hosts.get(&(key.clone(), listener.spec.name.clone(), other)).into_iter().flatten();
            let others = RouteKind::ALL.into_iter().filter(|other| *other != kind);
            !others.flat_map(taken).any(|taken| do_lists_meet(taken, hosts))
        });
        let message = "an older route of the other kind has the same host";
        Ok(step(free.collect(), "Conflicted", message)?.into_iter().map(|(index, _)| index).collect())
    }
}

/// Whether two routes have a host in common. No host means all.
fn do_lists_meet(a: &[String], b: &[String]) -> bool {
    a.is_empty() || b.is_empty() || a.iter().any(|a| b.iter().any(|b| do_hosts_meet(a, b)))
}

fn is_namespace_allowed(
    gateway: &Gateway,
    listener: &ListenerState<'_>,
    route: &Route,
    labels: &FindLabels<'_>,
) -> bool {
    let allowed = &listener.spec.allowed_routes.namespaces;
    match allowed.from.as_str() {
        "All" => true,
        "Selector" => {
            let labels = labels(&route.metadata.namespace);
            let selector = LabelSelector::from_value(allowed.selector.as_ref());
            selector.is_ok_and(|selector| selector.matches(&|key| labels.get(key).map(String::as_str)))
        }
        "" | "Same" => route.metadata.namespace == gateway.metadata.namespace,
        _ => false,
    }
}
