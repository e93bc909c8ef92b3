//! Removes a machine from the cluster, after a look at the data that only it holds. A removal deletes no data.

use std::time::Duration;

use admin_api::paths::{SERVERS_PATH, server_path};
use admin_api::servers::{ServerList, ServerMember};
use anyhow::{Context as _, bail, ensure};
use apimachinery::validation::is_dns1123_subdomain;
use client::{Api, Client, raw};
use config::machine::RemovalAnswers;
use k8s_openapi::api::core::v1::Node;
use kube::api::DeleteParams;
use serde_json::Value;

use super::drain;
use super::sole_data::SoleData;
use crate::question::{ask, choose};
use crate::volume::cluster::{VolumeCluster, explain, unless_gone};
use crate::volume::requests;

const DRAIN_PATIENCE: Duration = Duration::from_secs(300);
/// `coracle server remove` also repairs clusters that answer no list.
const LOOK_LIMIT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, PartialEq, Eq)]
enum VolumeFate {
    Move,
    Stay,
}

pub struct MachineRemoval<'a> {
    pub client: Client,
    pub name: &'a str,
    /// The machine that takes its place.
    pub successor: Option<&'a str>,
    pub answers: RemovalAnswers,
    pub drain_patience: Duration,
}

impl<'a> MachineRemoval<'a> {
    pub fn new(client: Client, name: &'a str, answers: RemovalAnswers) -> Self {
        Self { client, name, successor: None, answers, drain_patience: DRAIN_PATIENCE }
    }

    pub async fn print_data(&self) -> anyhow::Result<()> {
        print!("{}", self.look().await?);
        Ok(())
    }

    /// Returns false, and changes nothing, if the user does not agree. A second run continues an interrupted one.
    pub async fn run(&self) -> anyhow::Result<bool> {
        let name = self.name;
        let servers = raw::get(&self.client, SERVERS_PATH).await.map_err(explain)?;
        let servers: ServerList = apimachinery::json::from_str(&servers)?;
        let member = member_named(&servers, name);
        let node = self.node(name).await?;
        ensure!(member.is_some() || node.is_some(), "there is no node or server {name:?}");
        self.check_successor(&servers, node.is_some()).await?;

        let data = self.look().await?;
        print!("{data}");
        if member.is_some() {
            println!("The snapshots that {name} has saved stay on its disk.");
        }
        let Some(fate) = self.decide(&data, &format!("Evict the pods of {name} and remove it from the cluster?"))
        else {
            return Ok(false);
        };
        check_quorum_without(&servers, name)?;

        if let Some(node) = &node {
            self.empty(node, fate).await.with_context(|| format!("{name} stays in the cluster"))?;
        }
        let left = self.look().await?;
        ensure!(fate == VolumeFate::Stay || left.volumes.is_empty(), "{name} has got a new volume; repeat the command");

        if member.is_some_and(|member| member.id == servers.answered_by) && node.is_some() {
            // This server would not answer a second request.
            self.delete_node().await?;
            println!(
                "The Node {name} is deleted, and its server now leaves. Check `coracle status` on another server."
            );
        } else {
            if member.is_some() {
                unless_gone(self.delete_member().await)?;
            }
            if node.is_some() {
                self.delete_node().await?;
            }
            println!("{name} is removed from the cluster.");
        }
        self.print_rest(&left);
        Ok(true)
    }

    /// The server stops, and its node with it. It may join again, so its volumes move only if a person says so.
    pub async fn remove_only_server(&self) -> anyhow::Result<()> {
        let data = tokio::time::timeout(LOOK_LIMIT, self.look()).await.context("the server does not list the volumes");
        match data.flatten() {
            Err(error) => eprintln!("warning: {error:#}"),
            Ok(data) if data.is_empty() => {}
            Ok(data) if self.answers.yes => eprint!("{data}"),
            Ok(data) => {
                eprint!("{data}");
                let fate = self.decide(&data, &format!("Remove the server {}?", self.name));
                if fate.context("nothing was changed")? == VolumeFate::Move {
                    self.move_volumes().await?;
                }
            }
        }
        self.delete_member().await.map_err(explain)
    }

    async fn look(&self) -> anyhow::Result<SoleData> {
        let data = SoleData::read(&self.client, self.name).await.map_err(explain);
        data.with_context(|| format!("cannot tell which data only {} holds", self.name))
    }

    async fn node(&self, name: &str) -> anyhow::Result<Option<Node>> {
        ensure!(is_dns1123_subdomain(name).is_empty(), "{name:?} is no name of a node");
        Api::<Node>::all(self.client.clone()).get_opt(name).await.map_err(explain)
    }

