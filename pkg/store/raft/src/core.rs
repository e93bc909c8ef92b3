//! Operations of the local member, and forwarding to the leader what only the leader can do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use component_base::backoff::Backoff;
use futures::future::BoxFuture;
use mvcc::{Store, TransactionOutcome};
use openraft::async_runtime::WatchReceiver;
use openraft::{Raft, ServerState};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};

use crate::address_hints::AddressHints;
use crate::batch::{self, Answer, MarkDuty, ProposalBatches};
use crate::config::Config;
use crate::copies::CopyFindings;
use crate::errors::{ProposeError, not_sent};
use crate::forks::ForkWatch;
use crate::forks::plan::VoterSet;
use crate::identity::MemberIdentity;
use crate::integrity_state::IntegrityState;
use crate::keeping::StateKeeper;
use crate::log::LogStore;
use crate::machine::StateMachine;
use crate::packet_loss::PacketLoss;
use crate::peer::{PeerLink, PeerLinks, Peers, forward, wire};
use crate::quota::StoreQuota;
use crate::rounds::{CoalescedRequests, NextAnswer};
use crate::silence::FollowerTimer;
use crate::timing::Timeouts;
use crate::types::{LogId, PeerNode, TypeConfig, Vote};

const PERMIT_BYTES: usize = 1024;
/// How long a write or a membership change waits for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Delays between attempts to find the leader; a change of leader ends them early.
const LOOK_FIRST: Duration = Duration::from_millis(5);
const LOOK_MAX: Duration = Duration::from_millis(80);

/// State that the parts of a member share.
pub(crate) struct MemberCore {
    pub(crate) raft: Raft<TypeConfig, StateMachine>,
    pub(crate) role_changes: watch::Receiver<()>,
    pub(crate) store: Arc<Store>,
    pub(crate) machine: StateMachine,
    pub(crate) log: LogStore,
    pub(crate) identity: Arc<MemberIdentity>,
    pub(crate) links: Option<Arc<PeerLinks>>,
    /// This member's present address; empty if it has no peers.
    pub(crate) address: watch::Sender<String>,
    pub(crate) hints: AddressHints,
    pub(crate) copies: Arc<CopyFindings>,
    batches: Arc<ProposalBatches>,
    pub(crate) mark_duty: Arc<MarkDuty>,
    pub(crate) keeper: Option<Arc<StateKeeper>>,
    /// In units of [`PERMIT_BYTES`].
    pub(crate) proposals: Arc<Semaphore>,
    proposals_max: u32,
    pub(crate) timeout: Duration,
    read_timeout: Duration,
    entry_bytes_max: usize,
    /// Whether this member is the only one.
    pub(crate) alone: AtomicBool,
    /// Shared requests for a read index: those of this member, and those of all members to the leader.
    reads: Arc<CoalescedRequests>,
    pub(crate) leader_reads: Arc<CoalescedRequests>,
    /// The members that confirmed this leader's last read.
    pub(crate) last_quorum: Mutex<BTreeSet<u64>>,
    /// Since when this member has been the leader.
    pub(crate) leads_since: Mutex<Option<Instant>>,
    /// Held during a membership change.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// Read index requests to a quorum or to the leader.
    pub(crate) read_rounds: AtomicU64,
    pub(crate) quota: StoreQuota,
    pub(crate) log_bytes_kept: u64,
    pub(crate) integrity_state: Arc<IntegrityState>,
    pub(crate) timeouts: Arc<Timeouts>,
    pub(crate) forks: Arc<ForkWatch>,
    pub(crate) silence: FollowerTimer,
    pub(crate) packet_loss: Mutex<PacketLoss>,
    pub(crate) elections: AtomicU64,
    pub(crate) leader_changes: AtomicU64,
    pub(crate) version: String,
    /// Why this member's server does not serve clients.
    pub(crate) unready: Mutex<Option<String>>,
    pub(crate) warnings: Mutex<Vec<String>>,
    /// Answers messages for the program around the store.
    pub(crate) answerer: Mutex<Option<Answerer>>,
}

/// Answers the messages of [`Node::ask`](crate::Node::ask).
pub type Answerer = Arc<dyn Fn(bytes::Bytes) -> BoxFuture<'static, bytes::Bytes> + Send + Sync>;

/// The member to send a request to.
pub(crate) enum Leader {
    Here,
    There(Arc<PeerLink>),
}

/// The result of a request that only the leader can handle.
type Asked<T> = BoxFuture<'static, Result<T, ProposeError>>;

