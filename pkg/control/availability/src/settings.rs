//! What a prediction needs to know about the servers, beside the objects of the API.

use serde::{Deserialize, Serialize};

/// The flags of a server that decide when and where pods move. Servers send them to the command as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FailoverSettings {
    pub node_grace_seconds: u64,
    pub default_toleration_seconds: u32,
    pub makes_spares: bool,
    pub checks_peers: bool,
    /// Whether nodes fetch images from each other.
    pub shares_images: bool,
    pub has_scheduler_config: bool,
}

/// A member of the store.
#[derive(Clone, Debug, Deserialize)]
pub struct StoreMember {
    /// Also the name of its node, if it has one.
    pub name: String,
    pub voter: bool,
    pub reachable: bool,
}

/// Whether the loss of this machine leaves the servers without a quorum.
pub fn ends_majority(servers: &[StoreMember], lost: &str) -> bool {
    let voters = || servers.iter().filter(|server| server.voter);
    let left = voters().filter(|server| server.reachable && server.name != lost).count();
    voters().any(|server| server.name == lost) && left <= voters().count() / 2
}
