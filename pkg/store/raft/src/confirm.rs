//! The leader's part of a linearizable read: it finds the index to wait for, and a quorum confirms that it still leads.
//!
//! A member confirms that by naming its term after the read has begun. If no member of a quorum is in a later term, no
//! successor had been elected when the read began. A follower names its term when it asks for the index, so in a group
//! of three its read takes one round trip.
//!
//! openraft has a confirmation of its own, which is not safe: it takes the reply to a request in the stream of entries
//! for a reply to every later request that ends at the same entry. A reply that the network has delayed then confirms a
//! leader that has a successor. Here each reply belongs to one question.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::linearizable_read::LinearizerOption;
use tokio::time::{sleep, timeout};

use crate::core::MemberCore;
use crate::errors::{ProposeError, not_sent};
use crate::peer::PeerLink;

/// The members of the last quorum are asked first, and the others only after this time.
const HEAD_START: Duration = Duration::from_millis(2);

fn unconfirmed() -> ProposeError {
    ProposeError::NotLeader { leader: None }
}

/// The index that a read has to wait for if the leader of this term has no successor.
struct UnconfirmedIndex {
    term: u64,
    index: u64,
}

impl MemberCore {
    /// As the leader, the index that a read beginning now has to wait for. Shared by all concurrent callers.
    pub(crate) async fn leader_read_index(self: &Arc<Self>) -> Result<u64, ProposeError> {
        // A read may send heartbeats.
        if self.pauses_heartbeats() {
            return Err(unconfirmed());
        }
        let core = self.clone();
        self.leader_reads.join(move || core.clone().confirmed_index()).await
    }

    /// The same for a member that was in `term` after its read began.
    pub(crate) async fn read_index_for(self: &Arc<Self>, member: u64, term: u64) -> Result<u64, ProposeError> {
        let pair = BTreeSet::from([self.identity.id(), member]);
        if self.form_quorum(&pair) && !self.pauses_heartbeats() {
            let read = self.unconfirmed_index().await?;
            // The members may have changed meanwhile.
            if term <= read.term && self.form_quorum(&pair) {
                return Ok(read.index);
            }
        }
        self.leader_read_index().await
    }

    fn form_quorum(&self, members: &BTreeSet<u64>) -> bool {
        let metrics = self.raft.server_metrics();
        is_quorum(members, metrics.borrow_watched().membership_config.membership().get_joint_config())
    }

    async fn unconfirmed_index(&self) -> Result<UnconfirmedIndex, ProposeError> {
        let within_lease = LinearizerOption::new(None, true).with_wait_timeout(self.timeouts.election());
        match self.raft.get_read_log_id(within_lease).await {
            Ok((read, _)) => Ok(UnconfirmedIndex { term: read.committed_leader_id().term, index: read.index() }),
            Err(RaftError::APIError(error)) => Err(ProposeError::NotLeader { leader: Some(error.to_string()) }),
            Err(RaftError::Fatal(error)) => Err(ProposeError::Stopped(error.to_string())),
        }
    }

    async fn confirmed_index(self: Arc<Self>) -> Result<u64, ProposeError> {
        let read = self.unconfirmed_index().await?;
        let is_confirmed = timeout(self.timeouts.election(), self.quorum_follows(read.term)).await;
        if is_confirmed == Ok(true) { Ok(read.index) } else { Err(unconfirmed()) }
    }

    /// Whether a quorum is in no later term after the call. While members change, both the old and the new quorum must be.
    async fn quorum_follows(self: &Arc<Self>, term: u64) -> bool {
        let members = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let ask = |link: Arc<PeerLink>| async move {
            if !self.last_quorum.lock().contains(&link.id) {
                sleep(HEAD_START).await;
            }
            let core = self.clone();
            let peer = link.clone();
            let theirs = link.term_requests.join(move || core.clone().term_of(peer.clone())).await;
            theirs.is_ok_and(|theirs| theirs <= term).then_some(link.id)
        };
        let links = members.voter_ids().filter(|id| *id != self.identity.id());
        let mut replies: FuturesUnordered<_> = links.filter_map(|id| self.links.as_ref()?.find(id)).map(ask).collect();
        let mut followers = BTreeSet::from([self.identity.id()]);
        while !is_quorum(&followers, members.membership().get_joint_config()) {
            let Some(reply) = replies.next().await else { return false };
            followers.extend(reply);
        }
        *self.last_quorum.lock() = followers;
        true
    }

    /// Asks a member for its term.
    async fn term_of(self: Arc<Self>, link: Arc<PeerLink>) -> Result<u64, ProposeError> {
        let call = async { link.term(link.client().await?).await.map_err(|status| link.failed(&status)) };
        timeout(self.timeouts.limits.election_timeout_max, call).await.map_err(|_| unconfirmed())?.map_err(not_sent)
    }
}

fn is_quorum(members: &BTreeSet<u64>, groups: &[BTreeSet<u64>]) -> bool {
    !groups.is_empty() && groups.iter().all(|voters| voters.intersection(members).count() * 2 > voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_members_needs_both_majorities() {
        let groups = [BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3])];
        assert!(is_quorum(&BTreeSet::from([1, 2]), &groups[..1]));
        assert!(!is_quorum(&BTreeSet::from([1, 2]), &groups));
        assert!(is_quorum(&BTreeSet::from([2, 3]), &groups));
        assert!(!is_quorum(&BTreeSet::from([1]), &[]));
    }
}
