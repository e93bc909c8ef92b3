//! The cluster's controller for Ingresses and the Gateway API: a reverse proxy on the servers' nodes.
//!
//! It must not know how objects are stored, nor how pods get their network. Start reading at [`compile`] (pure:
//! Ingresses → table) and [`gateway_api`], then [`sync`], which keeps the table current. [`gateway_proxy`] handles the
//! requests. [`on_agents`] forwards the ports of agents to it.
//!
//! Requests read an immutable table that is replaced as a whole. A table names its backends, and their endpoints are
//! replaced separately: a new pod costs nothing for the routes. Services, EndpointSlices and Secrets are followed, and
//! ports are taken, only while there is something to serve.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod acme_annotations;
mod annotations;
mod backends;
mod budget;
mod certificate_review;
mod certificate_sources;
mod certificate_wishes;
mod challenge_answers;
mod changes;
mod class;
mod closures;
mod compile;
mod compiled_namespaces;
mod default_certificate;
mod destinations;
mod detour;
mod gateway_api;
mod host_aliases;
mod host_owners;
mod host_ports;
mod host_settings;
mod ingress_certificates;
mod ingress_routes;
mod ingress_rules;
mod isolation;
mod on_agents;
mod own_service;
mod path_routes;
mod relay;
mod removed_controllers;
pub mod review;
mod served_certificates;
mod service_settings;
mod service_state;
mod sources;
mod status;
mod survey;
mod sync;
#[cfg(test)]
mod tests;
mod traefik_values;
mod wildcard_certificates;
mod wildcard_owners;
mod writes;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use acme::CertificateRequests;
use client::{Client, Informers, WatchScope};
use component_base::Shutdown;
use component_base::task::supervise;
use component_helpers::nodes::{CONTROL_PLANE, Node};
use futures::future::BoxFuture;
use gateway_proxy::from_agents::AgentGate;
use gateway_proxy::ports::ListeningPorts;
use gateway_proxy::proxy::Proxy;
use gateway_proxy::{HTTP_PORT, HTTPS_PORT, dialer, listener};
use reachability::Peers;
use tokio::sync::watch;

pub use crate::annotations::{AnnotationProblem, check_annotations};
pub use crate::closures::ClosedRoute;
use crate::detour::Detour;
pub use crate::detour::end as end_detour;
use crate::gateway_api::Patches;
pub use crate::on_agents::{AgentConfig, run_on_agent};
use crate::own_service::ServiceReach;
pub use crate::own_service::{ABSENCE_LABEL, gateway_nodes};
pub use crate::relay::{NodeCertificateFiles, RELAY_COMMAND, RelayError, is_relay, run_relay};
pub use crate::served_certificates::CertificateFault;
pub use crate::service_state::{PortState, explain_closed_port, unserved_ingresses};
pub use crate::survey::{SurveyError, closed_routes};
use crate::sync::{IngressPorts, RouteController};
pub use gateway_proxy::trusted_proxies::TrustedProxies;

#[derive(Clone)]
pub struct Config {
    pub informers: Informers,
    /// The address to listen on.
    pub address: IpAddr,
    /// The name of the own node.
    pub node: String,
    pub cluster_domain: String,
    /// The ranges of all pods.
    pub pod_ranges: Vec<ipnet::IpNet>,
    /// The pod from which requests come, if another CNI plugin enforces network policies.
    pub pod: Option<watch::Receiver<built_in_pods::LocalPod>>,
    /// Whether Gateways get addresses of their own, from the controller for load balancers.
    pub has_pool: bool,
    /// Whether the gateway's Service asks for an address: the cluster's load balancers come from another controller.
    pub wants_load_balancer: bool,
    /// The address of all servers together.
    pub virtual_address: Option<IpAddr>,
    pub trusted_proxies: TrustedProxies,
    /// Verifies the certificates of the nodes that forward connections here.
    pub nodes: Option<pki::ClientVerifier>,
    /// Whether agents forward their ports here. Servers do while they restart.
    pub is_on_agents: bool,
    /// Whether the port for HTTP sends all clients to HTTPS.
    pub redirects_to_https: bool,
    /// The file that keeps the certificate for hosts without one across restarts.
    pub default_certificate: Option<PathBuf>,
    /// Tells which nodes cannot be reached.
    pub peers: Peers,
    /// With these, new connections go to another server between a shutdown and the next start.
    pub detour: Option<NodeCertificateFiles>,
    /// Is told whether the gateway has its routes.
    pub has_routes: watch::Sender<bool>,
    /// Is told the ports that the routes need.
    pub ports: watch::Sender<Vec<PortState>>,
    /// `None` if the cluster fetches no certificates.
    pub acme: Option<AcmeLink>,
    /// Whether `acme` is missing because the cluster is a rehearsal.
    pub is_rehearsal: bool,
    /// Is told what is wrong with the certificates that clients get.
    pub certificate_faults: watch::Sender<Vec<CertificateFault>>,
    /// Is told the routes that are closed so that a protection holds.
    pub closed_routes: watch::Sender<Vec<ClosedRoute>>,
}

