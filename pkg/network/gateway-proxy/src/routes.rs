//! The routes of all ports.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use http::{Request, StatusCode};

use crate::certificates::ServerNames;
use crate::dialect::IngressDialect;
use crate::hosts::{ByHost, Rank, preferred};
use crate::ingress_hosts::{IngressHosts, IngressRoute, RankedRoute};
use crate::origin::ClientConnection;
use crate::owner::{ChallengeRights, RouteOwner};
use crate::refusal::RequestRefusal;
use crate::rule::{Route, Rule};
use crate::site::ListenerAddress;
use crate::table::RoutingTable;
use crate::target::{AMBIGUOUS_PATH, decoded, lenient_readings};
use crate::trusted_proxies::TrustedProxies;
use crate::variables::RouteVariables;
use crate::wildcards::WildcardRights;

/// The hosts whose pods end TLS themselves.
pub type PassthroughHosts = HashMap<String, Arc<Rule>>;
/// The routes of a listener. Those for the same host and path are in the order of their precedence.
pub type ListenerTable = RoutingTable<Vec<Route>>;

/// The rule for a request.
pub struct MatchedRule {
    pub rule: Arc<Rule>,
    /// The length of the matched part of the path.
    pub prefix: usize,
    pub owner: Arc<RouteOwner>,
}

impl From<&IngressRoute> for MatchedRule {
    fn from(route: &IngressRoute) -> Self {
        Self { rule: route.rule.clone(), prefix: 0, owner: route.owner.clone() }
    }
}

/// The routes of a port.
#[derive(Debug, Default)]
pub struct PortRoutes {
    /// By the namespace of their Gateways, and by their own hosts. In each namespace, a request belongs to the most precise
    /// one only.
    pub listeners: HashMap<String, ByHost<ListenerTable>>,
    pub ingresses: IngressHosts,
    /// They apply the `server-snippet` of a host to the requests that no route matches.
    pub snippet_routes: Arc<ByHost<IngressRoute>>,
    pub passthrough: Arc<PassthroughHosts>,
    /// Empty at an address that one Gateway has alone.
    pub wildcards: Arc<WildcardRights>,
}

impl PortRoutes {
    /// Whether a client sends a request for one listener over a connection for another. HTTP/2 clients may do that if
    /// both have the same certificate, and use another connection when they are told.
    fn is_misdirected(&self, server_name: &str, host: &str) -> bool {
        server_name != host
            && self.listeners.values().any(|listeners| {
                let listener = |host| listeners.find(host).next().map(|(_, table)| std::ptr::from_ref(table));
                listener(server_name) != listener(host)
            })
    }

    /// Between the Gateways of different namespaces, the more precise host counts, then the longer path, then the older route.
    pub fn find_route(&self, host: &str, path: &str, accepts: &dyn Fn(&Route) -> bool) -> Option<(Rank, &Route)> {
        let best_of_namespaces = self.listeners.iter().filter_map(|(namespace, listeners)| {
            let (rank, table) = listeners.find(host).next()?;
            // A Gateway decides itself which namespaces get its hosts.
            let has_host = self.wildcards.admit(host, namespace);
            let accepts =
                |route: &Route| (has_host || self.wildcards.admit(host, &route.owner.namespace)) && accepts(route);
            let (of_route, found) = table.find(host, path, |routes| routes.iter().find(|route| accepts(route)))?;
            Some((rank.max(of_route), found))
        });
        best_of_namespaces.max_by_key(|(rank, route)| {
            (*rank, route.prefix, Reverse((route.owner.creation_order(), &route.owner.name)))
        })
    }

    /// Returns the route with the more precise host if both an Ingress and a route of a Gateway match.
    fn find<B>(
        &self,
        origin: &ClientConnection,
        host: &str,
        path: &str,
        request: &Request<B>,
        rights: &ChallengeRights,
    ) -> Option<MatchedRule> {
        let may_answer = |owner: &RouteOwner| rights.admit(host, path, &owner.namespace);
        let admits = |owner: &RouteOwner| may_answer(owner) && self.wildcards.admit(host, &owner.namespace);
        let of_gateway = self.find_route(host, path, &|route| {
            may_answer(&route.owner) && route.is_at(origin.local) && route.conditions.are_met_by(path, request)
        });
        let of_gateway = of_gateway.map(|(rank, route)| {
            (rank, MatchedRule { rule: route.rule.clone(), prefix: route.prefix, owner: route.owner.clone() })
        });
        let of_ingress = self.ingresses.find(host, path, admits);

        let prefers_ingress =
            of_ingress.zip(of_gateway.as_ref()).is_some_and(|(ingress, (_, route))| comes_before(ingress, route, path));
        let of_ingress = of_ingress.map(|(rank, route)| (rank, route.into()));
        let found = if prefers_ingress { preferred(of_ingress, of_gateway) } else { preferred(of_gateway, of_ingress) };
        found.or_else(|| Some(self.snippet_routes.find(host).find(|(_, route)| admits(&route.owner))?.1.into()))
    }
}

