//! A member: its log, state machine and openraft put together.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use component_base::release::TooOld;
use component_base::task::{spawn, spawn_blocking};
use futures::future::BoxFuture;
use mvcc::{Store, Transaction, TransactionOutcome};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::checkpointer::keep_checkpointing;
use crate::config::{Config, Statistics};
use crate::core::MemberCore;
use crate::directory::{DataDirectory, OpenError, unlikely_twice};
use crate::discovery::keep_searching;
use crate::disk::{Disk, RealDisk};
use crate::election::run_timers;
use crate::errors::ProposeError;
use crate::forks::{ForkWatch, OutdatedServer};
use crate::history::keep_history_small;
use crate::identity::MemberIdentity;
use crate::integrity::keep_watch;
use crate::integrity_state::{IntegrityReport, StateReport};
use crate::leadership::{self, MemberRoster};
use crate::limits::keep_limits_known;
use crate::members::MembershipChange;
use crate::membership_reconciler::{self, LearnerTimeouts, take_care};
use crate::packet_loss::PacketLoss;
use crate::peer::{Member, PeerDialer, PeerLinks, Peers, TcpDialer};
use crate::serving::{PeerListener, PeerService};
use crate::stand_back::keep_judging;
use crate::start::{become_ready, form, load, not_ready, start_raft};
use crate::timing::Timeouts;
use crate::types::PeerNode;
use crate::types::TypeConfig;
use crate::verdict::Verdict;

/// A running member. Dropping it does not stop it; [`shutdown`](Self::shutdown) does.
pub struct Node {
    pub(crate) core: Arc<MemberCore>,
    server: Option<PeerListener>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
    directory: Mutex<Option<DataDirectory>>,
}

/// How long the start of a group of one may take.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// Between two checks whether this member votes.
const LOOK: Duration = Duration::from_millis(50);

/// The parts of a member besides its configuration.
pub(crate) struct NodeParts {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) identity: Arc<MemberIdentity>,
    pub(crate) directory: Option<DataDirectory>,
    pub(crate) dial: Arc<dyn PeerDialer>,
    pub(crate) patience: LearnerTimeouts,
}

