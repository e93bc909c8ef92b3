//! The cluster's side: it admits servers, adds them to the members, and removes them.

use std::time::Duration;

use component_base::clock::{Clock as _, SystemClock};
use component_base::release::Release;
use join::protocol::{
    CLOCK_SKEW_MAX, ClusterTimeline, KeysRequest, MemberRequest, SharedKeys, SharedSettings, settings, version_skew,
};
use pki::Pki;
use storage::{Member, Storage, StorageError};
use tokio::time::Instant;

use crate::quorum::warn_if_even;

/// How long a member may take to accept a connection if there is no leader to ask about it.
const MEMBER_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a joining server may take to accept a connection.
const JOINING_SERVER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a joining server waits for the store to give up a silent member of its name, and the pause between attempts.
const NAMESAKE_LIMIT: Duration = Duration::from_secs(12);
const NAMESAKE_PAUSE: Duration = Duration::from_millis(500);

/// Why a change of members was refused.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Refused(String),
    #[error("there is no server {0:?}")]
    NotFound(String),
    #[error("{0}")]
    Unavailable(#[from] StorageError),
    #[error("{0}")]
    Keys(#[from] pki::Error),
}

/// The servers of the cluster, as this one sees them.
pub struct Members {
    pub storage: Storage,
    pub pki: Pki,
    /// This server's settings.
    pub settings: SharedSettings,
    pub peer_port: u16,
    /// Whether this server listens on its peer port.
    pub listens: bool,
}

/// What the cluster's objects say about a server that wants to join.
pub struct JoiningServerInfo {
    /// The hash of the agents' token, if they have one of their own.
    pub agent_token: Option<String>,
    /// Whether an agent has the server's name.
    pub is_agent: bool,
}

impl Members {
    /// Returns the keys that all servers share, if the joining server fits the cluster.
    pub fn admit(&self, request: &KeysRequest, known: &JoiningServerInfo) -> Result<SharedKeys, Error> {
        if !self.listens {
            return Err(Error::Refused(format!(
                "this server does not accept others: it is a rehearsal, or its --peer-port {} was in use when it started",
                self.peer_port
            )));
        }
        check(request, &self.settings, known, SystemClock.wall().as_secs()).map_err(Error::Refused)?;
        Ok(SharedKeys { files: self.pki.shared_files() })
    }

    /// Makes the server `name` a member, if it can be reached. A reinstalled one takes the place of its earlier self.
    pub async fn add(&self, name: &str, request: &MemberRequest) -> Result<(), Error> {
        let deadline = Instant::now() + NAMESAKE_LIMIT;
        let is_lost_namesake = |member: &Member| {
            member.name == name && member.id != request.id && (member.address == request.address || !member.reachable())
        };
        loop {
            let outcome = self.add_now(name, request).await;
            let may_pass = matches!(outcome, Err(Error::Unavailable(_))) && Instant::now() < deadline;
            if !may_pass || !self.storage.members().await.iter().any(is_lost_namesake) {
                return outcome;
            }
            tokio::time::sleep(NAMESAKE_PAUSE).await;
        }
    }

    async fn add_now(&self, name: &str, request: &MemberRequest) -> Result<(), Error> {
        let MemberRequest { id, address, non_voting } = request;
        if !accepts_connections(address, JOINING_SERVER_TIMEOUT).await {
            return Err(Error::Refused(format!(
                "the joining server cannot be reached at {address}: does a firewall block that port (--peer-port), or is \
                 the address wrong (--node-ip, --advertise-address)?"
            )));
        }
        self.storage.check_release_at(address).await.map_err(|error| Error::Refused(error.to_string()))?;
        if *non_voting {
            return Ok(self.storage.add_non_voting(*id, name, address).await?);
        }
        self.storage.add_member(*id, name, address).await?;
        warn_if_even(self.storage.members().await.iter().filter(|member| !member.non_voting).count());
        Ok(())
    }

    /// Removes the server `name` from the members.
    pub async fn remove(&self, name: &str) -> Result<(), Error> {
        let members = self.storage.members().await;
        let member = members.into_iter().find(|member| member.name == name);
        let member = member.ok_or_else(|| Error::NotFound(name.to_owned()))?;
        Ok(self.storage.remove_member(member.id).await?)
    }

    /// Lists the members by name and whether each can be reached: as the leader says or, without a leader, by connecting.
    pub async fn list(&self) -> Vec<(Member, bool)> {
        self.with_reachability(self.storage.members().await).await
    }

    /// Like [`Self::list`], with the view of the majority if this server is out of touch with it.
    pub async fn list_by_majority(&self) -> Vec<(Member, bool)> {
        self.with_reachability(self.storage.members_by_majority().await).await
    }

    async fn with_reachability(&self, mut members: Vec<Member>) -> Vec<(Member, bool)> {
        let own = self.storage.node_id();
        // The store orders them by their random ids.
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let has_leader = self.storage.leader().is_some();
        let checked = members.into_iter().map(|member| async move {
            let known = member.id == own || member.reachable();
            let reachable = known || (!has_leader && accepts_connections(&member.address, MEMBER_TIMEOUT).await);
            (member, reachable)
        });
        futures::future::join_all(checked).await
    }

    /// Identifies this cluster to servers that may belong to another one.
    pub fn timeline(&self) -> ClusterTimeline {
        ClusterTimeline {
            cluster: self.storage.cluster_id(),
            earlier: self.storage.earlier_clusters(),
            members: self.storage.leader().map(|_| self.storage.member_ids()).unwrap_or_default(),
        }
    }
}

/// Removes the server `name` because its Node was deleted. Only the leader does it, and never removes the last server.
pub async fn remove_with_node(storage: &Storage, name: &str) -> Result<(), StorageError> {
    if storage.leader() != Some(storage.node_id()) {
        return Ok(());
    }
    let members = storage.members().await;
    let Some(member) = members.iter().find(|member| member.name == name).filter(|_| members.len() > 1) else {
        return Ok(());
    };
    tracing::warn!(server = name, "removing the server from the cluster: its Node was deleted");
    storage.remove_member(member.id).await
}

/// Checks that a joining server fits a cluster with these settings.
fn check(request: &KeysRequest, own: &SharedSettings, known: &JoiningServerInfo, now: u64) -> Result<(), String> {
    Release::of_peer(&request.version).check("the joining server").map_err(|error| error.to_string())?;
    version_skew::check_server(&request.version, component_base::version::KUBERNETES)
        .map_err(|error| error.to_string())?;
    let skew = now.abs_diff(request.time);
    if skew > CLOCK_SKEW_MAX {
        return Err(format!(
            "the clocks of the two servers differ by {skew} s; set them (with systemd: timedatectl set-ntp true)"
        ));
    }
    let mut differing = settings::differences(own, &request.settings);
    differing.extend(settings::agent_token_difference(known.agent_token.as_deref(), request.agent_token.as_deref()));
    if !differing.is_empty() {
        return Err(format!("settings differ: {}", differing.join("; ")));
    }
    if known.is_agent {
        let name = &request.name;
        return Err(format!(
            "an agent has the name {name:?}: give another --node-name, or run `kubectl delete node {name}` first"
        ));
    }
    Ok(())
}

async fn accepts_connections(address: &str, limit: Duration) -> bool {
    let connecting = tokio::time::timeout(limit, tokio::net::TcpStream::connect(address));
    matches!(connecting.await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_does_not_fit_is_told_why() {
        let settings = SharedSettings::from([("--cluster-domain".to_owned(), "a.b".to_owned())]);
        let request = |time, version: &str, settings: &SharedSettings| KeysRequest {
            name: "s2".to_owned(),
            version: version.to_owned(),
            time,
            settings: settings.clone(),
            agent_token: None,
        };
        let own = component_base::version::KUBERNETES;
        let known = |is_agent| JoiningServerInfo { agent_token: None, is_agent };
        assert_eq!(check(&request(0, own, &settings), &settings, &known(false), CLOCK_SKEW_MAX), Ok(()));
        for (request, is_agent, expected) in [
            (request(0, "v1.2.0", &settings), false, "this server runs Kubernetes v1.2.0"),
            (request(0, &format!("{own}+coracle0.5.0"), &settings), false, "runs a release of Coracle before"),
            (request(301, own, &settings), false, "differ by 301 s"),
            (request(0, own, &SharedSettings::new()), false, "settings differ: "),
            (request(0, own, &settings), true, "an agent has the name \"s2\""),
        ] {
            let error = check(&request, &settings, &known(is_agent), 0).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }
}
