//! Membership of the group: readable on any member, changed by the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use component_base::task::spawn_returning;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, Instant as _, RaftState, ServerState};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::core::{Leader, MemberCore};
use crate::errors::{ProposeError, not_sent, refused_before, write_error};
use crate::peer::{Member, PeerLink, proto, wire};
use crate::types::{PeerNode, TypeConfig};

/// A member that has been silent this long may be replaced by another with the same name.
const GIVES_WAY_AFTER: Duration = Duration::from_secs(5);
/// How long the other members have to show that they would be a quorum.
const SHOW_TIMEOUT: Duration = Duration::from_secs(2);
/// Between two attempts while an earlier change is in progress.
const PAUSE: Duration = Duration::from_millis(50);
/// If a list of members takes longer than this, the member answers with what it knows itself.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);
const NAME_MAX: usize = 253;

/// A membership change.
#[derive(Clone, Debug)]
pub(crate) enum MembershipChange {
    /// Adds a member, or changes the name or address of an existing one.
    Add { id: u64, node: PeerNode },
    /// Removes a member.
    Remove { id: u64 },
}

impl MemberCore {
    /// The members as far as this one knows; complete on the leader.
    pub(crate) fn members_here(&self) -> Vec<Member> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let leads = metrics.state == ServerState::Leader;
        let describe = |(id, node): (&u64, &PeerNode)| {
            let own = *id == self.identity.id();
            let heard = metrics.heartbeat.as_ref().and_then(|heard| *heard.get(id)?);
            let matched = metrics.replication.as_ref().and_then(|all| *all.get(id)?).map(|log_id| log_id.index());
            Member {
                id: *id,
                name: node.name.clone(),
                address: node.address.clone(),
                voter: voters.contains(id),
                non_voting: node.non_voting,
                leader: metrics.current_leader == Some(*id),
                silent: if leads && !own {
                    heard.map(|at| at.into_inner().elapsed())
                } else {
                    own.then_some(Duration::ZERO)
                },
                silent_max: Member::SILENT_MAX.max(self.timeouts.election()),
                matched: if leads && own { metrics.last_log_index } else { matched.filter(|_| leads) },
            }
        };
        metrics.membership_config.nodes().map(describe).collect()
    }

    /// Whether this member is connected to other voters, but to too few for a quorum.
    pub(crate) fn hears_a_minority(&self) -> bool {
        let failing = self.links.as_ref().map(|links| links.failing()).unwrap_or_default();
        let voters: Vec<u64> = self.raft.server_metrics().borrow_watched().membership_config.voter_ids().collect();
        let connected = voters.iter().filter(|id| !failing.contains(id)).count();
        (2..=voters.len() / 2).contains(&connected)
    }

    /// The members as seen by the leader, or by this member if there is no leader.
    pub(crate) async fn members(self: &Arc<Self>) -> Vec<Member> {
        let deadline = Instant::now() + LIST_TIMEOUT.max(self.timeouts.election() / 2);
        let asked = self.ask_leader(deadline, |leader| {
            let core = self.clone();
            match leader {
                Leader::Here => Box::pin(async move { Ok(core.members_here()) }),
                Leader::There(link) => Box::pin(async move { ask_members(&link, deadline).await }),
            }
        });
        // This member knows of no leader, and its information about the others is outdated.
        let unknown = |member: Member| {
            let address = self.address_in_use(member.id).unwrap_or(member.address);
            Member { leader: false, matched: None, address, ..member }
        };
        asked.await.unwrap_or_else(|_| self.members_here().into_iter().map(unknown).collect())
    }

    /// Like [`Self::members`], but a member that is out of touch with the leader looks for one among all others. So its
    /// own fault, such as a disk that refuses writes, does not pass for that of the group.
    pub(crate) async fn members_by_majority(self: &Arc<Self>) -> Vec<Member> {
        let usual = self.members().await;
        let Some(links) = self.links.as_ref().filter(|_| !is_led(&usual)) else { return usual };

        let deadline = Instant::now() + LIST_TIMEOUT;
        let others = usual.iter().filter(|member| member.voter && member.id != self.identity.id());
        let asked = others.map(|member| async move {
            let link = links.find(member.id).unwrap_or_else(|| links.get(member.id, &member.address));
            timeout_at(deadline, ask_members(&link, deadline)).await.ok()?.ok()
        });
        let answers = futures::future::join_all(asked).await;
        answers.into_iter().flatten().find(|members| is_led(members)).unwrap_or(usual)
    }

    /// Changes the membership through the leader, whoever that is.
    pub(crate) async fn change(self: &Arc<Self>, change: MembershipChange) -> Result<(), ProposeError> {
        self.ask_leader(self.leader_deadline(), |leader| {
            let core = self.clone();
            let change = change.clone();
            match leader {
                Leader::Here => Box::pin(async move { core.change_here(change).await }),
                Leader::There(link) => Box::pin(async move { core.change_there(&link, change).await }),
            }
        })
        .await
    }

    /// Changes the membership through any other member that leads, even if this member knows of no leader.
    pub(crate) async fn change_anywhere(self: &Arc<Self>, change: MembershipChange) -> Result<(), ProposeError> {
        if self.leads() {
            return self.change(change).await;
        }
        let mut result = Err(ProposeError::NotLeader { leader: None });
        for (id, node) in self.nodes() {
            let Some(links) = self.links.as_ref().filter(|_| id != self.identity.id()) else { continue };
            result = self.change_there(&links.get(id, &node.address), change.clone()).await;
            if !matches!(result, Err(ProposeError::NotLeader { .. })) {
                return result;
            }
        }
        result
    }

    async fn change_there(&self, link: &Arc<PeerLink>, change: MembershipChange) -> Result<(), ProposeError> {
        use proto::change_request::Change as Sent;
        let change = match change {
            MembershipChange::Add { id, node: PeerNode { name, address, non_voting } } => {
                Sent::Add(proto::Addition { id, name, address, non_voting })
            }
            MembershipChange::Remove { id } => Sent::Remove(id),
        };
        let mut client = link.client().await.map_err(not_sent)?;
        let asking = client.change(link.request(proto::ChangeRequest { change: Some(change) }));
        match timeout(self.timeout, asking).await {
            Ok(Ok(reply)) => reply.into_inner().refusal.map_or(Ok(()), |refusal| Err(wire::read_refusal(refusal))),
            Ok(Err(status)) => {
                let error = link.failed(&status);
                Err(if refused_before(&status) { not_sent(error) } else { ProposeError::Timeout })
            }
            Err(_) => Err(ProposeError::Timeout),
        }
    }

    /// Changes the membership as the leader.
    pub(crate) async fn change_here(&self, change: MembershipChange) -> Result<(), ProposeError> {
        let _one_at_a_time = self.changing.lock().await;
        self.list_is_newest().await?;
        match change {
            MembershipChange::Add { id, node } => self.add(id, node).await,
            MembershipChange::Remove { id } => self.remove(id).await,
        }
    }

    async fn add(&self, id: u64, node: PeerNode) -> Result<(), ProposeError> {
        check_names(&node)?;
        let members = self.members_here();
        if let Some(there) = members.iter().find(|member| member.id == id) {
            let node = PeerNode { non_voting: node.non_voting && !there.voter, ..node };
            if (&there.name, &there.address, there.non_voting) == (&node.name, &node.address, node.non_voting) {
                return Ok(());
            }
            let other = members.iter().find(|member| member.id != id && member.name == node.name);
            if let Some(other) = other {
                return Err(refuse(format!("{} is the name of member {:016x}", node.name, other.id)));
            }
            self.refuse_copy(there, &node.address).await?;
            return self.commit(ChangeMembers::SetNodes(BTreeMap::from([(id, node)]))).await;
        }
        if self.machine.was_removed(id) {
            return Err(refuse(format!(
                "member {id:016x} was removed from the group; to join again it needs an empty data directory"
            )));
        }
        if let Some(there) = members.iter().find(|member| member.name == node.name) {
            self.give_way(there, &node.address).await?;
        }
        self.commit(ChangeMembers::AddNodes(BTreeMap::from([(id, node)]))).await
    }

    /// Refuses a new `address` for the member `there` while that still answers at its old one.
    async fn refuse_copy(&self, there: &Member, address: &str) -> Result<(), ProposeError> {
        let is_own = there.id == self.identity.id();
        // No other machine can mistake it for the original.
        let is_apart = is_own && address.parse::<SocketAddr>().is_ok_and(|new| new.ip().is_loopback());
        let Some(links) = self.links.as_ref().filter(|_| there.address != address && !is_apart) else { return Ok(()) };
        let own = self.address.borrow().clone();
        if !links.finds_at(there.id, &there.address, &own).await {
            return Ok(());
        }

        if is_own && own == address {
            self.give_way_to(&there.address);
        }
        Err(refuse(format!("{} still answers at {}, so the machine at {address} is a copy", there.name, there.address)))
    }

    /// Removes the member `there`, whose name a new member at `address` wants, if it is dead. A non-voter with the same
    /// address is an earlier attempt of the same server to join.
    async fn give_way(&self, there: &Member, address: &str) -> Result<(), ProposeError> {
        let earlier = !there.voter && !there.non_voting && there.address == address;
        let led_long = self.leads_since.lock().is_some_and(|since| since.elapsed() > GIVES_WAY_AFTER);
        let dead = there.silent.map_or(led_long, |silent| silent > GIVES_WAY_AFTER.max(there.silent_max));
        if !earlier && (!dead || there.leader) {
            return Err(refuse(format!(
                "there already is a member named {}, and it answers at {}; remove it first, or give this one another name",
                there.name, there.address
            )));
        }
        tracing::warn!(
            name = there.name,
            id = format!("{:016x}", there.id),
            "replacing a dead member of the same name"
        );
        self.remove(there.id).await
    }

    async fn remove(&self, id: u64) -> Result<(), ProposeError> {
        let members = self.members_here();
        let Some(member) = members.iter().find(|member| member.id == id) else {
            return Err(refuse(format!("there is no member {id:016x}")));
        };
        if !member.voter {
            return self.commit(ChangeMembers::RemoveNodes(BTreeSet::from([id]))).await;
        }
        self.rest_is_a_quorum(id).await?;
        self.commit(ChangeMembers::RemoveVoters(BTreeSet::from([id]))).await
    }

    /// Whether the other voters would be a quorum without this one. They have to answer now; having answered a moment
    /// ago is not enough.
    async fn rest_is_a_quorum(&self, without: u64) -> Result<(), ProposeError> {
        let begun = Instant::now();
        let deadline = begun + SHOW_TIMEOUT.max(self.timeouts.election());
        let mut metrics = self.raft.metrics();
        loop {
            // Measured before the members' silences, so that no earlier answer counts.
            let waited = begun.elapsed();
            let answers = |member: &Member| member.leader || member.silent.is_some_and(|silent| silent < waited);
            let rest: Vec<_> =
                self.members_here().into_iter().filter(|member| member.voter && member.id != without).collect();
            if rest.is_empty() {
                return Err(refuse("it is the only voter".to_owned()));
            }
            let reachable = rest.iter().filter(|member| answers(member)).count();
            if reachable > rest.len() / 2 {
                return Ok(());
            }
            if timeout_at(deadline, metrics.changed()).await.is_err() {
                let silent = rest.iter().filter(|member| !answers(member)).map(|member| member.name.as_str());
                let silent = silent.collect::<Vec<_>>().join(", ");
                let needed = rest.len() / 2 + 1;
                return Err(refuse(format!(
                    "without it the store could not write: {needed} of the other {} servers are needed, and {silent} cannot be reached",
                    rest.len()
                )));
            }
        }
    }

    /// Commits a change, after those in progress and after a new leader's first entry.
    pub(crate) async fn commit(&self, change: ChangeMembers<u64, PeerNode>) -> Result<(), ProposeError> {
        let deadline = Instant::now() + self.timeout;
        loop {
            self.is_one_of_them().await?;
            let raft = self.raft.clone();
            let change = change.clone();
            // A change can take two entries, and the second must follow even if the caller gives up.
            let changing = spawn_returning(async move { raft.change_membership(change, false).await });
            let changed = timeout_at(deadline, changing).await.map_err(|_| ProposeError::Timeout)?;
            match changed.map_err(|error| ProposeError::Stopped(error.to_string()))? {
                Ok(_) => return Ok(()),
                Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
                ))) if Instant::now() + PAUSE < deadline => sleep(PAUSE).await,
                Err(error) => return Err(write_error(error)),
            }
        }
    }

    /// Waits until [`members_here`](Self::members_here) includes the last change, which is acknowledged slightly
    /// earlier.
    async fn list_is_newest(&self) -> Result<(), ProposeError> {
        let newest = self.raft_state(|state| *state.membership_state.effective().log_id()).await?;
        let mut metrics = self.raft.metrics();
        let seen = metrics.wait_until(|metrics| *metrics.membership_config.log_id() >= newest);
        match timeout(self.timeout, seen).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(ProposeError::Stopped(error.to_string())),
            Err(_) => Err(ProposeError::Timeout),
        }
    }

    /// A removed leader stays in office until it has a successor, and openraft would still let it change the
    /// membership.
    async fn is_one_of_them(&self) -> Result<(), ProposeError> {
        let id = self.identity.id();
        match self.raft_state(move |state| state.membership_state.effective().get_node(&id).is_some()).await? {
            true => Ok(()),
            false => Err(ProposeError::NotLeader { leader: None }),
        }
    }

    async fn raft_state<T: Send + 'static>(
        &self,
        look: impl FnOnce(&RaftState<TypeConfig>) -> T + Send + 'static,
    ) -> Result<T, ProposeError> {
        self.raft.with_raft_state(look).await.map_err(|error| ProposeError::Stopped(error.to_string()))
    }
}