impl Node {
    /// Opens the member in its directory. At its first start it forms a group of one, unless it is to join another.
    ///
    /// When this returns, a single member is ready: it accepts writes, and everything acknowledged before is applied. A
    /// member that has peers, or is to join a group, is listening; [`ready`](Self::ready) waits for the rest.
    pub fn open(config: Config) -> BoxFuture<'static, Result<Self, OpenError>> {
        Box::pin(async move {
            let path = config.data_dir.clone();
            let opening = spawn_blocking(move || DataDirectory::open(&path));
            let directory = opening.await.map_err(|error| not_ready(&config.data_dir, &error))??;
            let path = directory.path().to_owned();
            let identity = MemberIdentity::new(directory.node_id(), directory.cluster_id(), Some(path.clone()))
                .after(directory.marker().earlier.clone());
            let parts = NodeParts {
                disk: Arc::new(RealDisk::new(path)),
                identity: Arc::new(identity),
                directory: Some(directory),
                dial: Arc::new(TcpDialer),
                patience: LearnerTimeouts::default(),
            };
            Self::start(config, parts).await
        })
    }

    /// Opens the member on any disk.
    #[cfg(test)]
    pub(crate) async fn open_on(config: Config, disk: Arc<dyn Disk>, node_id: u64) -> Result<Self, OpenError> {
        let identity = Arc::new(MemberIdentity::new(node_id, Some(1), None));
        let parts = NodeParts {
            disk,
            identity,
            directory: None,
            dial: Arc::new(TcpDialer),
            patience: LearnerTimeouts::default(),
        };
        Self::start(config, parts).await
    }

    pub(crate) async fn start(config: Config, parts: NodeParts) -> Result<Self, OpenError> {
        let NodeParts { disk, identity, directory, dial, patience } = parts;
        let started = Instant::now();
        let store = Store::new(config.limits.clone());
        let (log, machine) = {
            let for_load = config.clone();
            let store = store.clone();
            let loading = spawn_blocking(move || load(&for_load, &disk, store));
            loading.await.map_err(|error| not_ready(&config.data_dir, &error))??
        };
        let loaded = started.elapsed();
        let timeouts = Arc::new(Timeouts::new(config.timing));
        let name = config.peers.as_ref().map(|peers| peers.name.clone()).unwrap_or_default();
        let forks = Arc::new(ForkWatch::new(log.clone(), machine.clone(), name));
        let links = (config.peers.as_ref())
            .map(|peers| PeerLinks::new(&peers.client, dial, identity.clone(), timeouts.clone(), Some(forks.clone())));
        let peers = Peers { links, integrity_state: Arc::default(), timeouts, forks };
        let raft = start_raft(&config, identity.id(), peers.clone(), log.clone(), machine.clone()).await?;
        let core = MemberCore::new(&config, raft, machine, log, identity, peers);
        core.forks.set_voters(core.voter_set());
        let server = config.peers.as_ref().map(|peers| PeerListener::start(peers, PeerService::new(core.clone())));
        let node = Self { core, server, tasks: Mutex::default(), directory: Mutex::new(directory) };
        node.follow_membership();
        node.look_after(&config, patience);
        let core = &node.core;
        let ready = tokio::select! {
            ready = timeout(READY_TIMEOUT, begin(core.clone(), config.clone())) => {
                let late = Err("no leader was elected in time".to_owned());
                ready.unwrap_or(late).map_err(|detail| OpenError::NotReady { path: config.data_dir.clone(), detail })
            }
            // Startup does not wait for a failing disk; a running store does.
            error = core.log.failure() => Err(OpenError::io(&config.data_dir, error)),
        };
        match ready {
            Ok(()) => {
                let keys = core.store.statistics().keys;
                let revision = core.store.revision().get();
                tracing::info!(keys, revision, ?loaded, ready = ?started.elapsed(), "opened the store");
                Ok(node)
            }
            Err(error) => {
                node.shutdown().await;
                Err(error)
            }
        }
    }

    /// This member's identity. It is stored in the data directory and never reused.
    pub fn id(&self) -> u64 {
        self.core.identity.id()
    }

    /// The cluster's identity; none for a joiner that has not been contacted yet.
    pub fn cluster_id(&self) -> Option<u64> {
        self.core.identity.cluster()
    }

    /// Returns when each other member has answered a comparison, and none has shown that this one is outdated.
    pub fn meet_others(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.core.meet_others())
    }

    /// The cluster's previous numbers, from before it was restored or reset, newest first.
    pub fn earlier_clusters(&self) -> Vec<u64> {
        self.core.identity.earlier()
    }

    /// Replaces [`Self::earlier_clusters`], also in the data directory.
    pub fn learn_earlier_clusters(&self, earlier: &[u64]) -> Result<(), OpenError> {
        self.core.identity.learn_earlier(earlier)
    }

    /// The identities of all members, as far as this one knows.
    pub fn member_ids(&self) -> Vec<u64> {
        self.core.nodes().into_keys().collect()
    }

    /// Returns when this member votes if it is to, knows its leader, and has applied every write that was acknowledged before the
    /// call.
    pub fn ready(&self, within: Duration) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let ready = async {
                loop {
                    // A follower applies entries before they are on its disk. After a power cut, its log must still list it.
                    let is_listed_on_disk = self.core.listed().map(|place| place.index()) <= self.core.log.flushed();
                    if (self.core.is_full_voter() || self.core.is_non_voting())
                        && is_listed_on_disk
                        && self.core.read_barrier().await.is_ok()
                    {
                        return Ok(());
                    }
                    if self.is_removed() {
                        return Err(ProposeError::Membership("this server was removed from the group".to_owned()));
                    }
                    tokio::time::sleep(LOOK).await;
                }
            };
            let late = |_| ProposeError::NoQuorum(self.core.why_no_leader());
            timeout(within, ready).await.map_err(late)?
        })
    }

    /// The members as seen by the leader. If there is none, as seen by this member, and then none counts as reachable.
    pub fn members(&self) -> BoxFuture<'_, Vec<Member>> {
        Box::pin(self.core.members())
    }

    /// Like [`Self::members`], but also finds a leader that this member has not heard of. That can take a second longer.
    pub fn members_by_majority(&self) -> BoxFuture<'_, Vec<Member>> {
        Box::pin(self.core.members_by_majority())
    }

    /// Adds a member that was opened with [`Config::join`] and is listening. Returns when the group knows it. The
    /// leader promotes it to voter when it has caught up, and removes it if it is silent for 30 s or needs more than 10
    /// minutes.
    ///
    /// For an existing member this changes name and address. If another member has the name, that one is removed if it
    /// has been silent for 5 s; otherwise the request is [refused](ProposeError::Membership).
    pub fn add_member(&self, id: u64, name: &str, address: &str) -> BoxFuture<'_, Result<(), ProposeError>> {
        let node = PeerNode { name: name.to_owned(), address: address.to_owned(), non_voting: false };
        Box::pin(self.core.change(MembershipChange::Add { id, node }))
    }

    /// Like [`Self::add_member`], for a member that is never promoted, and stays when it is silent.
    pub fn add_non_voting(&self, id: u64, name: &str, address: &str) -> BoxFuture<'_, Result<(), ProposeError>> {
        let node = PeerNode { name: name.to_owned(), address: address.to_owned(), non_voting: true };
        Box::pin(self.core.change(MembershipChange::Add { id, node }))
    }

    /// The members that vote or will, as far as this one knows.
    pub fn voter_ids(&self) -> Vec<u64> {
        self.core.nodes().into_iter().filter(|(_, node)| !node.non_voting).map(|(id, _)| id).collect()
    }

    /// Removes a member for good; it can return only with an empty data directory, as a new member. Refused if the
    /// others would not be a quorum of the remaining group, or if there are no others.
    pub fn remove_member(&self, id: u64) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(self.core.change(MembershipChange::Remove { id }))
    }

    /// Whether the others said that this member was removed, or it has a [verdict](Self::verdict).
    pub fn is_removed(&self) -> bool {
        self.core.identity.is_removed()
    }

    /// Why this member's data is outdated, if it has found that out since its start.
    pub fn verdict(&self) -> Option<Verdict> {
        self.core.identity.verdict()
    }

    /// The other members that have said that they went back to older data.
    pub fn outdated_servers(&self) -> Vec<OutdatedServer> {
        self.core.outdated_servers()
    }

    /// Returns when [`is_removed`](Self::is_removed) becomes true.
    pub async fn removed(&self) {
        self.core.identity.removed().await;
    }

    /// The leader, as far as this member knows.
    pub fn leader(&self) -> Option<u64> {
        self.core.leader()
    }

    /// Whether this member is in contact with a leader now. [`Self::leader`] still names one that is gone.
    pub fn hears_leader(&self) -> bool {
        self.core.silence.hears_leader() || self.core.time_left().is_some_and(|left| !left.is_zero())
    }

    /// Follows whether this member leads. A leader that no quorum answers any more stops being one after an
    /// election timeout. The channel closes when the member stops.
    pub fn leadership(&self) -> watch::Receiver<bool> {
        let (sender, receiver) = watch::channel(self.core.time_left().is_some_and(|left| !left.is_zero()));
        self.tasks.lock().push(spawn(leadership::follow(self.core.clone(), sender)));
        receiver
    }

    /// Follows the other members and the leader. The channel closes when the member stops.
    pub fn roster(&self) -> watch::Receiver<MemberRoster> {
        let (sender, receiver) = watch::channel(MemberRoster::default());
        self.tasks.lock().push(spawn(leadership::follow_roster(self.core.clone(), sender)));
        receiver
    }

    /// Tells this member which of its links lose packets.
    pub fn set_packet_loss(&self, loss: PacketLoss) {
        *self.core.packet_loss.lock() = loss;
    }

    /// Transfers leadership to another member if this one leads and another can. Returns true if this member no longer
    /// leads.
    pub fn hand_over(&self) -> BoxFuture<'_, bool> {
        Box::pin(membership_reconciler::hand_over(&self.core))
    }

    #[cfg(test)]
    pub(crate) fn core(&self) -> &Arc<MemberCore> {
        &self.core
    }

    /// The state, for reading and watching; writes go through [`propose`](Self::propose).
    pub fn store(&self) -> &Arc<Store> {
        &self.core.store
    }

    /// Writes a transaction to the log of a quorum, applies it and returns the outcome. Works on any member: the
    /// leader does the write, and the call returns when this member has applied it too. During an election it waits for
    /// up to ten seconds. A transaction that may have reached one leader is never sent to another.
    pub async fn propose(&self, transaction: &Transaction) -> Result<TransactionOutcome, ProposeError> {
        self.core.propose(transaction.encode()).await
    }

    /// Returns when the store's state is at least as new as every write that was acknowledged before the call, on any
    /// member. Without it, reads of [`store`](Self::store) return what has arrived here so far, even if there is no
    /// leader.
    pub async fn read_barrier(&self) -> Result<(), ProposeError> {
        self.core.read_barrier().await
    }

    /// Whether this member is the only one, so that its state is always the newest.
    pub fn is_alone(&self) -> bool {
        self.core.alone.load(Ordering::Acquire)
    }

    /// All members with the statistics of their states. The states are compared at this member's revision.
    pub fn states(&self) -> BoxFuture<'_, Vec<(Member, Option<StateReport>)>> {
        Box::pin(self.core.states())
    }

    /// The result of the last comparison of the members' states, which happens every few minutes.
    pub fn integrity(&self) -> IntegrityReport {
        self.core.integrity_state.known()
    }

    /// Follows whether the state is almost full, or full. Only the leader's value is current.
    pub fn crowding(&self) -> tokio::sync::watch::Receiver<bool> {
        self.core.quota.is_crowded.subscribe()
    }

    /// Whether the state has reached its size limit, so that only writes that shrink it are accepted.
    pub fn is_full(&self) -> bool {
        self.core.quota.alarm(&self.core.store)
    }

    /// Sets [`StateReport::unready`]. A member begins with "is starting".
    pub fn set_unready(&self, reason: Option<&str>) {
        *self.core.unready.lock() = reason.map(str::to_owned);
    }

    /// Sets [`StateReport::warnings`].
    pub fn set_warnings(&self, warnings: Vec<String>) {
        *self.core.warnings.lock() = warnings;
    }

    /// Sets the function that answers [`Self::ask`] on this member, until it stops.
    pub fn answer_with(&self, answerer: crate::core::Answerer) {
        *self.core.answerer.lock() = Some(answerer);
    }

    /// Sends a message to the program around a member, which may be this one, and returns its answer.
    pub fn ask(
        &self,
        member: u64,
        message: bytes::Bytes,
    ) -> BoxFuture<'_, Result<bytes::Bytes, crate::messages::AskError>> {
        Box::pin(self.core.ask(member, message))
    }

    /// Checks the release of the server that listens at `address`, before it becomes a member.
    pub fn check_release_at<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<(), TooOld>> {
        Box::pin(async move {
            let Some(links) = &self.core.links else { return Ok(()) };
            links.check_release_at(address).await
        })
    }

    /// Counters and sizes.
    pub fn statistics(&self) -> Statistics {
        let core = &self.core;
        let counters = core.log.counters();
        let (checkpoints, checkpoint_failures) = core.machine.checkpoints();
        Statistics {
            fsyncs: counters.fsyncs.load(Ordering::Relaxed),
            sync_times: counters.sync_times.histogram(),
            elections: core.elections.load(Ordering::Relaxed),
            leader_changes: core.leader_changes.load(Ordering::Relaxed),
            election_timeout: core.timeouts.election(),
            unreachable_peers: core.links.as_ref().map_or(0, |links| links.failing().len() as u64),
            frames: counters.frames.load(Ordering::Relaxed),
            log_bytes: counters.bytes.load(Ordering::Relaxed),
            log_failures: counters.failures.load(Ordering::Relaxed),
            log_size: core.log.size(),
            checkpoints,
            checkpoint_failures,
            checkpoint_size: core.machine.checkpoint_size(),
            applied_index: core.machine.applied().map_or(0, |log_id| log_id.index()),
            read_rounds: core.read_rounds.load(Ordering::Relaxed),
            quota_bytes: core.quota.limit(&core.store),
            is_limited_by_memory: core.quota.is_limited_by_memory(&core.store),
            is_almost_full: core.quota.is_almost_full(&core.store),
            store: core.store.statistics(),
        }
    }

    /// Writes a checkpoint now, so that the next start has no log to replay.
    #[cfg(test)]
    pub(crate) async fn checkpoint(&self) -> Result<(), crate::checkpointer::CheckpointTaskError> {
        crate::checkpointer::checkpoint(&self.core).await
    }

    /// Stops the member. If it leads, another one takes over first. Everything acknowledged is already durable; the
    /// final checkpoint only speeds up the next start.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.core.finish_proposals().await;
            self.tasks.lock().drain(..).for_each(|task| task.abort());
            if self.core.leads() && self.core.nodes().len() > 1 {
                if self.hand_over().await {
                    // Not all members know the successor yet. They repeat a write that this member refuses, but not one whose
                    // connection breaks.
                    tokio::time::sleep(self.core.timeouts.announcement()).await;
                } else {
                    tracing::warn!("no other server took over leadership before shutdown");
                }
            }
            self.stop().await;
        })
    }

    /// Stops without telling the others.
    #[cfg(test)]
    pub(crate) async fn abort(&self) {
        self.core.proposals.close();
        self.tasks.lock().drain(..).for_each(|task| task.abort());
        self.stop().await;
    }

    async fn stop(&self) {
        // It may hold this member.
        self.core.answerer.lock().take();
        if let Some(server) = &self.server {
            server.close().await;
        }
        tokio::select! {
            // The core must hear of the shutdown, also if the log has failed already.
            biased;
            stopped = self.core.raft.try_shutdown() => if let Err(error) = stopped {
                tracing::warn!(%error, "the raft core did not stop cleanly");
            },
            // The core may be waiting for a vote to be written by a log that cannot write; then the log has to be
            // closed first.
            () = self.give_up_failing_log() => {}
        }
        if let Some(links) = &self.core.links {
            links.close();
        }
        self.core.store.close();
        let machine = self.core.machine.clone();
        let log = self.core.log.clone();
        let closing = spawn_blocking(move || {
            if let Err(error) = machine.write_checkpoint() {
                tracing::warn!(%error, "cannot write a checkpoint at shutdown; the next start replays the log instead");
            }
            machine.close();
            log.close();
        });
        if let Err(error) = closing.await {
            tracing::warn!(%error, "closing the store failed");
        }
        // Comes last, because from here on another process may open the directory.
        self.directory.lock().take();
    }

    /// Announces another address of this member to the group.
    pub fn move_to(&self, address: String) {
        self.core.address.send_replace(address);
    }

    /// Sets further machines on which this member looks for missing ones. IPv6 addresses are in brackets.
    pub fn search_at(&self, hosts: Vec<String>) {
        self.core.hints.set_hosts(hosts);
    }

    /// Closes the log if it cannot write. Never returns.
    async fn give_up_failing_log(&self) {
        self.core.log.failure().await;
        let log = self.core.log.clone();
        if let Err(error) = spawn_blocking(move || log.close()).await {
            tracing::warn!(%error, "closing the log failed");
        }
        std::future::pending().await
    }

    /// Keeps what depends on the membership up to date.
    fn follow_membership(&self) {
        let core = self.core.clone();
        let mut changes = core.role_changes.clone();
        let adapt = move |core: &MemberCore| {
            let nodes = core.nodes();
            core.identity.note_listed(core.listed());
            core.forks.set_voters(core.voter_set());
            let alone = nodes.len() == 1 && nodes.contains_key(&core.identity.id());
            core.alone.store(alone, Ordering::Release);
            if let Some(links) = &core.links {
                links.follow(&nodes);
            }
        };
        adapt(&core);
        self.tasks.lock().push(spawn(async move {
            while changes.changed().await.is_ok() {
                adapt(&core);
            }
        }));
    }

    fn look_after(&self, config: &Config, patience: LearnerTimeouts) {
        let own = config.peers.as_ref().map(|peers| PeerNode {
            name: peers.name.clone(),
            address: peers.advertise.clone(),
            non_voting: config.non_voting,
        });
        let care = spawn(take_care(self.core.clone(), own, patience));
        let watch = spawn(keep_watch(self.core.clone(), config.compare_every));
        let timers = spawn(run_timers(self.core.clone()));
        let checkpoints = spawn(keep_checkpointing(self.core.clone()));
        let history = spawn(keep_history_small(self.core.clone()));
        let search = spawn(keep_searching(self.core.clone()));
        let judge = spawn(keep_judging(self.core.clone()));
        self.tasks.lock().extend([care, watch, timers, checkpoints, history, search, judge]);
        self.tasks.lock().extend(config.memory.map(|_| spawn(keep_limits_known(self.core.clone()))));
    }
}

/// Forms a group of one at the first start, and waits until a group of one is ready at every start.
async fn begin(core: Arc<MemberCore>, config: Config) -> Result<(), String> {
    let raft = core.raft.clone();
    let new = !raft.is_initialized().await.map_err(|error| error.to_string())?;
    if new && config.join {
        // It becomes a member when a group adds it.
        return Ok(());
    }
    if core.identity.cluster().is_none() {
        core.identity.adopt(unlikely_twice()).map_err(|error| error.to_string())?;
    }
    if new {
        form(&raft, core.identity.id(), &config).await?;
    }
    let id = core.identity.id();
    let standing = move |state: &openraft::RaftState<TypeConfig>| {
        let newest = state.membership_state.effective();
        let agreed = state.membership_state.committed();
        let listed = [newest, agreed].iter().any(|members| members.get_node(&id).is_some());
        (listed, newest.get_node(&id).is_some() && newest.nodes().count() == 1)
    };
    let (listed, alone) = raft.with_raft_state(standing).await.map_err(|error| error.to_string())?;
    if !listed && !config.join {
        core.identity.note_removed();
        return Ok(());
    }
    if alone {
        return become_ready(raft).await;
    }
    Ok(())
}
