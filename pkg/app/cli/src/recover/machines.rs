//! The other machines of a cluster whose store is restored: its servers before the restore, and its Nodes afterwards.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use admin_api::servers::ServerList;
use anyhow::{Context as _, ensure};
use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::json;
use backup::Archive;
use backup::restore::{self, PeerMember};
use client::{Api, Cached as _, Client, raw};
use failover::suspicion::{is_lost, is_server};
use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use offsite::lines::LineId;
use succession::{SECRET, SuccessorNotice};
use volume_api::inventory::{self, InventoryError, InventoryRequest};

use super::request::{RecoveryRequest, RunningCluster};
use crate::local_service::LocalService;
use crate::local_service::until;
use crate::machine::drain::is_ready;
use crate::volume::cluster::{explain, unless_gone};

const STOP_LIMIT: Duration = Duration::from_secs(60);
/// The time for this machine's node to start, and for other servers to join again.
const RETURN_LIMIT: Duration = Duration::from_secs(180);
/// The time for an agent that has survived to find the server.
const SURVIVOR_LIMIT: Duration = Duration::from_secs(45);
const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";

/// The servers that would go on as the old cluster.
pub struct OtherServers {
    pub members: Vec<PeerMember>,
    /// The answer of this machine's server, if it runs.
    listed: Option<ServerList>,
}

impl OtherServers {
    /// Asks this machine's server, or else its store, or else the `nodes` of the state to restore.
    pub async fn find(request: &RecoveryRequest, server: &LocalService, nodes: &[Node]) -> anyhow::Result<Self> {
        if let Ok(listed) = request.servers().await {
            let others = listed.members.iter().filter(|member| member.id != listed.answered_by);
            let members = others.map(|it| PeerMember { name: it.name.clone(), address: it.address.clone() }).collect();
            return Ok(Self { members, listed: Some(listed) });
        }
        if let Ok(Some(_)) = restore::cluster_in(request.data_dir())
            && let Ok(members) = restore::others_in(request.data_dir())
        {
            return Ok(Self { members, listed: None });
        }

        let port: u16 = server.setting("peer-port").parse().context("--peer-port")?;
        let member = |node: &Node| {
            Some(PeerMember {
                name: node.name().to_owned(),
                address: SocketAddr::new(address_of(node)?, port).to_string(),
            })
        };
        Ok(Self { members: nodes.iter().filter(|node| is_server(node)).filter_map(member).collect(), listed: None })
    }

    pub fn print_fate(&self, can_hand_over: bool) {
        let names = Vec::from_iter(self.members.iter().map(|member| member.name.as_str())).join(", ");
        match can_hand_over {
            _ if names.is_empty() => {}
            true => println!("These servers stop, set their stores aside and join again: {names}."),
            false => println!(
                "These servers can join again, with `coracle machine rejoin` if they still have their stores: {names}."
            ),
        }
    }

    /// Tells them through the old cluster to stop, and to join this machine once it has restored `archive`.
    pub async fn hand_over(
        &self,
        old: &RunningCluster,
        server: &LocalService,
        archive: &Archive,
    ) -> anyhow::Result<()> {
        let (Some(listed), false) = (&self.listed, self.members.is_empty()) else { return Ok(()) };
        let own = listed.members.iter().find(|member| member.id == listed.answered_by);
        let own = own.filter(|own| own.name == server.setting("node-name"));
        let (host, _) =
            own.and_then(|own| own.address.rsplit_once(':')).context("--kubeconfig names another server")?;
        let (_, token) =
            archive.files.iter().find(|(name, _)| name == restore::TOKEN).context("the state has no token")?;

        let list = raw::get(&old.client, "/api/v1/namespaces?limit=1").await.map_err(explain)?;
        let notice = SuccessorNotice {
            replaces: old.id,
            member: listed.answered_by,
            revision: apimachinery::tree::parse_text(&list)?.resource_version().parse()?,
            url: format!("https://{host}:{}", server.setting("https-listen-port")),
            token: token.trim().to_owned(),
        };

        println!("Stopping the other servers.");
        let sealed = notice.seal(server.setting("data-dir").as_ref())?;
        let secret = json!({"metadata": {"name": SECRET}, "stringData": {SECRET: sealed}});
        unless_gone(raw::send(&old.client, "DELETE", &format!("{SECRETS}/{SECRET}"), &json!({})).await.map(drop))?;
        // The leader may stop before it answers, so only the effect counts.
        let sent = raw::send(&old.client, "POST", SECRETS, &secret).await;
        let stopped = until(STOP_LIMIT, async || Ok(restore::refuse_others(&self.members)?)).await;
        stopped.map_err(|error| sent.err().map_or(error, explain))
    }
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
        Ok(report) => report.cluster == Some(LineId(running.id).to_string()),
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
    let mut rest = Vec::new();
    let all_returned = until(limit, async || {
        rest = join_all(names.iter().map(async |name| (*name, presence(running, name).await))).await;
        rest.retain(|(_, presence)| *presence != NodePresence::Returned);
        ensure!(rest.is_empty());
        Ok(())
    });
    if all_returned.await.is_ok() { Vec::new() } else { rest }
}

/// Waits for the Nodes of the restored state. After the loss of the cluster, it deletes those that stay silent.
pub async fn gather(
    request: &RecoveryRequest,
    running: &RunningCluster,
    server: &LocalService,
    old_nodes: &[String],
    was_blank: bool,
) -> anyhow::Result<()> {
    let own = server.setting("node-name");
    if server.setting("disable-agent") != "true" {
        ensure!(absent(running, &[&own], RETURN_LIMIT).await.is_empty(), "node {own} does not become ready");
    }

    // This machine would answer for a lost one whose address it has.
    let nodes = Api::<Node>::all(running.client.clone()).list(&ListParams::default()).await.map_err(explain)?;
    let address = |name: &str| nodes.iter().find(|node| node.name() == name).and_then(address_of);
    let others = old_nodes.iter().map(String::as_str).filter(|name| *name != own);
    let (displaced, others): (Vec<_>, Vec<_>) =
        others.partition(|name| was_blank && address(name).is_some() && address(name) == address(&own));
    for name in displaced {
        retire(&running.client, name).await?;
    }

    let limit = match was_blank {
        _ if running.is_rehearsal || others.is_empty() => Duration::ZERO,
        true if request.options.machine_is_off => Duration::ZERO,
        true => SURVIVOR_LIMIT,
        false => RETURN_LIMIT,
    };
    if !limit.is_zero() {
        println!("Waiting up to {} s for {}.", limit.as_secs(), others.join(", "));
    }

    for (name, presence) in absent(running, &others, limit).await {
        ensure!(
            presence == NodePresence::Silent,
            "node {name} runs and may have newer data, but has not joined the restored cluster; give it this machine as --server, or switch it off"
        );
        if was_blank || running.is_rehearsal {
            retire(&running.client, name).await?;
        } else {
            eprintln!("warning: node {name} has not returned");
        }
    }
    Ok(())
}

async fn retire(client: &Client, node: &str) -> anyhow::Result<()> {
    succession::takeover::retire(client, node).await.map_err(explain)?;
    println!("Deleted the Node {node} and its pods.");
    Ok(())
}
