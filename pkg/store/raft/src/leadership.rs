//! Whether this member leads, and who the others are, as values to wait for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, ServerState};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::core::MemberCore;

/// A single voter needs no confirmation.
const FOREVER: Duration = Duration::from_secs(24 * 60 * 60);

/// Keeps the value of `leads` right until the member stops.
pub(crate) async fn follow(core: Arc<MemberCore>, leads: watch::Sender<bool>) {
    let mut office = core.role_changes.clone();
    // These metrics change with every write, so only an unconfirmed leader follows them.
    let mut answers = core.raft.metrics();
    loop {
        let left = core.time_left();
        let is_leader = left.is_some_and(|left| !left.is_zero());
        leads.send_if_modified(|value| std::mem::replace(value, is_leader) != is_leader);
        let changed = tokio::select! {
            changed = office.changed() => changed.is_ok(),
            () = sleep(left.unwrap_or_default()), if is_leader => true,
            changed = answers.changed(), if left.is_some() && !is_leader => changed.is_ok(),
        };
        if !changed {
            return;
        }
    }
}

/// The group as one member knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberRoster {
    /// The addresses of the other members.
    pub others: BTreeMap<u64, String>,
    /// The leader, if it is one of them.
    pub other_leader: Option<u64>,
}

/// Keeps the value of `roster` right until the member stops.
pub(crate) async fn follow_roster(core: Arc<MemberCore>, roster: watch::Sender<MemberRoster>) {
    let mut changes = core.role_changes.clone();
    loop {
        let is_other = |id: &u64| *id != core.identity.id();
        let others = core.nodes().into_iter().filter(|(id, _)| is_other(id)).map(|(id, node)| (id, node.address));
        let new = MemberRoster { others: others.collect(), other_leader: core.leader().filter(is_other) };
        roster.send_if_modified(|value| std::mem::replace(value, new) != *value);
        if changes.changed().await.is_err() {
            return;
        }
    }
}

impl MemberCore {
    /// How long this member leads unless a quorum confirms it again; `None` if it is no leader.
    pub(crate) fn time_left(&self) -> Option<Duration> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return None;
        }
        if metrics.membership_config.voter_ids().count() == 1 {
            return Some(FOREVER);
        }
        // The others elect a new leader after about the same time.
        let limit = self.timeouts.election() + self.timeouts.limits.heartbeat_interval;
        let confirmed = metrics.last_quorum_acked.map(|at| at.into_inner().elapsed());
        Some(limit.saturating_sub(confirmed.unwrap_or(limit)))
    }

    /// Whether this leader holds back its heartbeats. Without a quorum it does so in turns, so that the few members that
    /// hear it can help to elect another.
    pub(crate) fn pauses_heartbeats(&self) -> bool {
        if self.time_left() != Some(Duration::ZERO) {
            return false;
        }
        let confirmed = self.raft.metrics().borrow_watched().last_quorum_acked.map(|at| at.into_inner().elapsed());
        let age = confirmed.or_else(|| self.leads_since.lock().map(|since| since.elapsed())).unwrap_or_default();
        (age.div_duration_f64(self.timeouts.limits.election_timeout_max) as u64) % 2 == 1 && self.hears_a_minority()
    }
}
