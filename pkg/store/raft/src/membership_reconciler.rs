//! Background duties of a member. The leader promotes learners that have caught up, removes learners that died,
//! finishes membership changes that an earlier leader left half done, and transfers leadership when its disk fails.
//! Every member announces its name and address.
//!
//! It wakes up on changes; timers run only while there are other members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, timeout};

use crate::core::MemberCore;
use crate::errors::ProposeError;
use crate::members::MembershipChange;
use crate::peer::Member;
use crate::types::PeerNode;

const LOOK: Duration = Duration::from_millis(200);
/// How many entries a learner may lag behind when it is promoted to voter.
const BEHIND_MAX: u64 = 64;
/// A learner is removed after not answering for this long.
const LEARNER_SILENT_MAX: Duration = Duration::from_secs(30);
/// A learner is removed if it has not caught up within this time.
const LEARNER_TIME_MAX: Duration = Duration::from_secs(10 * 60);
/// A leader whose disk has finished no write for this many election timeouts gives up leadership.
const DISK_STUCK: u32 = 4;
/// How many election timeouts another member may take to become the leader.
const TRANSFER_TIMEOUTS: u32 = 3;
/// Between two attempts to announce this member's address.
const ANNOUNCE_PAUSE: Duration = Duration::from_secs(1);

/// Time limits for learners.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LearnerTimeouts {
    pub(crate) silent: Duration,
    pub(crate) total: Duration,
}

impl Default for LearnerTimeouts {
    fn default() -> Self {
        Self { silent: LEARNER_SILENT_MAX, total: LEARNER_TIME_MAX }
    }
}

/// Does the background duties for as long as it is polled. `own` is this member's name and address, if it has peers.
pub(crate) async fn take_care(core: Arc<MemberCore>, own: Option<PeerNode>, patience: LearnerTimeouts) {
    let mut changes = core.role_changes.clone();
    let mut moves = core.address.subscribe();
    let mut state = MembershipReconciler {
        core,
        own,
        patience,
        voted: false,
        announced: None,
        learners: BTreeMap::new(),
        joint_since: None,
        followers: Vec::new(),
    };
    loop {
        let leads = state.core.leads();
        {
            let mut since = state.core.leads_since.lock();
            *since = if leads { since.or_else(|| Some(Instant::now())) } else { None };
        }
        if let Some((keeper, term)) = state.core.keeper.as_ref().zip(state.core.role().leads_in) {
            keeper.note_leading(term);
        }
        state.look_for_itself();
        if leads {
            state.tend().await;
        } else {
            state.learners.clear();
            state.joint_since = None;
            state.core.mark_duty.renew();
        }
        if let Some(own) = &mut state.own {
            own.address.clone_from(&moves.borrow_and_update());
        }
        let waits = state.announce().await;
        let others = state.core.nodes().len() > 1;
        if (leads && others) || waits {
            // There is something to check either way.
            let _ = timeout(LOOK, changes.changed()).await;
            continue;
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            _ = moves.changed() => {}
        }
    }
}

struct MembershipReconciler {
    core: Arc<MemberCore>,
    own: Option<PeerNode>,
    patience: LearnerTimeouts,
    /// Whether this member has ever been a voter, or a member for good without a vote.
    voted: bool,
    /// When this member last tried to announce its address.
    announced: Option<Instant>,
    /// When this leader first saw each learner.
    learners: BTreeMap<u64, Instant>,
    joint_since: Option<Instant>,
    /// The members that answered this leader at its last look.
    followers: Vec<u64>,
}

impl MembershipReconciler {
    /// A member that sees its own removal stops asking for votes, so nobody else would tell it. Membership lists from
    /// before it joined do not contain it either, which is no removal.
    fn look_for_itself(&mut self) {
        self.voted |= self.core.votes() || self.core.is_non_voting();
        if self.voted && self.core.listed().is_none() {
            self.core.identity.note_removed();
        }
    }

    async fn tend(&mut self) {
        let members = self.core.members_here();
        if members.len() < 2 {
            return;
        }
        // A virtual machine that returns with its memory needs no election. Only its lost connections show the new timeline.
        let followers = Vec::from_iter(members.iter().filter(|member| member.reachable()).map(|member| member.id));
        if std::mem::replace(&mut self.followers, followers) != self.followers {
            self.core.mark_duty.renew();
        }
        if self.leave_failing_disk().await {
            return;
        }
        self.finish_half_done().await;
        let newest = members.iter().find(|member| member.leader).and_then(|member| member.matched).unwrap_or(0);
        let learners = members.iter().filter(|member| !member.voter && !member.non_voting);
        self.learners.retain(|id, _| learners.clone().any(|member| member.id == *id));
        for learner in learners {
            let since = *self.learners.entry(learner.id).or_insert_with(Instant::now);
            self.tend_learner(learner, since, newest).await;
        }
    }

