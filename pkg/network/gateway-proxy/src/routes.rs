//! The routes of all ports.

use std::collections::HashMap;
use std::sync::Arc;

use http::{Request, StatusCode};

use crate::guard::AccessGuard;
use crate::hosts::{ByHost, Rank, preferred};
use crate::locations::literal_start;
use crate::metrics::RouteMetrics;
use crate::origin::ClientConnection;
use crate::refusal::RequestRefusal;
use crate::rule::{Route, Rule};
use crate::site::ListenerAddress;
use crate::table::RoutingTable;
use crate::target::{AMBIGUOUS_PATH, lenient_readings};
use crate::traefik_routers::TraefikRouters;
use crate::trusted_proxies::TrustedProxies;

/// A path of an Ingress.
#[derive(Clone, Debug)]
pub struct IngressRoute {
    pub rule: Arc<Rule>,
    pub metrics: Arc<RouteMetrics>,
    /// The length of its fixed text, or of all its text if it is protected. It decides between Ingresses of different classes.
    pub path_length: usize,
}

/// The settings of Ingresses that concern a whole host.
#[derive(Debug)]
pub struct HostRules {
    /// The redirects of the path `/`.
    pub app_roots: ByHost<IngressRoute>,
    /// The hosts whose pods end TLS themselves.
    pub passthrough: HashMap<String, Arc<Rule>>,
}

impl Default for HostRules {
    fn default() -> Self {
        Self { app_roots: ByHost::with_short_wildcards(), passthrough: HashMap::new() }
    }
}

/// The routes of Ingresses.
pub type IngressTable = RoutingTable<IngressRoute>;
/// The routes of a listener. Those for the same host and path are in the order of their precedence.
pub type ListenerTable = RoutingTable<Vec<Route>>;

/// The rule for a request.
pub struct MatchedRule {
    pub rule: Arc<Rule>,
    /// The length of the matched part of the path.
    pub prefix: usize,
    pub metrics: Arc<RouteMetrics>,
}

/// The routes of a port.
#[derive(Debug)]
pub struct PortRoutes {
    /// By the listeners' own hosts. A request belongs to the most precise one only.
    pub listeners: ByHost<ListenerTable>,
    pub ingresses: Option<Arc<IngressTable>>,
    /// Those of the class `traefik`.
    pub traefik: TraefikRouters<IngressRoute>,
    pub hosts: Arc<HostRules>,
}

impl Default for PortRoutes {
    fn default() -> Self {
        Self {
            listeners: ByHost::with_long_wildcards(),
            ingresses: None,
            traefik: TraefikRouters::default(),
            hosts: Arc::default(),
        }
    }
}

impl PortRoutes {
    /// Whether a client sends a request for one listener over a connection for another. HTTP/2 clients may do that if
    /// both have the same certificate, and use another connection when they are told.
    fn is_misdirected(&self, server_name: &str, host: &str) -> bool {
        let listener = |host| self.listeners.find(host).next().map(|(_, table)| std::ptr::from_ref(table));
        server_name != host && listener(server_name) != listener(host)
    }

    /// Between classes, the more precise host counts, then the longer path, then a protection. A default backend comes last.
    fn find_ingress(&self, host: &str, path: &str) -> Option<(Rank, &IngressRoute)> {
        let own = self.ingresses.as_ref().and_then(|table| table.find(host, path, Some));
        let order = |(rank, route): &(Rank, &IngressRoute)| {
            let is_protected = route.rule.guard.as_ref().is_some_and(AccessGuard::protects);
            (route.path_length > 0 || is_protected, *rank, route.path_length, is_protected)
        };
        let found = self.traefik.find(host, path).into_iter().chain(own).max_by_key(order);
        let app_root = (path == "/").then(|| self.hosts.app_roots.find(host).next()).flatten();
        app_root.filter(|(rank, _)| found.is_none_or(|(other, _)| *rank >= other)).or(found)
    }

    /// Returns the route with the more precise host if both an Ingress and a route of a Gateway match. With equal hosts,
    /// the Gateway counts, so that users can move from one to the other path by path. A protected path of an Ingress
    /// yields only to a path that is at least as long.
    fn find<B>(&self, host: &str, path: &str, request: &Request<B>) -> Option<MatchedRule> {
        let first = |routes: &Vec<Route>| {
            let route = routes.iter().find(|route| route.conditions.are_met_by(request))?;
            Some(MatchedRule { rule: route.rule.clone(), prefix: route.prefix, metrics: route.metrics.clone() })
        };
        let listener = self.listeners.find(host).next();
        let of_gateway = listener.and_then(|(rank, table)| {
            let (of_route, found) = table.find(host, path, first)?;
            Some((rank.max(of_route), found))
        });
        let of_ingress = self.find_ingress(host, path).map(|(rank, IngressRoute { rule, metrics, .. })| {
            (rank, MatchedRule { rule: rule.clone(), prefix: 0, metrics: metrics.clone() })
        });
        if let (Some((_, route)), Some((_, MatchedRule { rule, .. }))) = (&of_gateway, &of_ingress)
            && rule.guard.as_ref().is_some_and(AccessGuard::protects)
            && literal_start(&rule.variables.location_path).trim_end_matches('/').len() > route.prefix
        {
            return preferred(of_ingress, of_gateway);
        }
        preferred(of_gateway, of_ingress)
    }
}

/// The whole is replaced at once.
#[derive(Debug, Default)]
pub struct Routes {
    pub sites: HashMap<ListenerAddress, PortRoutes>,
    /// The port that sends all clients to HTTPS.
    pub redirecting_port: Option<u16>,
    /// Those of the flags together with those in the values for Traefik.
    pub trusted_proxies: Option<TrustedProxies>,
}

impl Routes {
    /// Whether the request would reach a route of the class `traefik` if it had this path.
    pub fn is_for_traefik<B>(&self, site: &ListenerAddress, host: &str, path: &str, request: &Request<B>) -> bool {
        self.sites.get(site).is_some_and(|port| {
            let both = port.traefik.find(host, path).zip(port.find(host, path, request));
            both.is_some_and(|((_, route), found)| Arc::ptr_eq(&found.rule, &route.rule))
        })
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
        let find = |path: &str| port?.find(host, path, request);
        let path = request.uri().path();
        let found = find(path).ok_or(RequestRefusal(StatusCode::NOT_FOUND, "no route matches this host and path"))?;
        // Otherwise `/public/..%2Fadmin` would pass the guard of `/admin`.
        let is_same = |reading: &String| find(reading).is_some_and(|other| Arc::ptr_eq(&other.rule, &found.rule));
        if lenient_readings(path).iter().all(is_same) { Ok(found) } else { Err(AMBIGUOUS_PATH) }
    }
}
