//! Where new connections go while this machine's Coracle restarts.
//!
//! The kernel passes them to the [relay], with their addresses and ports unchanged, so the machine's firewall
//! judges them as before. Where that is not possible it drops their first packet, which clients repeat, instead of refusing
//! them. The rules expire by themselves if no next process removes them.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use component_helpers::nodes::Node;
use families::HasFamily as _;
use gateway_proxy::site::ListenerAddress;
use gateway_proxy::to_servers::GatewayServer;

use crate::relay::{self, DETOUR_TIME, NodeCertificateFiles, RelayOrder};
use crate::{Config, own_service};

const TABLE: &str = "inet coracle_gateway";

/// What a machine has served until it stops.
pub struct Detour<'a> {
    /// The address that it listens on.
    pub bound: IpAddr,
    pub sites: &'a [ListenerAddress],
    /// Addresses of the nodes that a Gateway has chosen.
    pub chosen: &'a [IpAddr],
}

/// The other servers with a gateway.
pub fn other_servers(config: &Config) -> Vec<GatewayServer> {
    let nodes = config.informers.get::<Node>(own_service::gateway_nodes()).store().list();
    let mut servers = Vec::new();
    for node in nodes.iter().filter(|node| node.metadata.name != config.node) {
        let (name, is_ready) = (&node.metadata.name, own_service::can_serve(node));
        servers.extend(node.internal_addresses().map(|address| GatewayServer {
            node: name.clone(),
            address,
            is_ready,
        }));
    }
    servers
}

impl Detour<'_> {
    pub async fn begin(&self, files: &NodeCertificateFiles, servers: Vec<GatewayServer>) {
        let ports = Vec::from_iter(self.sites.iter().filter(|site| site.own.is_none()).map(|site| site.port));
        if !servers.is_empty() && !ports.is_empty() {
            match self.relay(&RelayOrder { files: files.clone(), servers, ports }).await {
                Ok(()) => return tracing::info!("new connections to the Ingress controller go to another server"),
                Err(error) => tracing::info!(%error, "cannot pass the Ingress controller's clients to another server"),
            }
        }
        match nft::apply(&self.script(&[])).await {
            Ok(()) => tracing::info!("new connections to the Ingress controller wait for its next start"),
            Err(error) => {
                tracing::warn!(%error, "new connections to the Ingress controller are refused until its next start")
            }
        }
    }

    async fn relay(&self, order: &RelayOrder) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let listeners = relay::start(order).await?;
        Ok(nft::apply(&self.script(&listeners)).await?)
    }

    fn script(&self, relay: &[SocketAddr]) -> String {
        let ports: BTreeSet<_> = self.sites.iter().map(|site| site.port.to_string()).collect();
        let ports = Vec::from_iter(ports).join(", ");
        let to = |address: IpAddr| format!("{} daddr {address}", nft::prefix(address.family()));
        let here = if self.bound.is_unspecified() { String::new() } else { to(self.bound) };

        // Another gateway could not tell that a connection is for the address of one Gateway.
        let own: BTreeSet<_> =
            self.sites.iter().filter_map(|site| site.own).chain(self.chosen.iter().copied()).collect();
        let mut rules = Vec::from_iter(own.into_iter().map(|address| format!("{} drop", to(address))));
        for listener in
            relay.iter().filter(|one| self.bound.is_unspecified() || self.bound.family() == one.ip().family())
        {
            let ip = nft::prefix(listener.ip().family());
            rules.push(format!("{here} meta l4proto tcp tproxy {ip} to {listener} accept"));
        }
        rules.push(format!("{here} drop"));

        let (seconds, rules) = (DETOUR_TIME.as_secs(), rules.join("; "));
        // Services and host ports are translated first.
        format!(
            "add table {TABLE}
delete table {TABLE}
table {TABLE} {{
    set ports {{ type inet_service; timeout {seconds}s; elements = {{ {ports} }}; }}
    chain pass-on {{ {rules}; }}
    chain new {{
        type filter hook prerouting priority dstnat + 10;
        tcp dport @ports tcp flags & (syn | ack) == syn fib daddr type local jump pass-on;
    }}
}}
"
        )
    }
}

/// Lets connections reach the gateway's ports on this machine again. Those that went elsewhere stay there.
pub async fn end() {
    nft::remove(TABLE).await;
}
