//! With `ingress-on-agents`, an agent has ports 80 and 443 while the servers' gateways do, and forwards them there.
//!
//! It reads only the EndpointSlices of the gateway's Service. Their label carries the setting, so a change needs no restart,
//! and their saved copy lets an agent start without the API.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use client::{Informers, WatchScope};
use component_base::Shutdown;
use component_helpers::services::{EndpointSlice, INGRESS_ON_AGENTS};
use failover::node_faults::{FaultCause, REMEDY_MARK};
use futures::future::BoxFuture;
use gateway_proxy::listener::{DRAIN_LIMIT, LAST_REQUESTS, Listener};
use gateway_proxy::ports::RETRY;
use gateway_proxy::site::ListenerAddress;
use gateway_proxy::to_servers::{Forwarder, GatewayServer};
use gateway_proxy::{HTTP_PORT, HTTPS_PORT};
use reachability::Peers;
use tokio::sync::watch;

use crate::detour::{self, Detour};
use crate::own_service;
use crate::relay::NodeCertificateFiles;

#[derive(Clone)]
pub struct AgentConfig {
    pub informers: Informers,
    /// The address to listen on.
    pub address: IpAddr,
    pub node: String,
    /// The node's client certificate. It vouches for the addresses of clients.
    pub identity: pki::TlsIdentity,
    /// The same certificate, for the process that forwards the ports during a restart.
    pub files: NodeCertificateFiles,
    pub peers: Peers,
    /// Is told why a port does not work.
    pub fault: watch::Sender<FaultCause>,
}

/// Forwards the ports until `shutdown`, which then waits for the open requests.
pub fn run_on_agent(config: AgentConfig, shutdown: Shutdown) -> BoxFuture<'static, Result<(), Infallible>> {
    Box::pin(async move {
        let forwarder = Arc::new(Forwarder::new(config.identity.clone(), config.peers.clone()));
        let mut ports = AgentPorts { config, forwarder, open: BTreeMap::new(), parent: shutdown.clone() };
        shutdown.race(ports.follow()).await;
        ports.leave().await;
        Ok(())
    })
}

/// What the slices ask of an agent.
#[derive(Debug, Default, PartialEq)]
struct WantedForwarding {
    ports: BTreeSet<u16>,
    servers: Vec<GatewayServer>,
}

impl WantedForwarding {
    fn of(slices: &[Arc<EndpointSlice>]) -> Self {
        let mut wanted = Self::default();
        for slice in slices.iter().filter(|slice| !slice.endpoints.is_empty()) {
            let ports = slice.ports.iter().filter_map(|port| port.port);
            wanted.ports.extend(ports.filter(|port| [HTTP_PORT, HTTPS_PORT].contains(port)));
            for endpoint in &slice.endpoints {
                let Some(address) = endpoint.address() else { continue };
                wanted.servers.push(GatewayServer {
                    node: endpoint.node_name.clone(),
                    address,
                    is_ready: endpoint.is_ready(),
                });
            }
        }
        wanted
    }
}

struct AgentPorts {
    config: AgentConfig,
    forwarder: Arc<Forwarder>,
    /// Each port with the signal that closes it.
    open: BTreeMap<u16, Shutdown>,
    parent: Shutdown,
}

impl AgentPorts {
    async fn follow(&mut self) {
        let scope = WatchScope::namespace(own_service::NAMESPACE).labels(INGRESS_ON_AGENTS);
        let slices = self.config.informers.get::<EndpointSlice>(scope);
        let mut changes = slices.subscribe();
        slices.synced().await;

        let mut has_failed = false;
        let mut is_first = true;
        loop {
            let mut fault = self.apply(WantedForwarding::of(&slices.store().list()));
            if std::mem::take(&mut is_first) {
                detour::end().await;
            }
            if has_failed && fault.is_none() {
                fault = self.try_servers().await;
                has_failed = fault.is_some();
            }
            let is_faulty = fault.is_some();
            self.config.fault.send_if_modified(|known| std::mem::replace(known, fault) != *known);
            tokio::select! {
                _ = changes.next() => {}
                () = self.forwarder.failures.notified(), if !has_failed => has_failed = true,
                () = tokio::time::sleep(RETRY), if is_faulty => {}
            }
        }
    }

