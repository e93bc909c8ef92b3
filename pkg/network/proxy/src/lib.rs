//! Services on a node with nftables: cluster IPs, node ports, external and load balancer IPs are translated to
//! endpoints by our tables, one for each address family. Follows `k8s.io/kubernetes/pkg/proxy/nftables`.
//!
//! Rules are values: the proxy computes the rules of each Service, compares them with those in the kernel, and applies
//! only the difference, in one atomic transaction. At its start, after a failure, or if somebody removes them, it recreates
//! the tables around the sets of session affinity.
//!
//! It must not know where endpoints come from, nor the container runtime. Start reading at [`sync`], then [`rules`]
//! (pure: Services and endpoints → rules) and [`ruleset`], the nftables tables.
//!
//! It polls only sysctls and listening sockets, for which the kernel has no events. Nothing is written while nothing changes,
//! and a shutdown leaves the rules in place.

mod api_service;
mod conntrack;
mod endpoints;
mod health;
pub mod limits;
pub mod listeners;
mod metrics;
pub mod model;
pub mod node;
pub mod rules;
pub mod ruleset;
mod strangers;
mod sync;
mod table;
pub mod types;

use std::collections::BTreeSet;
use std::net::IpAddr;

use client::{Informers, WatchScope};
use component_base::Shutdown;
use families::{Family, PerFamily};
use futures::future::BoxFuture;
use ipnet::IpNet;
use reachability::Peers;
use tokio::sync::watch;

pub use health::HEALTH_PORT;
pub use nft::Error;

/// The Node condition that is `True` while the proxy cannot apply its rules.
pub const CONDITION: &str = failover::node_faults::SERVICE_PROXY_UNAVAILABLE;

/// The settings of a node's proxy.
#[derive(Clone)]
pub struct Config {
    /// Reads as `system:kube-proxy`.
    pub informers: Informers,
    /// This node's name, for the traffic policy `Local`.
    pub node_name: String,
    /// The cluster's pod ranges (`10.42.0.0/16`): traffic from outside of them is masqueraded.
    pub cluster_cidr: PerFamily<IpNet>,
    /// Service addresses that a process on this node serves itself (those of the cluster DNS).
    pub own_addresses: BTreeSet<IpAddr>,
    /// Unless it is empty, this replaces the endpoints of the Service `kubernetes`.
    pub api_endpoints: watch::Receiver<Vec<std::net::SocketAddr>>,
    /// The interface of this node's pods. `None` under another network plugin, whose pods the proxy cannot tell from other
    /// machines.
    pub pod_bridge: Option<&'static str>,
    /// The further networks that may use cluster IPs.
    pub routed_networks: watch::Receiver<Vec<IpNet>>,
    /// Says which machines to avoid.
    pub peers: Peers,
    /// Receives whether the rules are in force, or why not.
    pub health: watch::Sender<Option<Result<(), String>>>,
}

/// Removes the rules of an earlier start, whose endpoints would go stale, from a node that has another proxy now.
pub async fn remove_rules() {
    for family in Family::BOTH {
        nft::remove(&ruleset::table(family)).await;
    }
}

/// Keeps the node's rules in sync with the cluster's Services until `shutdown`.
pub fn run(config: Config, shutdown: Shutdown) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let health = config.health.clone();
        // The ports are closed when this attempt ends, so that the next one can have them.
        let attempt = shutdown.child();
        let nodes = config.informers.get(WatchScope::object("", &config.node_name));
        let families = config.cluster_cidr.families().collect();
        health::serve_own(health.subscribe(), nodes.store(), config.node_name.clone(), families, &attempt);
        let outcome = sync::run(config, attempt.clone()).await;
        attempt.trigger();
        outcome.inspect_err(|error| drop(health.send_replace(Some(Err(error.to_string())))))
    })
}
