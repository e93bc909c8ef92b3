//! The routes of all ports.

use std::collections::HashMap;
use std::sync::Arc;

use http::{Request, StatusCode};

use crate::guard::AccessGuard;
use crate::hosts::{ByHost, preferred};
use crate::locations::literal_start;
use crate::metrics::RouteMetrics;
use crate::origin::ClientConnection;
use crate::refusal::RequestRefusal;
use crate::rule::{Route, Rule};
use crate::site::ListenerAddress;
use crate::table::RoutingTable;
use crate::target::{AMBIGUOUS_PATH, lenient_readings};

/// A path of an Ingress.
#[derive(Clone, Debug)]
pub struct IngressRoute {
    pub rule: Arc<Rule>,
    pub metrics: Arc<RouteMetrics>,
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
}

impl Default for PortRoutes {
    fn default() -> Self {
        Self { listeners: ByHost::with_long_wildcards(), ingresses: None }
    }
}

impl PortRoutes {
    /// Whether a client sends a request for one listener over a connection for another. HTTP/2 clients may do that if
    /// both have the same certificate, and use another connection when they are told.
    fn is_misdirected(&self, server_name: &str, host: &str) -> bool {
        let listener = |host| self.listeners.find(host).next().map(|(_, table)| std::ptr::from_ref(table));
        server_name != host && listener(server_name) != listener(host)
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
        let of_ingress = self.ingresses.as_ref().and_then(|table| {
            table.find(host, path, |route| {
                let IngressRoute { rule, metrics } = route.clone();
                Some(MatchedRule { rule, prefix: 0, metrics })
            })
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

/// By site. The whole is replaced at once.
#[derive(Debug, Default)]
pub struct Routes(pub HashMap<ListenerAddress, PortRoutes>);

impl Routes {
    /// Returns the rule for a request. `host` is in the form of [`host_name`](crate::table::host_name).
    pub fn find<B>(
        &self,
        origin: &ClientConnection,
        host: &str,
        request: &Request<B>,
    ) -> Result<MatchedRule, RequestRefusal> {
        let port = self.0.get(&origin.site);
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