    /// Transfers leadership if this member's disk is full or hangs and another's does not. Returns true if it did.
    async fn leave_failing_disk(&self) -> bool {
        let core = &self.core;
        let hangs = || core.log.stuck() >= Some(core.timeouts.elections(DISK_STUCK));
        let trouble = || core.log.problem().or_else(|| hangs().then(|| "a sync does not finish".to_owned()));
        if trouble().is_none() {
            return false;
        }
        for other in successors(core) {
            let keeps_up = !hangs() || other.matched > core.log.flushed();
            if keeps_up
                && core.has_healthy_disk(other.id).await
                && let Some(cause) = trouble()
            {
                tracing::warn!(cause, to = other.name, "the disk refuses writes; transferring leadership");
                if transfer(core, other.id).await {
                    return true;
                }
            }
        }
        false
    }

    async fn tend_learner(&self, learner: &Member, since: Instant, newest: u64) {
        let silent = learner.silent.unwrap_or(since.elapsed()).min(since.elapsed());
        let caught_up = learner.matched.is_some_and(|matched| matched + BEHIND_MAX >= newest);
        let id = format!("{:016x}", learner.id);
        let change = if learner.reachable() && caught_up {
            tracing::info!(name = learner.name, id, "new server has caught up, promoting it to voter");
            ChangeMembers::AddVoterIds(BTreeSet::from([learner.id]))
        } else if silent > self.patience.silent || since.elapsed() > self.patience.total {
            tracing::warn!(name = learner.name, id, ?silent, "new server did not catch up, removing it");
            ChangeMembers::RemoveNodes(BTreeSet::from([learner.id]))
        } else {
            return;
        };
        let _one_at_a_time = self.core.changing.lock().await;
        if let Err(error) = self.core.commit(change).await {
            tracing::warn!(%error, id, "cannot change the membership, retrying");
        }
    }

    /// If a leader dies between the two steps of a membership change, its successor does the second.
    async fn finish_half_done(&mut self) {
        let joint = {
            let metrics = self.core.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().get_joint_config().len() > 1
        };
        if !joint {
            self.joint_since = None;
            return;
        }
        let since = *self.joint_since.get_or_insert_with(Instant::now);
        // The leader's own changes pass through this state within one round.
        if since.elapsed() < LOOK * 5 {
            return;
        }
        let Ok(_one_at_a_time) = self.core.changing.try_lock() else { return };
        if let Err(error) = self.core.commit(ChangeMembers::AddVoterIds(BTreeSet::new())).await {
            tracing::warn!(%error, "cannot finish a membership change, retrying");
        }
    }

    /// Announces this member's name and address if the group has others. Returns true if it has to be tried again.
    async fn announce(&mut self) -> bool {
        let Some(own) = &self.own else { return false };
        let own = PeerNode { non_voting: own.non_voting && !self.core.votes(), ..own.clone() };
        let PeerNode { name, address, .. } = &own;
        let id = self.core.identity.id();
        let known = self.core.nodes().get(&id).map(|node| *node == own);
        if known != Some(false) || self.core.identity.is_removed() {
            return false;
        }
        if self.announced.is_some_and(|at| at.elapsed() < ANNOUNCE_PAUSE) {
            return true;
        }
        if self.announced.replace(Instant::now()).is_none() {
            // The search tells a move from a copy.
            self.core.hints.news.notify_one();
        }
        let change = MembershipChange::Add { id, node: own.clone() };
        // The leader cannot reach this member before it knows the address, so this member has to find the leader.
        match self.core.change_anywhere(change).await {
            Ok(()) => tracing::info!(name, address, "announced the address"),
            // Most likely an election is in progress. The search for the others warns if they stay away.
            Err(ProposeError::NotLeader { .. }) => tracing::debug!(name, address, "found no leader for the address"),
            Err(error) => tracing::info!(%error, name, address, "cannot announce the address yet"),
        }
        true
    }
}

/// The members that could take over, beginning with the most complete log. Those that lose packets come last.
fn successors(core: &MemberCore) -> Vec<Member> {
    let mut others = core.members_here();
    others.retain(|member| member.voter && !member.leader && member.reachable());
    others.sort_by_key(|member| (core.shuns(member.id), std::cmp::Reverse(member.matched)));
    others
}

/// Transfers leadership to another member if possible. Returns true if this member no longer leads.
pub(crate) async fn hand_over(core: &MemberCore) -> bool {
    for other in successors(core) {
        if transfer(core, other.id).await {
            return true;
        }
    }
    !core.leads()
}

/// Transfers leadership to a member and waits until it leads.
pub(crate) async fn transfer(core: &MemberCore, to: u64) -> bool {
    if core.raft.trigger().transfer_leader(to).await.is_err() {
        return false;
    }
    let mut metrics = core.raft.server_metrics();
    let other = async {
        while core.leader().is_none_or(|leader| leader == core.identity.id()) {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    };
    timeout(core.timeouts.elections(TRANSFER_TIMEOUTS), other).await.is_ok()
}