/// Whether the list comes from a leader that hears a quorum.
fn is_led(members: &[Member]) -> bool {
    let voters = || members.iter().filter(|member| member.voter);
    members.iter().any(|member| member.leader) && 2 * voters().filter(|it| it.reachable()).count() > voters().count()
}

async fn ask_members(link: &Arc<PeerLink>, deadline: Instant) -> Result<Vec<Member>, ProposeError> {
    let mut client = link.client().await.map_err(not_sent)?;
    let late = |_| ProposeError::Timeout;
    let reply = timeout_at(deadline, client.members(link.request(proto::MembersRequest {}))).await.map_err(late)?;
    let reply = reply.map_err(|status| not_sent(link.failed(&status)))?.into_inner();
    match reply.refusal {
        Some(refusal) => Err(wire::read_refusal(refusal)),
        None => Ok(reply.members.into_iter().map(wire::read_member).collect()),
    }
}

fn refuse(text: String) -> ProposeError {
    ProposeError::Membership(text)
}

/// Both are stored in one string, separated by a space.
fn check_names(node: &PeerNode) -> Result<(), ProposeError> {
    let fits = |text: &str| !text.is_empty() && text.len() <= NAME_MAX && !text.contains(char::is_whitespace);
    for (what, text) in [("name", &node.name), ("address", &node.address)] {
        if !fits(text) {
            return Err(refuse(format!("{text:?} is not a valid {what} for a member")));
        }
    }
    Ok(())
}