impl MemberCore {
    pub(crate) fn new(
        config: &Config,
        raft: Raft<TypeConfig, StateMachine>,
        machine: StateMachine,
        log: LogStore,
        identity: Arc<MemberIdentity>,
        Peers { links, integrity_state, timeouts, forks }: Peers,
    ) -> Arc<Self> {
        Arc::new(Self {
            store: machine.store().clone(),
            address: watch::Sender::new(config.peers.as_ref().map(|peers| peers.advertise.clone()).unwrap_or_default()),
            hints: AddressHints::default(),
            copies: config.peers.as_ref().map(|peers| peers.copies.clone()).unwrap_or_default(),
            role_changes: crate::role_changes::follow(&raft),
            keeper: config.keep_state.clone().map(|keep| StateKeeper::new(keep, machine.clone(), log.clone())),
            raft,
            machine,
            log,
            identity,
            links,
            batches: Arc::default(),
            mark_duty: Arc::default(),
            proposals: Arc::new(Semaphore::new(config.proposals_bytes_max as usize / PERMIT_BYTES)),
            proposals_max: config.proposals_bytes_max / PERMIT_BYTES as u32,
            timeout: config.proposal_timeout,
            read_timeout: config.read_timeout,
            entry_bytes_max: (config.segment_bytes / 2) as usize,
            alone: AtomicBool::new(false),
            reads: Arc::default(),
            leader_reads: Arc::default(),
            last_quorum: Mutex::default(),
            leads_since: Mutex::new(None),
            changing: tokio::sync::Mutex::default(),
            read_rounds: AtomicU64::new(0),
            quota: StoreQuota::new(config.quota_bytes, config.memory, config.urgency_of),
            log_bytes_kept: config.log_bytes_kept,
            integrity_state,
            silence: FollowerTimer::new(timeouts.clone()),
            packet_loss: Mutex::default(),
            timeouts,
            forks,
            elections: AtomicU64::new(0),
            leader_changes: AtomicU64::new(0),
            version: config.version.clone(),
            answerer: Mutex::default(),
            warnings: Mutex::default(),
            unready: Mutex::new(Some("is starting".to_owned())),
        })
    }

    pub(crate) fn leads(&self) -> bool {
        self.raft.server_metrics().borrow_watched().state == ServerState::Leader
    }

    pub(crate) fn leader(&self) -> Option<u64> {
        self.raft.server_metrics().borrow_watched().current_leader
    }

    pub(crate) fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    /// Ends this member's part in the group, because the machine at `original` has it.
    pub(crate) fn give_way_to(&self, original: &str) {
        // A member that has just moved there has called itself.
        if *self.address.borrow() != original {
            self.copies.note_original(original);
            self.identity.end_membership();
        }
    }

    /// A member's name for messages.
    pub(crate) fn name_of(&self, id: u64) -> String {
        let name = self.nodes().remove(&id).map(|node| node.name);
        name.filter(|name| !name.is_empty()).unwrap_or_else(|| format!("{id:016x}"))
    }