/// The gateway's side of fetching certificates.
#[derive(Clone)]
pub struct AcmeLink {
    /// The URL of the CA's directory.
    pub directory: String,
    /// Is told the certificates that Ingresses and Gateways want.
    pub requests: watch::Sender<Arc<CertificateRequests>>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the certificate for hosts without one: {0}")]
    Certificate(#[from] pki::Error),
}

/// Serves the cluster's Ingresses and Gateways until `shutdown`.
pub fn run(config: Config, shutdown: Shutdown) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(serve(config, IngressPorts { http: HTTP_PORT, https: HTTPS_PORT }, shutdown))
}

/// Removes the Service and the classes of an earlier start, so that new Ingresses get no class. For `--disable ingress`.
pub fn remove_classes(client: &Client) -> BoxFuture<'_, Result<(), kube::Error>> {
    Box::pin(async move {
        class::remove_class(client).await?;
        gateway_api::remove_class(client).await?;
        own_service::remove(client).await
    })
}

async fn serve(config: Config, ingress_ports: IngressPorts, shutdown: Shutdown) -> Result<(), Error> {
    let tasks = BackgroundTasks { own: Shutdown::new(), parent: shutdown.clone() };
    let patches = start_writers(&config, &tasks.own);
    let proxy = Arc::new(new_proxy(&config, &tasks.own));
    let recorder =
        client::Recorder::new(config.informers.client().clone(), "coracle-ingress", &config.node, &tasks.own);
    let ports = ListeningPorts::new(config.address, proxy.clone(), tasks.own.clone());
    let mut sync = RouteController::new(config.clone(), ingress_ports, proxy.clone(), ports, patches, recorder)?;
    let informers = config.informers.clone();
    let shared_ports = sync.shared_ports.subscribe();
    let reach = ServiceReach { is_balanced: config.wants_load_balancer, is_on_agents: config.is_on_agents };
    supervise("gateway Service", &tasks.own, move || own_service::run(informers.clone(), reach, shared_ports.clone()));
    if config.acme.is_some() {
        // A saved copy would only have old answers.
        let informers = Informers::new(config.informers.client().clone(), tasks.own.clone());
        let (proxy, node, ports) = (proxy.clone(), config.node.clone(), config.ports.subscribe());
        supervise("ACME challenges", &tasks.own, move || {
            challenge_answers::run(informers.clone(), proxy.clone(), node.clone(), ports.clone(), ingress_ports.http)
        });
    }
    let serving = async {
        if let Some(pod) = &config.pod {
            built_in_pods::first_lookup(pod).await;
        }
        sync.load().await?;
        if config.detour.is_some() {
            detour::end().await;
        }
        config.has_routes.send_replace(true);
        sync.follow().await
    };
    let outcome = shutdown.race(serving).await;
    config.has_routes.send_replace(false);
    config.ports.send_replace(Vec::new());
    config.closed_routes.send_replace(Vec::new());
    sync.publish_certificates(CertificateRequests::default(), Vec::new());
    let sites = sync.open_sites();
    if let Some(files) = config.detour.as_ref().filter(|_| !sites.is_empty()) {
        let detour = Detour { bound: config.address, sites: &sites, chosen: &sync.chosen_addresses };
        detour.begin(files, detour::other_servers(&config)).await;
        proxy.send_clients_away();
        tokio::time::sleep(listener::LAST_REQUESTS).await;
    }
    Ok(outcome.unwrap_or(Ok(()))?)
}

fn new_proxy(config: &Config, shutdown: &Shutdown) -> Proxy {
    let node = config.node.clone();
    let pod_ranges = config.pod_ranges.clone();
    let identity = dialer::SourceIdentity { node, pod_ranges, pod: config.pod.clone(), ..Default::default() };
    let mut proxy =
        Proxy::new(config.peers.clone(), Arc::new(identity), config.trusted_proxies.clone(), shutdown.clone());
    if let Some(verifier) = config.nodes.clone() {
        let scope = if config.is_on_agents { WatchScope::all() } else { WatchScope::all().labels(CONTROL_PLANE) };
        let nodes = config.informers.get::<Node>(scope).store();
        proxy.agents = Some(AgentGate::new(verifier, move |name| nodes.get("", name).is_some()));
    }
    proxy
}

/// Starts the tasks that write to the API. Returns where the statuses of the Gateway API go.
fn start_writers(config: &Config, shutdown: &Shutdown) -> watch::Sender<Patches> {
    let client = config.informers.client().clone();
    let stop = shutdown.clone();
    shutdown.spawn(async move { stop.race(writes::insist("the IngressClass", || class::create_class(&client))).await });
    let informers = config.informers.clone();
    let virtual_address = config.virtual_address;
    supervise("ingress status", shutdown, move || status::run(informers.clone(), virtual_address));
    let informers = config.informers.clone();
    supervise("removed ingress controllers", shutdown, move || removed_controllers::run(informers.clone()));
    let (patches, wanted) = watch::channel(Patches::default());
    let client = config.informers.client().clone();
    supervise("gateway status", shutdown, move || gateway_api::writer::run(client.clone(), wanted.clone()));
    patches
}

/// The tasks of one run. They end with it, which is later than the shutdown, or earlier if it fails.
struct BackgroundTasks {
    own: Shutdown,
    /// Waits for them.
    parent: Shutdown,
}

impl Drop for BackgroundTasks {
    fn drop(&mut self) {
        self.own.trigger();
        let own = self.own.clone();
        self.parent.spawn(async move { own.drained(listener::DRAIN_LIMIT).await });
    }
}
