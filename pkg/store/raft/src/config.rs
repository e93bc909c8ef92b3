//! Configuration, errors and statistics of a member.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::log::{LogConfig, SyncHistogram};
use crate::memory::MemberMemory;
use crate::peer::PeerConfig;
use crate::quota::{Urgency, UrgencyOf};
use crate::timing::Timing;

/// How a member saves a state whose writes the leader may lack.
#[derive(Clone)]
pub struct KeepState {
    /// Blocks until the state is on the disk.
    pub save: Arc<dyn Fn(mvcc::Snapshot) -> std::io::Result<()> + Send + Sync>,
    /// Whether a key is one that expires anyway, so that a lost write to it is not worth a copy.
    pub expires: fn(&[u8]) -> bool,
}

impl std::fmt::Debug for KeepState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeepState").finish_non_exhaustive()
    }
}

/// Configuration of a member.
#[derive(Clone, Debug)]
pub struct Config {
    /// The directory of all its files.
    pub data_dir: PathBuf,
    /// How this member talks to others; none for a single server.
    pub peers: Option<PeerConfig>,
    /// A member without data waits to be added to a group instead of forming its own.
    pub join: bool,
    /// This member wants no vote. One that has a vote already keeps it.
    pub non_voting: bool,
    /// Gets this member's state before a leader replaces writes that may have been confirmed.
    pub keep_state: Option<KeepState>,
    /// How much history the store keeps.
    pub limits: mvcc::HistoryLimits,
    /// Log bytes after which a checkpoint is written.
    pub checkpoint_bytes: u64,
    /// Entries that a checkpoint leaves in the log, so that a peer that lags a little needs no snapshot.
    pub entries_kept: u64,
    /// Of those entries, no more than about this many bytes stay.
    pub log_bytes_kept: u64,
    /// Length of a log segment.
    pub segment_bytes: u64,
    /// Bytes of proposals that may be in flight.
    pub proposals_bytes_max: u32,
    /// How long a proposal waits for its turn, and then again for its commit.
    pub proposal_timeout: Duration,
    /// How long a read waits for confirmation by a quorum.
    pub read_timeout: Duration,
    /// Size limit of the state including its history, in bytes; 0 for no limit. Writes that would exceed it are
    /// refused.
    pub quota_bytes: u64,
    /// The memory of this member's machine. That of the smallest member lowers the size limit.
    pub memory: Option<MemberMemory>,
    /// Says which writes go on beyond the limit while its reserve lasts.
    pub urgency_of: UrgencyOf,
    /// How often the members compare their states.
    pub compare_every: Duration,
    /// Heartbeats and election timeouts.
    pub timing: Timing,
    /// The program's version, which this member reports to the others.
    pub version: String,
}

impl Config {
    /// The default configuration.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            data_dir: data_dir.into(),
            peers: None,
            join: false,
            non_voting: false,
            keep_state: None,
            limits: mvcc::HistoryLimits::default(),
            checkpoint_bytes: 16 << 20,
            entries_kept: 256,
            log_bytes_kept: 64 << 20,
            segment_bytes: LogConfig::default().segment_bytes,
            proposals_bytes_max: 64 << 20,
            proposal_timeout: Duration::from_secs(20),
            read_timeout: Duration::from_secs(5),
            quota_bytes: 0,
            memory: None,
            urgency_of: |_, _| Urgency::None,
            compare_every: Duration::from_secs(5 * 60),
            timing: Timing::default(),
            version: String::new(),
        }
    }
}

/// Counters and sizes for metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct Statistics {
    /// fdatasync calls of the log.
    pub fsyncs: u64,
    /// How long the syncs of frames took.
    pub sync_times: SyncHistogram,
    /// How often this member missed a leader and asked for an election. Repeated attempts count once.
    pub elections: u64,
    /// How many leaders this member has seen take office.
    pub leader_changes: u64,
    /// The current election timeout.
    pub election_timeout: Duration,
    /// Members that this one cannot connect to.
    pub unreachable_peers: u64,
    /// Frames (batches of entries) written.
    pub frames: u64,
    /// Bytes written to the log.
    pub log_bytes: u64,
    /// Failed attempts to write the log.
    pub log_failures: u64,
    /// Size of the log files in bytes.
    pub log_size: u64,
    /// Checkpoints written.
    pub checkpoints: u64,
    /// Failed checkpoints; each is retried.
    pub checkpoint_failures: u64,
    /// Size of the checkpoint file in bytes.
    pub checkpoint_size: u64,
    /// Index of the newest applied log entry.
    pub applied_index: u64,
    /// How often this member asked a quorum, or the leader, for a read index.
    pub read_rounds: u64,
    /// Size limit of the state including its history, in bytes; 0 for no limit.
    pub quota_bytes: u64,
    /// That limit comes from the memory of the smallest member, and is below the configured one.
    pub is_limited_by_memory: bool,
    /// The state is close to that limit.
    pub is_almost_full: bool,
    /// Statistics of the store.
    pub store: mvcc::Statistics,
}
