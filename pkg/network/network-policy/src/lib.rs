//! Enforces NetworkPolicies and ClusterNetworkPolicies on a node with nftables.
//!
//! It must not know how pods get their network, nor the kubelet: that tells it about its pods through [`LocalPodAddresses`] and waits
//! until their rules are in force. Start reading at [`sync`], then [`state`] (pure: objects → scripts) and [`table`].
//!
//! Sets hold the addresses of the pods that a policy names, so a new pod changes elements and no rules. Chains exist only
//! for this node's pods. The rules stay in the kernel when the process ends, and are replaced in one transaction
//! when [`takeover`] says so.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod broadcasts;
mod cluster_policy;
mod compile;
mod follow;
mod gate;
mod limits;
mod objects;
mod policy;
mod saved;
mod stand_ins;
mod state;
mod sync;
mod table;
mod takeover;
#[cfg(test)]
mod tests;
mod types;

use std::net::SocketAddr;
use std::path::PathBuf;

use client::Informers;
use component_base::Shutdown;
use families::Family;
use futures::future::BoxFuture;

pub use gate::LocalPodAddresses;
pub use limits::{PolicyTooLarge, check_size};
pub use nft::Error;
pub use table::trial_script;
pub use types::NetworkPolicy;

/// The name of the policy that `coracle recover --into` creates. Unlike others, it also keeps its pods from their own node,
/// where the gateway and the pods with `hostNetwork` would lead to the original.
pub const COPY_POLICY: &str = "coracle-copy";
/// A label of each Node that says whether this crate runs there: `true` or `false`.
pub const ENFORCED_LABEL: &str = "coracle.io/enforces-network-policies";

#[derive(Clone)]
pub struct Config {
    /// The address families of the pods.
    pub families: Vec<Family>,
    /// Reads policies, and pods and namespaces while there are policies.
    pub informers: Informers,
    pub node_name: String,
    /// The addresses of the cluster's DNS server with the port behind port 53, if this node runs it.
    pub dns: Vec<SocketAddr>,
    /// A file for the policies, so that they apply after a reboot without a server.
    pub file: PathBuf,
    pub gate: LocalPodAddresses,
    /// Receives the cause while the rules cannot be updated.
    pub fault: tokio::sync::watch::Sender<Option<String>>,
}

/// Keeps the node's rules equal to the cluster's policies until `shutdown`.
pub fn run(config: Config, shutdown: Shutdown) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(sync::run(config, shutdown))
}

/// Removes the rules of an earlier start from a node that no longer enforces policies.
pub async fn remove_rules() {
    for family in Family::BOTH {
        nft::remove(&table::name(family)).await;
    }
    nft::remove(broadcasts::TABLE).await;
}
