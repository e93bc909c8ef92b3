//! The other machines of a cluster whose store is restored: its servers before the restore, and its Nodes afterwards.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use admin_api::servers::ServerList;
use backup::Archive;
use backup::restore::{self, PeerMember};
use client::{Api, Cached as _, raw};
use failover::suspicion::{is_lost, is_server};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::ListParams;
use offsite::timelines::TimelineId;
use serde_json::json;
use succession::{SECRET, SuccessorNotice};
use volume_api::inventory::{self, InventoryError, InventoryRequest};
use volume_plan::observe;

use crate::context::{Patience, RecoveryContext, RunningCluster};
use crate::error::RecoveryError;
use crate::facts::objects::live_revision;

const STOP_LIMIT: Duration = Duration::from_secs(60);
/// The time for this machine's node to start, and for other servers to join again.
const RETURN_LIMIT: Duration = Duration::from_secs(180);
/// The time for an agent that has survived to find the server.
const SURVIVOR_LIMIT: Duration = Duration::from_secs(45);
const KUBELET_PORT: u16 = 10250;
const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";

/// The server whose store is restored.
pub struct OwnServer {
    pub name: String,
    pub data_dir: PathBuf,
    pub api_port: u16,
    pub peer_port: u16,
    pub has_node: bool,
}

/// The servers that would go on as the old cluster.
pub struct OtherServers {
    pub members: Vec<PeerMember>,
    /// The answer of this machine's server, if it runs.
    listed: Option<ServerList>,
}

impl OtherServers {
    /// Takes the answer of this machine's server, or else its store, or else the `nodes` of the state to restore.
    pub fn find(listed: Option<ServerList>, server: &OwnServer, nodes: &[Node]) -> Self {
        if let Some(listed) = listed {
            let others = listed.members.iter().filter(|member| member.id != listed.answered_by);
            let members = others.map(|it| PeerMember { name: it.name.clone(), address: it.address.clone() }).collect();
            return Self { members, listed: Some(listed) };
        }
        if let Ok(Some(_)) = restore::cluster_in(&server.data_dir)
            && let Ok(members) = restore::others_in(&server.data_dir)
        {
            return Self { members, listed: None };
        }

        let member = |node: &Node| {
            Some(PeerMember {
                name: node.name().to_owned(),
                address: SocketAddr::new(address_of(node)?, server.peer_port).to_string(),
            })
        };
        Self { members: nodes.iter().filter(|node| is_server(node)).filter_map(member).collect(), listed: None }
    }

    /// Tells them through the old cluster to stop, and to join this machine once it has restored `archive`.
    pub async fn hand_over(
        &self,
        context: &RecoveryContext,
        old: &RunningCluster,
        server: &OwnServer,
        archive: &Archive,
    ) -> Result<(), RecoveryError> {
        let (Some(listed), false) = (&self.listed, self.members.is_empty()) else { return Ok(()) };
        let own = listed.members.iter().find(|member| member.id == listed.answered_by);
        let own = own.filter(|own| own.name == server.name);
        let (host, _) = own.and_then(|own| own.address.rsplit_once(':')).ok_or(RecoveryError::OtherServer)?;
        let (_, token) = archive.files.iter().find(|(name, _)| name == restore::TOKEN).ok_or(RecoveryError::NoToken)?;

        let notice = SuccessorNotice {
            replaces: old.id,
            member: listed.answered_by,
            revision: live_revision(&old.api).await?,
            url: format!("https://{host}:{}", server.api_port),
            token: token.trim().to_owned(),
        };

        context.observer.report("Stopping the other servers.");
        let sealed = notice.seal(&server.data_dir)?;
        let secret = json!({"metadata": {"name": SECRET}, "stringData": {SECRET: sealed}});
        match raw::send(&old.client, "DELETE", &format!("{SECRETS}/{SECRET}"), &json!({})).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            outcome => drop(outcome?),
        }

        // The leader may stop before it answers, so only the effect counts.
        let sent = raw::send(&old.client, "POST", SECRETS, &secret).await;
        let patience = Patience::of(STOP_LIMIT);
        while let Err(error) = restore::refuse_others(&self.members) {
            if !patience.lasts().await {
                return Err(sent.err().map_or(error.into(), Into::into));
            }
        }
        Ok(())
    }
}

pub fn is_ready(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|one| one.type_ == "Ready" && one.status == "True")
}