    /// Returns why a port cannot be opened.
    fn apply(&mut self, wanted: WantedForwarding) -> FaultCause {
        self.forwarder.servers.store(Arc::new(wanted.servers));
        for (port, stop) in self.open.extract_if(.., |port, _| !wanted.ports.contains(port)) {
            close(stop, &self.parent);
            tracing::info!(port, "this node no longer forwards a port to the Ingress controller");
        }

        let mut fault = None;
        for port in wanted.ports {
            if self.open.contains_key(&port) {
                continue;
            }
            match Listener::bind_all(SocketAddr::new(self.config.address, port)) {
                Ok(listener) => {
                    let stop = Shutdown::new();
                    stop.spawn(self.forwarder.clone().serve(listener, vec![port], stop.clone()));
                    self.open.insert(port, stop);
                    tracing::info!(port, "this node forwards a port to the Ingress controller");
                }
                Err(error) => fault = fault.or(Some(not_listening(&self.config.node, port, error.kind()))),
            }
        }
        fault
    }

    async fn try_servers(&self) -> FaultCause {
        for port in self.open.keys() {
            if let Err(error) = self.forwarder.try_servers(*port).await {
                return Some(format!("no server takes the clients of its port {port}: {error}"));
            }
        }
        None
    }

    /// Hands new connections over, as a server does, and lets the servers end the open ones between two requests.
    async fn leave(&self) {
        let Some(port) = self.open.keys().next() else { return };
        let sites: Vec<_> = self.open.keys().copied().map(ListenerAddress::shared).collect();
        let detour = Detour { bound: self.config.address, sites: &sites, chosen: &[] };
        detour.begin(&self.config.files, self.forwarder.servers.load().to_vec()).await;
        self.forwarder.say_farewell(*port).await;
        // Clients have connected again in the meantime.
        tokio::time::sleep(LAST_REQUESTS).await;
        self.forwarder.say_farewell(*port).await;
    }
}

impl Drop for AgentPorts {
    fn drop(&mut self) {
        std::mem::take(&mut self.open).into_values().for_each(|stop| close(stop, &self.parent));
    }
}

/// Closes a port. `parent` waits for its open requests.
fn close(stop: Shutdown, parent: &Shutdown) {
    stop.trigger();
    parent.spawn(async move { stop.drained(DRAIN_LIMIT).await });
}

fn not_listening(node: &str, port: u16, failure: ErrorKind) -> String {
    let (cause, cure) = crate::service_state::explain_closed_port(port, failure);
    format!(
        "it cannot answer for Ingresses on port {port}: {cause}.{REMEDY_MARK}On {node}, {cure}. Or leave the ports of \
         Ingresses to the other machines: add `disable+: [ingress]` to its config.yaml, and run `systemctl restart UNIT` there."
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn agents_take_only_the_ports_of_ingresses_and_only_while_servers_listen() {
        let wanted = |endpoints| {
            let slice = json!({"ports": [{"port": 80}, {"port": 8443}], "endpoints": endpoints});
            WantedForwarding::of(&[Arc::new(from_value(slice).unwrap())])
        };
        let server = GatewayServer { node: "a".to_owned(), address: [192, 0, 2, 1].into(), is_ready: false };
        assert_eq!(
            wanted(json!([{"addresses": ["192.0.2.1"], "nodeName": "a", "conditions": {"ready": false}}])),
            WantedForwarding { ports: [80].into(), servers: vec![server] }
        );
        assert_eq!(wanted(json!([])), WantedForwarding::default());
    }
}
