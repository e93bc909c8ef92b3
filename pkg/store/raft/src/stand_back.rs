//! Stops a member that has gone back in time, and tells the others. `forks::plan` decides.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use component_base::version::git_version;
use futures::future::join_all;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{sleep, timeout};

use crate::core::MemberCore;
use crate::forks::OutdatedServer;
use crate::forks::plan::{Difference, LogPosition, Proof, Role, proof};
use crate::peer::{PeerLink, proto, wire};
use crate::verdict::Verdict;

/// While a difference lasts, the members compare again at this interval.
const COMPARE_EVERY: Duration = Duration::from_secs(1);
/// Between two attempts to reach a member that has not answered since the start.
const MEET_AGAIN_AFTER: Duration = Duration::from_millis(100);
/// How long a member that stands back tries to tell the others.
const NOTICE_LIMIT: Duration = Duration::from_secs(1);

/// Judges each difference to another member. It returns when this member stands back, or has stopped.
pub(crate) async fn keep_judging(core: Arc<MemberCore>) {
    let Some(links) = core.links.clone() else { return };
    let mut role_changes = core.role_changes.clone();
    loop {
        if let Some(newer_server) = core.find_newer_server().await {
            return core.stand_back(newer_server).await;
        }
        let differences = core.forks.differences();
        tokio::select! {
            () = core.forks.news.notified() => {}
            changed = role_changes.changed() => if changed.is_err() { return },
            () = sleep(COMPARE_EVERY), if !differences.is_empty() => {
                let differing = core.forks.differences().into_iter().filter_map(|(member, ..)| links.find(member));
                differing.for_each(|link| link.compare_again());
            }
        }
    }
}

impl MemberCore {
    pub(crate) fn role(&self) -> Role {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        Role {
            voters: self.forks.voters(),
            is_only_voter: metrics.membership_config.voter_ids().eq([self.identity.id()]),
            leads_in: (metrics.state == ServerState::Leader).then_some(metrics.vote.leader_id.term),
        }
    }

    /// The name of a server whose entries prove that this member has gone back.
    async fn find_newer_server(self: &Arc<Self>) -> Option<String> {
        if let Some(Verdict::WentBack { newer_server }) = self.identity.verdict() {
            return Some(newer_server);
        }

        // The role is read before the log: a leader's log has all that it must have from its election on.
        let role = self.role();
        for (_, position, difference) in self.forks.differences() {
            let has_gone_back = match proof(&role, &position.voters, &difference) {
                Proof::None => difference.is_diverged && self.forks.shares_verdict_for(&position.name),
                Proof::IfQuorumFollows => self.leader_read_index().await.is_ok(),
                Proof::Certain => true,
            };
            if has_gone_back {
                return Some(position.name);
            }
        }
        None
    }

    async fn stand_back(&self, newer_server: String) {
        self.identity.record(Verdict::WentBack { newer_server: newer_server.clone() });

        let leads_in = self.role().leads_in;
        let links = self.nodes().into_keys().filter_map(|id| self.links.as_ref()?.find(id));
        let notices = links.map(async |link| self.send_notice(&link, &newer_server, leads_in).await);
        // A follower that misses this has no quorum, and its timeline keeps it apart from the newer server.
        let _ = timeout(NOTICE_LIMIT, join_all(notices)).await;
        self.identity.end_membership();
    }

    /// Tells another member that this one stands back, and whether it has to do the same.
    async fn send_notice(&self, link: &PeerLink, newer_server: &str, leads_in: Option<u64>) -> io::Result<()> {
        let client = link.bulk_client().await?;
        let mut request = wire::compare_request(&self.forks.position()?);
        let reply = link.ask_to_compare(client.clone(), request.clone()).await?;

        let own_entry = wire::read_position(reply.position).last.filter(|last| Some(last.term()) == leads_in);
        request.has_followed = !reply.diverged && own_entry.map_or(Ok(false), |last| self.forks.has_entry(last))?;
        request.newer_server = Some(newer_server.to_owned());
        link.ask_to_compare(client, request).await.map(drop)
    }

    /// Answers a comparison. Only a second call has the findings of both sides, so the first one changes nothing here.
    pub(crate) fn answer_comparison(
        &self,
        from: u64,
        request: proto::CompareRequest,
    ) -> io::Result<proto::CompareReply> {
        let theirs = wire::read_position(request.position);
        let role = self.role();
        let difference = self.forks.difference_to(&theirs)?;
        let wants_report = proof(&role, &theirs.voters, &difference) != Proof::None;

        match (request.newer_server, request.diverged) {
            (Some(newer_server), _) if request.has_followed => {
                self.identity.record(Verdict::WentBack { newer_server });
                self.forks.news.notify_one();
            }
            (Some(newer_server), _) => self.forks.note_outdated(from, theirs, newer_server),
            (None, Some(diverged)) => self.forks.note(from, theirs, diverged || difference.is_diverged),
            (None, None) => {}
        }
        let position = Some(wire::position(&self.forks.position()?));
        Ok(proto::CompareReply { position, diverged: difference.is_diverged, wants_report, version: git_version() })
    }

    pub(crate) async fn meet_others(&self) {
        let Some(links) = &self.links else { return };
        for id in self.nodes().into_keys().filter(|id| *id != self.identity.id()) {
            // Just after a start, the link may not exist yet. It has its own pauses between two attempts to connect.
            while let Some(node) = self.nodes().remove(&id)
                && (links.get(id, &node.address).client().await.is_err() || self.is_in_doubt_against(id))
            {
                sleep(MEET_AGAIN_AFTER).await;
            }
        }
    }

    /// Whether this member stands back, or is about to because of `member`.
    fn is_in_doubt_against(&self, member: u64) -> bool {
        let role = self.role();
        let proves = |(id, position, difference): &(u64, LogPosition, Difference)| {
            *id == member && proof(&role, &position.voters, difference) != Proof::None
        };
        self.identity.verdict().is_some() || self.forks.differences().iter().any(proves)
    }

    /// The members that stand back, as long as they are members.
    pub(crate) fn outdated_servers(&self) -> Vec<OutdatedServer> {
        let members = self.nodes();
        self.forks.outdated().into_iter().filter(|(id, _)| members.contains_key(id)).map(|(_, it)| it).collect()
    }
}
