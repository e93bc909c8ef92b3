//! The messages of `/v1-coracle/servers`.

use serde::{Deserialize, Serialize};

/// The servers of the cluster, as the leader sees them.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServerList {
    pub members: Vec<ServerMember>,
    pub leader: Option<u64>,
    /// The ID of the server that responds.
    pub answered_by: u64,
    /// The name of its node.
    pub node_name: String,
    /// Its `availability::Settings`. Earlier versions send neither this nor the name.
    pub failover: Option<serde_json::Value>,
    pub warnings: Vec<String>,
    /// The server runs on the data of a rehearsal.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rehearsal: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServerMember {
    pub id: u64,
    /// Empty for a single server without a peer port, like the address.
    pub name: String,
    pub address: String,
    pub voter: bool,
    /// It wants no vote, unlike a learner.
    pub non_voting: bool,
    pub leader: bool,
    pub reachable: bool,
    /// The time since its last response to the leader.
    pub silent_millis: Option<u64>,
    /// The index of its newest log entry.
    pub matched: Option<u64>,
}

/// The server that a request has added or removed.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ChangedServer {
    pub name: String,
}
