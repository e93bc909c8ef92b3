//! Follows the machine's firewalls. It opens them for what pods need, applies their rules to the ports that pods publish,
//! and tells the status which of those ports they close.
//!
//! It must not know the syntax of any firewall, which is in `cni::firewall`. Start reading at [`keeper`], then [`ports`]
//! (pure: objects → ports). On a machine whose firewalls close nothing, it watches no objects.

mod keeper;
pub mod ports;
pub mod report;
mod watches;

use std::collections::BTreeSet;
use std::path::PathBuf;

use client::Informers;
use cni::firewall::Port;
use failover::node_faults::FaultCause;
use families::PerFamily;
use futures::future::BoxFuture;
use ipnet::IpNet;
use tokio::sync::watch;

#[derive(Clone)]
pub struct Config {
    /// Reads all Services and EndpointSlices.
    pub services: Informers,
    /// Reads the pods of this node.
    pub pods: Informers,
    pub node: ports::ThisNode,
    pub service_cidr: PerFamily<IpNet>,
    /// The ports of Coracle that pods may use, except those of Ingresses and Gateways.
    pub own_ports: BTreeSet<Port>,
    /// The data directory of the CNI plugin.
    pub data_dir: PathBuf,
    /// Becomes true after the first attempt to write the table. Until then, no outside client reaches a pod.
    pub has_begun: watch::Sender<bool>,
    /// Receives the cause while published ports are closed.
    pub fault: watch::Sender<FaultCause>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Watch(#[from] nft::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// Runs until it is dropped, and leaves its rules in place.
pub fn run(config: Config) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(keeper::run(config))
}
