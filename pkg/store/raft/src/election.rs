//! Raft's timers: when a leader sends heartbeats, and when a follower starts an election.
//!
//! openraft's own timers are off, because they are fixed at the start and also limit its calls. It still decides who
//! wins an election.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::core::MemberCore;
use crate::directory::unlikely_twice;
use crate::silence::LeaderProbe;
use crate::types::{TypeConfig, Vote};

/// A follower's ticks per heartbeat interval.
const TICKS: u32 = 3;
/// No member has this identity.
const NOBODY: u64 = 0;

/// Runs the timers for as long as it is polled. A group of one needs none.
pub(crate) async fn run_timers(core: Arc<MemberCore>) {
    let mut changes = core.raft.server_metrics();
    let mut timers = ElectionTimers {
        vote: core.vote(),
        leader: None,
        spread: spread(),
        told: false,
        shunned_for: None,
        probe: JoinSet::new(),
        core,
    };
    loop {
        timers.follow_vote();
        let members = changes.borrow_watched().membership_config.nodes().count();
        if members > usize::from(timers.core.leads()) {
            timers.tick().await;
        } else if changes.changed().await.is_err() {
            return;
        }
    }
}

/// A random factor for the election timeout, so that members rarely split the votes.
fn spread() -> f64 {
    1.0 + (unlikely_twice() % 500) as f64 / 1000.0
}

struct ElectionTimers {
    core: Arc<MemberCore>,
    vote: Vote,
    leader: Option<u64>,
    spread: f64,
    /// Whether the log names the current election.
    told: bool,
    /// While this member shuns its leader: the time since it last asked for an election because of that.
    shunned_for: Option<Duration>,
    /// The attempt to connect to a silent leader.
    probe: JoinSet<LeaderProbe>,
}

impl ElectionTimers {
    /// A new candidate or leader gets a whole election timeout.
    fn follow_vote(&mut self) {
        let core = &self.core;
        let now = (core.vote(), core.leader());
        if now == (self.vote, self.leader) {
            return;
        }
        (self.vote, self.leader) = now;
        self.shunned_for = None;
        core.silence.set_excused(core.excuses_leader());
        core.silence.restart();
        if let Some(leader) = self.leader {
            core.leader_changes.fetch_add(1, Ordering::Relaxed);
            tracing::info!(leader = core.name_of(leader), term = self.vote.leader_id.term, "the store has a leader");
        }
    }

    async fn tick(&mut self) {
        let core = self.core.clone();
        let tick = core.timeouts.limits.heartbeat_interval / if core.leads() { 1 } else { TICKS };
        let begun = Instant::now();
        sleep(tick).await;
        core.timeouts.observe(begun.elapsed().saturating_sub(tick));
        core.timeouts.observe(core.log.counters().sync_times.take_longest());
        if let Some(links) = &core.links {
            links.keep_connected();
        }
        self.follow_vote();
        if core.leads() {
            self.told = false;
            if !core.pauses_heartbeats() {
                // Fails only if the member has stopped.
                let _ = core.raft.trigger().heartbeat().await;
            }
        } else if core.log.stuck().is_none() {
            // While this member writes, the leader waits for its answer and sends no further heartbeat.
            self.follow(tick).await;
        }
    }

    async fn follow(&mut self, tick: Duration) {
        let core = self.core.clone();
        core.silence.set_excused(core.excuses_leader());
        self.told &= !core.silence.hears_leader();
        let waited = core.silence.advance(tick);
        if let Some(Ok(probe)) = self.probe.try_join_next() {
            core.silence.end_probe(probe);
        }
        if let Some(link) = self.leader.and_then(|leader| core.links.as_ref()?.find(leader))
            && core.silence.begin_probe()
        {
            self.probe = JoinSet::new();
            #[expect(clippy::disallowed_methods, reason = "the tick looks for the result without waiting")]
            self.probe.spawn(async move {
                match link.dial().await {
                    Ok(_) => LeaderProbe::Accepted,
                    Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => LeaderProbe::Refused,
                    Err(_) => LeaderProbe::Unanswered,
                }
            });
        }
        // Members with a healthy disk go first.
        let handicap = if core.log.problem().is_some() { 2.0 } else { 0.0 };
        if waited >= core.silence.limit().mul_f64(self.spread + handicap) && !core.has_wrong_state() {
            self.campaign(waited).await;
        } else {
            self.oppose_lossy_leader(tick).await;
        }
    }

    /// Asks for pre-votes again and again while this member shuns its leader, and could lead itself.
    async fn oppose_lossy_leader(&mut self, tick: Duration) {
        let core = self.core.clone();
        if !core.shuns_leader() || !core.votes() || core.log.problem().is_some() || core.has_wrong_state() {
            self.shunned_for = None;
            return;
        }
        let waited = self.shunned_for.get_or_insert_with(|| {
            let leader = self.leader.map(|leader| core.name_of(leader));
            tracing::warn!(leader, "the leader loses packets; asking the other servers for an election");
            Duration::ZERO
        });
        *waited += tick;
        if *waited >= core.timeouts.limits.election_timeout_min.mul_f64(self.spread) {
            *waited = Duration::ZERO;
            self.ask_for_pre_votes().await;
        }
    }

    /// Asks for pre-votes, so that a member that alone misses the leader does not depose it.
    async fn campaign(&mut self, waited: Duration) {
        let core = self.core.clone();
        if core.votes() && !std::mem::replace(&mut self.told, true) {
            core.elections.fetch_add(1, Ordering::Relaxed);
            let reason = match self.leader {
                Some(leader) => format!("the leader {} {}", core.name_of(leader), core.silence.cause()),
                None => "this server knows no leader".to_owned(),
            };
            tracing::warn!(reason, waited_ms = waited.as_millis(), "asking the other servers for an election");
        }
        core.silence.give_up();
        if !core.forks.knows_newer_voter() && core.identity.verdict().is_none() {
            self.ask_for_pre_votes().await;
        }
    }

    async fn ask_for_pre_votes(&mut self) {
        self.spread = spread();
        // These fail only if the member has stopped.
        let _ = self.core.end_lease().await;
        let _ = self.core.raft.trigger().elect(true).await;
    }
}

impl MemberCore {
    pub(crate) fn shuns(&self, member: u64) -> bool {
        self.packet_loss.lock().shunned.contains(&member)
    }

    pub(crate) fn shuns_leader(&self) -> bool {
        self.leader().is_some_and(|leader| self.shuns(leader))
    }

    pub(crate) fn excuses_leader(&self) -> bool {
        self.leader().is_some_and(|leader| self.packet_loss.lock().excused.contains(&leader))
    }

    /// Answers a request for a vote or a pre-vote. A member that hears its leader refuses, unless that leader asked for
    /// the election or is shunned.
    pub(crate) async fn answer_vote(
        &self,
        request: VoteRequest<TypeConfig>,
        pre: bool,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        if request.leadership_transfer_from.is_none() && self.silence.hears_leader() && !self.shuns_leader() {
            return Ok(VoteResponse::new(self.vote(), self.log.last_log_id(), false));
        }
        self.end_lease().await?;
        if pre { self.raft.pre_vote(request).await } else { self.raft.vote(request).await }
    }

    /// openraft takes part in no election for the longest election timeout after a heartbeat. A transfer of leadership to
    /// nobody ends that lease and changes nothing else. No read relies on the lease.
    async fn end_lease(&self) -> Result<(), RaftError<TypeConfig>> {
        // Only the target of a transfer can refuse it.
        let _ = self.raft.handle_transfer_leader(TransferLeaderRequest::new(self.vote(), NOBODY, None)).await?;
        Ok(())
    }
}
