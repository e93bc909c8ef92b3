//! Starts the raft core from a data directory.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use mvcc::Store;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use openraft::{Raft, ReadPolicy, SnapshotPolicy};

use crate::checkpoint::{CheckpointError, LoadedCheckpoint};
use crate::config::Config;
use crate::directory::OpenError;
use crate::disk::Disk;
use crate::log::{LogConfig, LogDamage, LogStore};
use crate::machine::StateMachine;
use crate::peer::Peers;
use crate::types::{PeerNode, TypeConfig};

/// Delays before a peer is retried, in openraft's notation.
const BACKOFF: &str = "25ms 50ms 100ms ...500ms";

pub(crate) fn not_ready(path: &Path, error: &dyn std::fmt::Display) -> OpenError {
    OpenError::NotReady { path: path.to_owned(), detail: error.to_string() }
}

pub(crate) fn unreadable_log(path: &Path, error: std::io::Error) -> OpenError {
    match error.kind() {
        std::io::ErrorKind::InvalidData => OpenError::Corrupt { path: path.to_owned(), detail: error.to_string() },
        _ => OpenError::io(path, error),
    }
}

/// Reads the checkpoint and the log and checks that they belong together.
pub(crate) fn load(
    config: &Config,
    disk: &Arc<dyn Disk>,
    store: Arc<Store>,
) -> Result<(LogStore, StateMachine), OpenError> {
    let path = &config.data_dir;
    let checkpoint_failed = |error| match error {
        CheckpointError::Io(error) => OpenError::io(path, error),
        CheckpointError::Damaged(detail) => OpenError::Corrupt { path: path.join("state.redb"), detail },
    };
    // After a kill, a start writes the whole checkpoint again. It must not do so before each further kill.
    if let Some(memory) = config.memory
        && let Some(state_bytes) = memory.find_excess(path)
    {
        return Err(OpenError::TooLarge { path: path.clone(), state_bytes, memory_bytes: memory.bytes });
    }
    // If the previous process died before it synced the directory, a power loss could still undo its renames.
    disk.sync().map_err(|error| OpenError::io(path, error))?;
    let had_checkpoint = LoadedCheckpoint::exists(&**disk).map_err(|error| OpenError::io(path, error))?;
    let log_config = LogConfig { segment_bytes: config.segment_bytes, ..LogConfig::default() };
    let log = LogStore::open(disk.clone(), log_config).map_err(|error| match error {
        LogDamage::Io(error) => OpenError::io(path, error),
        LogDamage::Corrupt { file, detail } => OpenError::Corrupt { path: path.join(file), detail },
    })?;
    let corrupt = |detail: String| OpenError::Corrupt { path: path.clone(), detail };
    if !had_checkpoint && log.purged_log_id().is_some() {
        return Err(corrupt("the log starts after a checkpoint, but state.redb is missing".to_owned()));
    }
    let checkpoint = LoadedCheckpoint::open(disk.clone()).map_err(checkpoint_failed)?;
    let machine = StateMachine::open(store, checkpoint, config.checkpoint_bytes).map_err(checkpoint_failed)?;
    let applied = machine.applied();
    let purged = log.purged_log_id();
    let last = log.last_log_id();
    if purged > applied {
        return Err(corrupt(format!(
            "the checkpoint ends at entry {}, but the log starts after entry {}: the entries between are missing",
            applied.map_or(0, |log_id| log_id.index()),
            purged.map_or(0, |log_id| log_id.index()),
        )));
    }
    // With peers, the power may have been lost between installing a peer's state and noting that in the log.
    if last < applied && machine.members() < 2 {
        return Err(corrupt(format!(
            "the checkpoint ends at entry {}, the log at entry {}: log files are missing",
            applied.map_or(0, |log_id| log_id.index()),
            last.map_or(0, |log_id| log_id.index()),
        )));
    }
    log.note_committed(applied);
    // These entries are applied only with a leader, and the comparison with that leader comes first.
    let marks = log.visit(applied, log.committed(), |entries| machine.read_marks(entries));
    marks.map_err(|error| unreadable_log(path, error))?;
    Ok((log, machine))
}

/// Forms a group of one at the first start.
pub(crate) async fn form(raft: &Raft<TypeConfig, StateMachine>, id: u64, config: &Config) -> Result<(), String> {
    let own = config.peers.as_ref().map_or_else(PeerNode::default, |peers| PeerNode {
        name: peers.name.clone(),
        address: peers.advertise.clone(),
        non_voting: false,
    });
    raft.initialize(BTreeMap::from([(id, own)])).await.map_err(|error| error.to_string())
}

/// Returns when a group of one has applied everything acknowledged before.
pub(crate) async fn become_ready(raft: Raft<TypeConfig, StateMachine>) -> Result<(), String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    // Nobody else can be elected. Has no effect if this member already leads.
    raft.trigger().elect(false).await.map_err(|error| text(&error))?;
    let mut metrics = raft.server_metrics();
    while metrics.borrow_watched().current_leader.is_none() {
        metrics.changed().await.map_err(|error| text(&error))?;
    }
    match raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
        // Others have joined meanwhile; acknowledged entries arrive over time.
        Ok(_) | Err(RaftError::APIError(_)) => Ok(()),
        Err(error) => Err(text(&error)),
    }
}

pub(crate) async fn start_raft(
    config: &Config,
    node_id: u64,
    peers: Peers,
    log: LogStore,
    machine: StateMachine,
) -> Result<Raft<TypeConfig, StateMachine>, OpenError> {
    let limit = config.timing.election_timeout_max.as_millis() as u64;
    let raft_config = openraft::Config {
        cluster_name: "coracle".to_owned(),
        // With the timers off, these are the limits for the answer to a heartbeat, for the answer to a vote request,
        // and for the age of a leader's last confirmation. openraft wants them in ascending order.
        heartbeat_interval: limit,
        election_timeout_min: limit + 1,
        election_timeout_max: limit + 2,
        // A follower that returns with an earlier copy of its disk gets the missing entries again. `forks` guards the rest.
        allow_log_reversion: Some(true),
        // Checkpoints depend on the size of the log, not on openraft's count of entries.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: config.entries_kept,
        // The module `election` has the timers.
        enable_tick: false,
        enable_elect: false,
        backoff: Some(BACKOFF.to_owned()),
        // A restarted leader would ask for votes without a pre-vote, and could depose its successor.
        enable_leader_restore: Some(false),
        ..openraft::Config::default()
    };
    let raft_config = raft_config.validate().map_err(|error| not_ready(&config.data_dir, &error))?;
    Raft::new(node_id, Arc::new(raft_config), peers, log, machine)
        .await
        .map_err(|error| not_ready(&config.data_dir, &error))
}