/// With equal hosts, the Gateway's route counts, so that users can move to it path by path. A protected path of an
/// Ingress yields only to a path that is at least as long, and another namespace needs room like a newer Ingress.
fn comes_before((rank, ingress): RankedRoute<'_>, route: &MatchedRule, path: &str) -> bool {
    let spelt = ingress.spelt_part(&decoded(path)).len();
    let is_newcomer = rank > 0
        && ingress.owner.namespace != route.owner.namespace
        && ingress.owner.creation_order() < route.owner.creation_order()
        && ingress.owner.shares_with(&route.owner) != Some(true);
    if is_newcomer {
        let longer = path.as_bytes().get(..route.prefix).unwrap_or_default();
        return longer.len() <= spelt || !ingress.makes_room_for(&route.owner, longer, rank);
    }
    ingress.rule.protects() && spelt > route.prefix
}

/// The whole is replaced at once.
#[derive(Debug, Default)]
pub struct Routes {
    pub sites: HashMap<ListenerAddress, PortRoutes>,
    pub challenge_rights: ChallengeRights,
    /// Those of the Ingresses' port for HTTPS.
    pub certificates: ServerNames,
    /// The port that sends all clients to HTTPS.
    pub redirecting_port: Option<u16>,
    /// Those of the flags together with those in the values for Traefik.
    pub trusted_proxies: Option<TrustedProxies>,
    /// Whether some objects are not read yet. Clients and caches would take a 404 as final.
    pub is_partial: bool,
}

impl Routes {
    /// Whether the request would reach a route of the class `traefik` if it had this path.
    pub fn is_for_traefik<B>(&self, origin: &ClientConnection, host: &str, path: &str, request: &Request<B>) -> bool {
        let found = self
            .sites
            .get(&origin.site)
            .and_then(|port| port.find(origin, host, path, request, &self.challenge_rights));
        found.is_some_and(|found| found.rule.dialect == IngressDialect::Traefik)
    }

    /// Returns the rule that answers an `auth-url` with `$host`. The oldest route that was made for that URL keeps it,
    /// so that no other namespace can take the decision with a longer path.
    pub fn find_decider<B>(
        &self,
        origin: &ClientConnection,
        host: &str,
        question: &Request<B>,
        asker: &RouteVariables,
    ) -> Result<MatchedRule, RequestRefusal> {
        let found = self.find(origin, host, question)?;
        if found.owner.namespace == asker.namespace {
            return Ok(found);
        }

        let path = question.uri().path();
        let port = self.sites.get(&origin.site);
        let candidates = port.into_iter().flat_map(|port| {
            port.ingresses
                .candidates(host, path)
                .filter(|(_, route)| port.wildcards.admit(host, &route.owner.namespace))
        });
        let deciders = candidates
            .filter(|(_, route)| !asker.location_path.as_bytes().starts_with(route.spelt_part(path.as_bytes())));
        let oldest = deciders.min_by_key(|(rank, route)| {
            (route.owner.namespace != asker.namespace, Reverse(*rank), route.owner.creation_order())
        });
        Ok(oldest.map_or(found, |(_, route)| route.into()))
    }

    /// Returns the rule for a request. `host` is in the form of [`host_name`](crate::table::host_name).
    pub fn find<B>(
        &self,
        origin: &ClientConnection,
        host: &str,
        request: &Request<B>,
    ) -> Result<MatchedRule, RequestRefusal> {
        let port = self.sites.get(&origin.site);
        if let (Some(port), Some(name)) = (port, &origin.server_name)
            && port.is_misdirected(name, host)
        {
            return Err(RequestRefusal(StatusCode::MISDIRECTED_REQUEST, "this connection is for other hosts"));
        }
        let find = |path: &str| port?.find(origin, host, path, request, &self.challenge_rights);
        let path = request.uri().path();
        let found =
            find(path).ok_or(if self.is_partial { RequestRefusal::LOADING } else { RequestRefusal::NO_ROUTE })?;
        // Otherwise `/public/..%2Fadmin` would pass the guard of `/admin`.
        let is_same = |reading: &String| find(reading).is_some_and(|other| Arc::ptr_eq(&other.rule, &found.rule));
        if lenient_readings(path).iter().all(is_same) { Ok(found) } else { Err(AMBIGUOUS_PATH) }
    }
}