    pub(crate) fn nodes(&self) -> BTreeMap<u64, PeerNode> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.nodes().map(|(id, node)| (*id, node.clone())).collect()
    }

    /// Log position of the newest membership that includes this member, committed or not.
    pub(crate) fn listed(&self) -> Option<LogId> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let lists = [&metrics.membership_config, &metrics.committed_membership_config];
        let with_own = lists.into_iter().filter(|list| list.membership().get_node(&self.identity.id()).is_some());
        with_own.filter_map(|list| *list.log_id()).max()
    }

    /// The voters of the newest membership, committed or not.
    pub(crate) fn voter_set(&self) -> VoterSet {
        let metrics = self.raft.server_metrics();
        let newest = &metrics.borrow_watched().membership_config;
        VoterSet { ids: newest.voter_ids().collect(), index: newest.log_id().map_or(0, |id| id.index()) }
    }

    /// Whether the members have agreed that this one votes.
    pub(crate) fn votes(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.committed_membership_config.voter_ids().any(|id| id == self.identity.id())
    }

    /// Whether this member votes and its promotion is complete. Until then, the group cannot lose one of the earlier
    /// voters.
    pub(crate) fn is_full_voter(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let groups = metrics.committed_membership_config.membership().get_joint_config();
        !groups.is_empty() && groups.iter().all(|voters| voters.contains(&self.identity.id()))
    }

    /// Whether the members have agreed that this one stays without a vote.
    pub(crate) fn is_non_voting(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let own = metrics.committed_membership_config.membership().get_node(&self.identity.id());
        own.is_some_and(|own| own.non_voting)
    }

    /// The leader, as far as this member knows.
    fn find_leader(&self) -> Option<Leader> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let id = metrics.current_leader?;
        if id == self.identity.id() {
            return (metrics.state == ServerState::Leader).then_some(Leader::Here);
        }
        let node = metrics.membership_config.membership().get_node(&id)?;
        Some(Leader::There(self.links.as_ref()?.get(id, &node.address)))
    }

    /// Sends a request to the leader, and to its successors, until one answers. It is repeated only if nothing happened
    /// ([`ProposeError::NotLeader`], or a failing disk where others could lead).
    pub(crate) async fn ask_leader<T>(
        self: &Arc<Self>,
        deadline: Instant,
        ask: impl Fn(Leader) -> Asked<T>,
    ) -> Result<T, ProposeError> {
        let mut backoff = Backoff::new(LOOK_FIRST, LOOK_MAX);
        let mut changes = None;
        loop {
            let error = match self.find_leader() {
                Some(leader) => match ask(leader).await {
                    Ok(answer) => return Ok(answer),
                    Err(error) => error,
                },
                None => ProposeError::NotLeader { leader: None },
            };
            let elsewhere = match &error {
                ProposeError::NotLeader { .. } => true,
                ProposeError::Disk(_) => !self.alone.load(Ordering::Acquire),
                _ => false,
            };
            if !elsewhere || self.proposals.is_closed() {
                return Err(error);
            }
            let pause = backoff.next_delay();
            if Instant::now() + pause >= deadline || self.identity.is_removed() {
                return Err(match error {
                    ProposeError::NotLeader { .. } => ProposeError::NoQuorum(self.why_no_leader()),
                    other => other,
                });
            }
            let changes = changes.get_or_insert_with(|| self.role_changes.clone());
            // Tries again whether the leader changed or not.
            let _ = timeout(pause, changes.changed()).await;
        }
    }

    pub(crate) fn why_no_leader(&self) -> String {
        if self.identity.is_removed() {
            return "this server was removed from the group".to_owned();
        }
        let nodes = self.nodes();
        if nodes.is_empty() {
            return "this server has not been added to a group yet".to_owned();
        }
        let failing = self.links.as_ref().map(|links| links.failing()).unwrap_or_default();
        let missing: Vec<_> = nodes.keys().filter(|id| failing.contains(id)).map(|id| self.name_of(*id)).collect();
        let of = nodes.len();
        match missing.as_slice() {
            [] => format!("no quorum of its {of} servers elected one in time"),
            names => format!("of its {of} servers, {} cannot be reached", names.join(", ")),
        }
    }

    /// Waits until the proposals in flight leave room for one of this size.
    pub(crate) async fn turn(&self, bytes: usize) -> Result<OwnedSemaphorePermit, ProposeError> {
        if bytes > self.entry_bytes_max {
            return Err(ProposeError::TooLarge(bytes));
        }
        // The only voter could go on alone until its server has stopped.
        if let Some(verdict) = self.identity.verdict() {
            return Err(ProposeError::Stopped(verdict.to_string()));
        }
        let permits = (bytes.div_ceil(PERMIT_BYTES) as u32).clamp(1, self.proposals_max);
        // There is usually room. If others are waiting there is none: permits that are returned go to them.
        if let Ok(turn) = self.proposals.clone().try_acquire_many_owned(permits) {
            return Ok(turn);
        }
        match timeout(self.timeout, self.proposals.clone().acquire_many_owned(permits)).await {
            Ok(Ok(turn)) => Ok(turn),
            Ok(Err(_)) => Err(ProposeError::Stopped("it is shutting down".to_owned())),
            Err(_) => Err(ProposeError::Overloaded),
        }
    }

    /// Accepts no more proposals. A leader first answers those in flight, because the other members could not learn
    /// their outcome later.
    pub(crate) async fn finish_proposals(&self) {
        let leads_others = self.leads() && !self.alone.load(Ordering::Acquire);
        // Later proposals queue behind this wait. It has a limit, because without a quorum no answers come.
        let all = timeout(self.timeouts.election(), self.proposals.acquire_many(self.proposals_max));
        let _held = if leads_others { all.await.ok() } else { None };
        self.proposals.close();
    }

    /// Writes an encoded transaction through the leader, whoever that is, and returns when it is applied here.
    pub(crate) async fn propose(self: &Arc<Self>, transaction: Bytes) -> Result<TransactionOutcome, ProposeError> {
        let _turn = self.turn(transaction.len()).await?;
        let give_up = Instant::now() + LEADER_TIMEOUT.min(self.timeout);
        let (index, outcome) = self.ask_leader(give_up, |leader| self.propose_to(leader, transaction.clone())).await?;
        // Clients must be able to read their writes here. If this member leads, the entry is already applied.
        if self.machine.has_applied(index) {
            return Ok(outcome);
        }
        match timeout(self.timeout, self.machine.wait_applied(index)).await {
            Ok(()) => Ok(outcome),
            Err(_) => Err(ProposeError::Timeout),
        }
    }

    /// A plain function, so that the write is compiled here and not in each crate that proposes.
    fn propose_to(self: &Arc<Self>, leader: Leader, transaction: Bytes) -> Asked<(u64, TransactionOutcome)> {
        let core = self.clone();
        match leader {
            Leader::Here => Box::pin(async move { core.propose_here(transaction).await }),
            Leader::There(link) => Box::pin(async move { core.propose_there(&link, transaction).await }),
        }
    }

    /// Writes an encoded transaction as the leader. Returns the index of its entry and the outcome.
    pub(crate) async fn propose_here(&self, transaction: Bytes) -> Result<(u64, TransactionOutcome), ProposeError> {
        self.log.admit(transaction.len() as u64).map_err(ProposeError::Disk)?;
        self.quota.admit(&self.store, &transaction).map_err(ProposeError::NoSpace)?;
        let alone = self.alone.load(Ordering::Acquire);
        // The caller can repeat a refused write elsewhere, but not one that waits in the log of a deposed leader.
        if !alone && self.time_left() == Some(Duration::ZERO) {
            return Err(ProposeError::NotLeader { leader: None });
        }
        let limits = if alone { batch::ALONE } else { batch::IN_GROUP };
        let (raft, duty) = (self.raft.clone(), self.mark_duty.clone());
        let write = move |batch| duty.clone().write(raft.clone(), batch);
        self.answered(self.batches.propose(transaction, limits, write)).await
    }

    /// Writes an encoded transaction through another member, the leader.
    async fn propose_there(
        &self,
        link: &Arc<PeerLink>,
        transaction: Bytes,
    ) -> Result<(u64, TransactionOutcome), ProposeError> {
        let answer = self.answered(forward::propose(link, transaction, self.timeout)).await;
        answer.map_err(|refusal| self.noted(refusal))
    }

    async fn answered(&self, answer: oneshot::Receiver<Answer>) -> Answer {
        match timeout(self.timeout, answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(ProposeError::Stopped("it is shutting down".to_owned())),
            Err(_) => Err(ProposeError::Timeout),
        }
    }

    /// Records the leader's alarm as this member's own.
    fn noted(&self, refusal: ProposeError) -> ProposeError {
        if matches!(refusal, ProposeError::NoSpace(_)) {
            self.quota.refused(&self.store);
        }
        refusal
    }

    /// Returns when the store's state is at least as new as every write that was acknowledged before the call.
    pub(crate) async fn read_barrier(self: &Arc<Self>) -> Result<(), ProposeError> {
        // A write is acknowledged after it was applied, so a single member has nothing to wait for.
        if self.alone.load(Ordering::Acquire) && self.leads() {
            return Ok(());
        }
        let index = self.join_read_round().await?;
        // The rounds have their own timeout; what remains is to catch up.
        match timeout(self.timeout, self.machine.wait_applied(index)).await {
            Ok(()) => Ok(()),
            Err(_) => Err(ProposeError::NoQuorum("this server cannot catch up with it in time".to_owned())),
        }
    }

    /// A plain function, so that the round is compiled here and not in each crate that reads.
    fn join_read_round(self: &Arc<Self>) -> NextAnswer {
        let core = self.clone();
        self.reads.join(move || core.clone().read_round())
    }

    async fn read_round(self: Arc<Self>) -> Result<u64, ProposeError> {
        let deadline = Instant::now() + self.read_timeout;
        self.read_rounds.fetch_add(1, Ordering::Relaxed);
        self.ask_leader(deadline, |leader| {
            let core = self.clone();
            match leader {
                Leader::Here => Box::pin(async move { core.leader_read_index().await }),
                Leader::There(link) => Box::pin(async move {
                    let mut changes = core.raft.server_metrics();
                    tokio::select! {
                        index = core.ask_read_index(&link, deadline) => index,
                        // A dead leader's connection may last longer than the election.
                        _ = changes.wait_until(|now| now.current_leader != Some(link.id)) => {
                            Err(ProposeError::NotLeader { leader: None })
                        }
                    }
                }),
            }
        })
        .await
    }

    async fn ask_read_index(&self, link: &Arc<PeerLink>, deadline: Instant) -> Result<u64, ProposeError> {
        let client = link.client().await.map_err(not_sent)?;
        let asking = link.read_index(client, self.log.term());
        // Asking twice does no harm, so every failure can be retried.
        let late = |_| ProposeError::NotLeader { leader: None };
        let reply = timeout_at(deadline, asking).await.map_err(late)?;
        let reply = reply.map_err(|status| not_sent(link.failed(&status)))?;
        match reply.refusal.map(wire::read_refusal) {
            None => Ok(reply.index),
            // The leader stopped during the request.
            Some(ProposeError::Timeout) => Err(ProposeError::NotLeader { leader: None }),
            Some(error) => Err(error),
        }
    }

    /// When a caller that waits for a leader gives up.
    pub(crate) fn leader_deadline(&self) -> Instant {
        Instant::now() + LEADER_TIMEOUT.min(self.timeout)
    }
}
