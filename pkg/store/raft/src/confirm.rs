//! The leader's part of a linearizable read: it finds the index to wait for, and a quorum confirms that it still leads.
//!
//! openraft has a confirmation of its own, which is not safe: it takes the reply to a request in the stream of entries
//! for a reply to every later request that ends at the same entry. A reply that the network has delayed then confirms a
//! leader that has a successor. Here each reply belongs to one call.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::AppendEntriesRequest;
use openraft::raft::linearizable_read::LinearizerOption;
use tokio::time::timeout;

use crate::core::MemberCore;
use crate::errors::{ProposeError, not_sent};
use crate::peer::{PeerLink, wire};
use crate::types::TypeConfig;

fn unconfirmed() -> ProposeError {
    ProposeError::NotLeader { leader: None }
}

impl MemberCore {
    /// As the leader, the index that a read beginning now has to wait for. Shared by all concurrent callers.
    pub(crate) async fn leader_read_index(self: &Arc<Self>) -> Result<u64, ProposeError> {
        // A read would send heartbeats.
        if self.pauses_heartbeats() {
            return Err(unconfirmed());
        }
        let core = self.clone();
        self.leader_reads.join(move || core.clone().confirmed_index()).await
    }

    /// Runs in the task of its round, so nobody drops the call into openraft half way.
    async fn confirmed_index(self: Arc<Self>) -> Result<u64, ProposeError> {
        let limit = self.timeouts.election();
        let within_lease = LinearizerOption::new(None, true).with_wait_timeout(limit);
        let read = match self.raft.get_read_log_id(within_lease).await {
            Ok((read, _)) => read,
            Err(RaftError::APIError(error)) => return Err(ProposeError::NotLeader { leader: Some(error.to_string()) }),
            Err(RaftError::Fatal(error)) => return Err(ProposeError::Stopped(error.to_string())),
        };
        let is_confirmed = timeout(limit, self.quorum_follows(read.committed_leader_id().term)).await;
        if is_confirmed == Ok(true) { Ok(read.index()) } else { Err(unconfirmed()) }
    }

    /// Whether a quorum accepts a heartbeat of this term that is sent after the call. While members change, both the old
    /// and the new quorum must.
    async fn quorum_follows(self: &Arc<Self>, term: u64) -> bool {
        let members = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let ask = |link: Arc<PeerLink>| async move {
            let core = self.clone();
            let peer = link.clone();
            let followed = link.heartbeats.join(move || core.clone().followed_term(peer.clone())).await;
            (followed == Ok(term)).then_some(link.id)
        };
        let links = members.voter_ids().filter(|id| *id != self.identity.id());
        let mut replies: FuturesUnordered<_> = links.filter_map(|id| self.links.as_ref()?.find(id)).map(ask).collect();
        let mut followers = BTreeSet::from([self.identity.id()]);
        while !is_quorum(&followers, members.membership().get_joint_config()) {
            let Some(reply) = replies.next().await else { return false };
            followers.extend(reply);
        }
        true
    }

    /// Sends one heartbeat. Returns its term if the member accepts it.
    async fn followed_term(self: Arc<Self>, link: Arc<PeerLink>) -> Result<u64, ProposeError> {
        let vote = self.vote();
        if !vote.committed || vote.leader_id.voted_for != self.identity.id() {
            return Err(unconfirmed());
        }
        let heartbeat =
            AppendEntriesRequest::<TypeConfig> { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        let call = async {
            let request = link.request(futures::stream::iter([wire::append_request(&heartbeat)]));
            let failed = |status| link.failed(&status);
            let mut replies = link.client().await?.append(request).await.map_err(failed)?.into_inner();
            let reply = replies.message().await.map_err(failed)?;
            // A stream that is dropped before its end costs the peer a reset.
            replies.message().await.map_err(failed)?;
            Ok(reply.and_then(|reply| wire::read_append_reply(reply).ok()))
        };
        match timeout(self.timeouts.limits.election_timeout_max, call).await {
            Ok(Ok(Some(Ok(_)))) => Ok(vote.leader_id.term),
            Ok(Err(error)) => Err(not_sent(error)),
            _ => Err(unconfirmed()),
        }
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
