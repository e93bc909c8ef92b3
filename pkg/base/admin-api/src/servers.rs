//! The messages of `/v1-coracle/servers`.

use serde::{Deserialize, Serialize};

use crate::service::ServiceManager;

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
    /// Its `availability::FailoverSettings`.
    pub failover: serde_json::Value,
    pub warnings: Vec<String>,
    /// The server runs on the data of a rehearsal.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rehearsal: bool,
    /// What starts the server that responds.
    pub service_manager: ServiceManager,
    /// The port of its API. Servers usually share it.
    pub api_port: u16,
    /// It looks for one only while it reaches no other server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link_fault: Option<LinkFault>,
}

impl ServerList {
    /// The number of voters that must work together.
    pub fn quorum(&self) -> usize {
        self.members.iter().filter(|member| member.voter).count() / 2 + 1
    }

    /// Whether the other servers have a quorum without the one that responds.
    pub fn works_without_own(&self) -> bool {
        let others = self.members.iter().filter(|member| member.id != self.answered_by);
        others.filter(|member| member.voter && member.reachable).count() >= self.quorum()
    }

    /// A leader without a quorum is none.
    pub fn has_leader(&self) -> bool {
        self.members.iter().any(|member| member.leader)
            && self.members.iter().filter(|member| member.voter && member.reachable).count() >= self.quorum()
    }
}

/// A fault of a machine's own network that keeps it from all others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkFault {
    pub cause: String,
    pub remedy: String,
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
    /// Its machine answers, but refuses connections to the store. This is tried only without a leader.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub refuses: bool,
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
