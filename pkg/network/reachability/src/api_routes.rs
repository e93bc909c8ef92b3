//! Finds where the pods of a server reach the API. Servers may advertise public addresses that only outsiders reach.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use client::{Cached as _, Informers, WatchScope};
use component_base::clock::until_beat;
use component_helpers::nodes::Node;
use component_helpers::services::EndpointSlice;
use futures::future::{BoxFuture, join_all};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const PATIENCE: Duration = Duration::from_secs(2);
const INTERVAL: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq)]
struct ApiRoute {
    advertised: SocketAddr,
    /// `None` if the advertised address is that of a node itself.
    fallback: Option<SocketAddr>,
}

impl ApiRoute {
    /// An address that no Node lists falls back to this server.
    fn new(advertised: SocketAddr, nodes: &[Arc<Node>], own: &str) -> Self {
        let address = advertised.ip();
        if nodes.iter().any(|node| node.internal_addresses().any(|internal| internal == address)) {
            return Self { advertised, fallback: None };
        }

        // Machines behind one router share their external address, so only a single holder is known to be the server.
        let holders: Vec<_> = nodes.iter().filter(|node| node.addresses().any(|listed| listed == address)).collect();
        let server = if let [only] = holders[..] { Some(only) } else { nodes.iter().find(|node| node.name() == own) };
        let is_usable = |internal: &IpAddr| internal.is_ipv4() == address.is_ipv4() && !internal.is_loopback();
        let internal = server.and_then(|node| node.internal_addresses().find(is_usable));
        Self { advertised, fallback: internal.map(|internal| SocketAddr::new(internal, advertised.port())) }
    }

    /// The advertised address comes first, because network policies may name it.
    async fn choose(self) -> SocketAddr {
        let Some(fallback) = self.fallback else { return self.advertised };
        if !accepts(self.advertised).await && accepts(fallback).await { fallback } else { self.advertised }
    }
}

async fn accepts(address: SocketAddr) -> bool {
    matches!(timeout(PATIENCE, TcpStream::connect(address)).await, Ok(Ok(_)))
}

fn routes_of(slice: &EndpointSlice, nodes: &[Arc<Node>], own: &str) -> Vec<ApiRoute> {
    let Some(port) = slice.ports.first().and_then(|port| port.port) else { return Vec::new() };
    let addresses = slice.endpoints.iter().filter_map(|endpoint| endpoint.address());
    addresses.map(|address| ApiRoute::new(SocketAddr::new(address, port), nodes, own)).collect()
}

/// Keeps `endpoints` current for the node `own`: empty while the advertised addresses will do. If all servers advertise
/// the addresses of their nodes, this sends nothing and has no timer.
pub fn follow_api_routes(
    informers: Informers,
    own: String,
    endpoints: watch::Sender<Vec<SocketAddr>>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let nodes = informers.get::<Node>(WatchScope::all());
        let servers = informers.get::<EndpointSlice>(WatchScope::object("default", "kubernetes"));
        let mut node_changes = nodes.subscribe();
        let mut server_changes = servers.subscribe();
        let mut routes: Vec<ApiRoute> = Vec::new();
        loop {
            let has_choice = routes.iter().any(|route| route.fallback.is_some());
            let is_due = tokio::select! {
                Some(change) = node_changes.next() => if Node::differs(&change) { false } else { continue },
                Some(_) = server_changes.next() => false,
                () = sleep(until_beat(INTERVAL)), if has_choice => true,
                else => return,
            };
            let Some(slice) = servers.store().list().pop() else { continue };
            let earlier = std::mem::replace(&mut routes, routes_of(&slice, &nodes.store().list(), &own));
            if earlier == routes && !is_due {
                continue;
            }

            let mut chosen = join_all(routes.clone().into_iter().map(ApiRoute::choose)).await;
            if chosen.iter().eq(routes.iter().map(|route| &route.advertised)) {
                chosen.clear();
            }
            if *endpoints.borrow() != chosen {
                tracing::info!(replacements = ?chosen, "the addresses at which this node's pods reach the API have changed");
                endpoints.send_replace(chosen);
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_public_address_falls_back_to_its_server_or_to_this_one() {
        let nodes = [(1, 1), (2, 2), (3, 3), (4, 3)].map(|(number, external)| {
            let addresses = json!([
                { "type": "InternalIP", "address": format!("10.0.0.{number}") },
                { "type": "ExternalIP", "address": format!("192.0.2.{external}") },
            ]);
            let node = json!({ "metadata": { "name": format!("n{number}") }, "status": { "addresses": addresses } });
            Arc::new(from_value::<Node>(node).unwrap())
        });
        for (advertised, fallback) in [
            ("10.0.0.2:6443", None),
            ("192.0.2.1:6443", Some("10.0.0.1:6443")),
            ("192.0.2.2:6443", Some("10.0.0.2:6443")),
            ("192.0.2.3:6443", Some("10.0.0.1:6443")),
            ("192.0.2.9:6443", Some("10.0.0.1:6443")),
        ] {
            let route = ApiRoute::new(advertised.parse().unwrap(), &nodes, "n1");
            assert_eq!(route.fallback.map(|address| address.to_string()).as_deref(), fallback, "{advertised}");
        }
    }
}
