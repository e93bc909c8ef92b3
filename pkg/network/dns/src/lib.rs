//! The cluster's DNS, with a server in every agent: resolves the names of Services and pods (Kubernetes DNS
//! specification 1.1.0) from watched caches, and forwards all other queries to the host's own resolvers.
//!
//! It must not know where pods and endpoints come from. Start reading at [`zone`] (pure: a name → records), then
//! [`server`] (the protocol), [`forward`] (all other names) and [`custom`] (the user's additions).
//!
//! Each pod asks its own node: [`table`] leads the DNS address to the server's port or, while the server is away, to other
//! nodes, and [`sync`] keeps that up to date. [`endpoints`] tells when the user's own server takes over. [`service`] is the
//! servers' part. [`upstream`] and [`stand_in_checks`] notice resolvers and stand-ins that do not answer.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod address;
mod clients;
mod cluster;
mod corefile;
pub mod custom;
mod endpoints;
mod exchange;
pub mod forward;
pub mod last_good;
pub mod listener;
mod metrics;
mod nodes;
mod resolver;
pub mod server;
pub mod service;
mod stand_in_checks;
mod sync;
pub mod table;
mod types;
mod upstream;
pub mod zone;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use client::Informers;
use component_base::Shutdown;
use failover::node_faults::FaultCause;
use families::{Family, PerFamily};
use futures::future::BoxFuture;
use ipnet::IpNet;
use reachability::{NodeNetwork, Peers};
use tokio::sync::watch;

pub use nodes::{CONDITION, PORT};

/// The settings of the server.
#[derive(Clone)]
pub struct Config {
    /// Reads Services and EndpointSlices as `system:coredns`.
    pub informers: Informers,
    /// The cluster DNS addresses (`10.43.0.10`), which are added to the loopback interface.
    pub addresses: Vec<IpAddr>,
    /// The cluster's domain: `cluster.local`.
    pub domain: String,
    /// The file that names the host's resolvers: `/etc/resolv.conf`.
    pub resolv_conf: PathBuf,
    /// While it is true, no query leaves the node, and names outside the cluster do not exist.
    pub is_confined: watch::Receiver<bool>,
    /// Reads Nodes, which `system:coredns` may not list.
    pub node_informers: Informers,
    pub node_name: String,
    pub cluster_cidr: PerFamily<IpNet>,
    /// The network over which nodes answer for each other.
    pub network: NodeNetwork,
    pub peers: Peers,
    /// The pod in which the server listens too, if another CNI plugin enforces network policies.
    pub pod: Option<watch::Receiver<built_in_pods::LocalPod>>,
    /// Receives whether the server works, or why not.
    pub health: watch::Sender<Option<Result<(), String>>>,
    /// Receive the faults of the host's resolvers, and of the nodes that stand in for this one.
    pub upstream_fault: watch::Sender<FaultCause>,
    pub stand_in_fault: watch::Sender<FaultCause>,
    /// Receives whether the user's own server answers at the first address.
    pub is_replaced: watch::Sender<bool>,
}

impl Config {
    fn report(&self, outcome: Result<(), &Error>) {
        let health = Some(outcome.map_err(ToString::to_string));
        let is_new = self.health.send_replace(health.clone()) != health;
        if let (true, Err(error)) = (is_new, outcome) {
            tracing::error!(%error, "the DNS server of this node does not work; retrying");
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cluster domain {0:?} is not a DNS name")]
    Domain(String),
    #[error("putting {address} on the loopback interface failed: {source}")]
    Address { address: IpAddr, source: netlink::Error },
    #[error("listening on {address} failed: {source}")]
    Listen { address: SocketAddr, source: std::io::Error },
    #[error("this machine's firewall drops the queries of pods, or their answers: allow UDP and TCP for {0}")]
    Firewall(SocketAddr),
    #[error("watching the loopback interface failed: {0}")]
    Watch(netlink::Error),
    #[error(transparent)]
    Rules(#[from] nft::Error),
}

/// Serves until `shutdown`. The addresses and the rules stay, so that other nodes answer while this one restarts.
pub fn run(config: Config, shutdown: Shutdown) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move { sync::run(&config, &shutdown).await.inspect_err(|error| config.report(Err(error))) })
}

/// Removes the rules of an earlier start from a node that no longer serves DNS.
pub async fn remove_rules() {
    for family in Family::BOTH {
        nft::remove(&table::name(family)).await;
    }
}