    async fn check_successor(&self, servers: &ServerList, needs_node: bool) -> anyhow::Result<()> {
        let Some(new) = self.successor else { return Ok(()) };
        ensure!(new != self.name, "a machine with the same name can join only after `coracle machine remove {new}`");

        let has_node = self.node(new).await?.is_some_and(|node| recovery::effects::machines::is_ready(&node));
        ensure!(has_node || !needs_node, "there is no Ready node {new:?}; let the new machine join first");
        if let Some(old) = member_named(servers, self.name) {
            let is_equal = member_named(servers, new).is_some_and(|new| new.reachable && (new.voter || !old.voter));
            ensure!(is_equal, "{} is a server, but {new} is no working server with the same vote", self.name);
        }
        Ok(())
    }

    /// `None` if the user does not agree.
    fn decide(&self, data: &SoleData, question: &str) -> Option<VolumeFate> {
        let usual = if self.answers.keep_data || data.is_lost { VolumeFate::Stay } else { VolumeFate::Move };
        if self.answers.yes || usual == VolumeFate::Stay || data.volumes.is_empty() {
            return (self.answers.yes || ask(question)).then_some(usual);
        }

        let to = self.successor.unwrap_or("other nodes");
        let question = format!("{question} You can move its volumes to {to} first, or keep them on its disk.");
        choose(&question, &["move", "keep"])
            .map(|word| if word == "move" { VolumeFate::Move } else { VolumeFate::Stay })
    }

    /// Volumes move before the drain, because their pods keep running during most of the copy.
    async fn empty(&self, node: &Node, fate: VolumeFate) -> anyhow::Result<()> {
        // Under `coracle cluster apply`, the lock may have been lost while the question was open.
        tokio::task::yield_now().await;
        if let Some(new) = self.successor {
            succession::inheritance::hand_over(&self.client, node, new).await.map_err(explain)?;
        }

        drain::set_cordoned(&self.client, self.name, true).await?;
        if fate == VolumeFate::Move
            && let Err(error) = self.move_volumes().await
        {
            let was_cordoned = node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true));
            drain::set_cordoned(&self.client, self.name, was_cordoned).await?;
            bail!("{error:#}; repair the cause, or leave the volumes on its disk with --keep-data");
        }
        drain::evict_all(&self.client, self.name, self.drain_patience).await
    }

    async fn move_volumes(&self) -> anyhow::Result<()> {
        let cluster = VolumeCluster::read(self.client.clone(), None).await?;
        requests::move_all(&cluster, self.name, self.successor).await
    }

    async fn delete_member(&self) -> kube::Result<()> {
        raw::send(&self.client, "DELETE", &server_path(self.name), &Value::Null).await.map(drop)
    }

    async fn delete_node(&self) -> anyhow::Result<()> {
        unless_gone(Api::<Node>::all(self.client.clone()).delete(self.name, &DeleteParams::default()).await)
    }

    fn print_rest(&self, left: &SoleData) {
        if !left.is_empty() {
            print!("{left}");
        }
        if !left.volumes.is_empty() {
            println!(
                "Their pods wait until `coracle machine rejoin` brings it back, or `coracle recover` restores copies."
            );
        }
        println!("Switch {} off or disable its service, unless it shall join again.", self.name);
    }
}

fn member_named<'a>(servers: &'a ServerList, name: &str) -> Option<&'a ServerMember> {
    // A single server without a peer port has no name of its own.
    let is_answering = |member: &ServerMember| member.id == servers.answered_by && servers.node_name == name;
    servers.members.iter().find(|member| member.name == name || is_answering(member))
}

/// The store checks this too, but only after the drain.
fn check_quorum_without(servers: &ServerList, name: &str) -> anyhow::Result<()> {
    let Some(leaving) = member_named(servers, name).filter(|member| member.voter) else { return Ok(()) };
    let rest: Vec<_> = servers.members.iter().filter(|member| member.voter && member.id != leaving.id).collect();
    ensure!(!rest.is_empty(), "{name} is the only server with a vote; add another one first");

    let reachable = rest.iter().filter(|member| member.reachable).count();
    ensure!(2 * reachable > rest.len(), "the other servers would have no quorum without {name}; see `coracle status`");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_leaves_only_if_the_others_have_a_quorum() {
        let first_may_leave = |reachable: &[bool]| {
            let member = |(id, reachable): (u64, &bool)| ServerMember {
                id,
                name: id.to_string(),
                voter: true,
                reachable: *reachable,
                ..ServerMember::default()
            };
            let servers = ServerList { members: (1..).zip(reachable).map(member).collect(), ..ServerList::default() };
            check_quorum_without(&servers, "1").is_ok()
        };
        assert!(first_may_leave(&[true, true]) && first_may_leave(&[false, true, true]));
        assert!(!first_may_leave(&[true]) && !first_may_leave(&[true, false, true]));
    }
}