fn address_of(node: &Node) -> Option<IpAddr> {
    node.status.as_ref()?.addresses.iter().flatten().find(|one| one.type_ == "InternalIP")?.address.parse().ok()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum NodePresence {
    Returned,
    /// Its kubelet answers, but has not found the restored cluster.
    Astray,
    Silent,
}

async fn presence(running: &RunningCluster, name: &str) -> NodePresence {
    let follows = match inventory::read(&running.client, name, &InventoryRequest::default()).await {
        Ok(report) => report.cluster == Some(TimelineId(running.id).to_string()),
        Err(InventoryError::Unsupported) => true,
        Err(_) => return NodePresence::Silent,
    };

    match Api::<Node>::all(running.client.clone()).get_opt(name).await {
        Ok(None) => NodePresence::Silent,
        Ok(Some(node)) if follows && !is_lost(&node) && is_ready(&node) => NodePresence::Returned,
        _ => NodePresence::Astray,
    }
}

/// Waits for these nodes, and returns those that have not returned.
async fn absent<'a>(running: &RunningCluster, names: &[&'a str], limit: Duration) -> Vec<(&'a str, NodePresence)> {
    let patience = Patience::of(limit);
    loop {
        let mut rest = join_all(names.iter().map(async |name| (*name, presence(running, name).await))).await;
        rest.retain(|(_, presence)| *presence != NodePresence::Returned);
        if rest.is_empty() || !patience.lasts().await {
            return rest;
        }
    }
}

/// Waits for the Nodes of the restored state. After the loss of the cluster, it deletes those that stay silent.
pub async fn gather(
    context: &RecoveryContext,
    running: &RunningCluster,
    server: &OwnServer,
    old_nodes: &[String],
    was_blank: bool,
) -> Result<(), RecoveryError> {
    let own = server.name.clone();
    if server.has_node && !absent(running, &[&own], RETURN_LIMIT).await.is_empty() {
        return Err(RecoveryError::NodeNotReady(own));
    }

    // This machine would answer for a lost one whose address it has. If it has also taken an old name, its own Node may
    // still show the old address.
    let nodes = Api::<Node>::all(running.client.clone()).list(&ListParams::default()).await?;
    let address = |name: &str| nodes.iter().find(|node| node.name() == name).and_then(address_of);
    let others = old_nodes.iter().map(String::as_str).filter(|name| *name != own);
    let is_own = |other: IpAddr| Some(other) == address(&own) || families::is_own_address(other);
    let (displaced, others): (Vec<_>, Vec<_>) = others.partition(|name| was_blank && address(name).is_some_and(is_own));
    for name in displaced {
        retire(context, running, name).await?;
    }

    let limit = match was_blank {
        _ if running.servers.rehearsal || others.is_empty() => Duration::ZERO,
        true if context.machine_is_off => Duration::ZERO,
        true => SURVIVOR_LIMIT,
        false => RETURN_LIMIT,
    };
    if !limit.is_zero() {
        context.observer.report(&format!("Waiting up to {} s for {}.", limit.as_secs(), others.join(", ")));
    }

    let absent = absent(running, &others, limit).await;
    if was_blank && !running.servers.rehearsal && !context.machine_is_off {
        for node in nodes.iter().filter(|node| absent.contains(&(node.name(), NodePresence::Silent))) {
            refuse_writer(running, node, server).await?;
        }
    }

    for (name, presence) in absent {
        if presence == NodePresence::Astray {
            return Err(RecoveryError::NodeAstray(name.to_owned()));
        }
        if was_blank || running.servers.rehearsal {
            retire(context, running, name).await?;
        } else {
            context.observer.warn(&format!("node {name} has not returned"));
        }
    }
    Ok(())
}

/// Fails if pods may still write to their claims on the machine of a silent node. Their replacements would be second writers.
async fn refuse_writer(running: &RunningCluster, node: &Node, server: &OwnServer) -> Result<(), RecoveryError> {
    let on_node = ListParams::default().fields(&format!("spec.nodeName={}", node.name()));
    let pods = Api::<Pod>::all(running.client.clone()).list(&on_node).await?.items;
    let (Some(address), false) = (address_of(node), observe::users(&[], &pods, &[], &[]).is_empty()) else {
        return Ok(());
    };

    // A firewall must let these ports through.
    let port = if is_server(node) { server.peer_port } else { KUBELET_PORT };
    match succession::takeover::is_machine_on(SocketAddr::new(address, port).to_string()).await {
        true => Err(RecoveryError::MachineIsOn(node.name().to_owned())),
        false => Ok(()),
    }
}

async fn retire(context: &RecoveryContext, running: &RunningCluster, node: &str) -> Result<(), RecoveryError> {
    succession::takeover::retire(&running.client, node).await?;
    context.observer.report(&format!("Deleted the Node {node} and its pods."));
    Ok(())
}
