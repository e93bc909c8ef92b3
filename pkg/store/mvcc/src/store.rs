use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::Waker;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::RwLock;

use crate::feed::WatchFeed;
use crate::groups::WatchFilter;
use crate::map::{RecordMap, RetiredNodes};
use crate::record::RecordParts;
use crate::ring::EventRing;
use crate::{
    Event, EventKind, Operation, Precondition, Record, Revision, Snapshot, Transaction, TransactionOutcome, WatchEnd,
    Watcher,
};

/// How much history is kept.
#[derive(Clone, Debug)]
pub struct HistoryLimits {
    /// Memory limit for recent changes, which count with their size before compression.
    pub ring_bytes_max: usize,
    /// How long changes are kept.
    pub ring_age_max: Duration,
    /// Number of older snapshots that are kept beyond the ring for paged reads.
    pub pins_max: usize,
    /// Limit of overwritten data that pinned snapshots may keep alive.
    pub pinned_bytes_max: u64,
}

impl Default for HistoryLimits {
    fn default() -> Self {
        Self {
            ring_bytes_max: 64 << 20,
            ring_age_max: Duration::from_secs(9 * 60),
            pins_max: 32,
            pinned_bytes_max: 128 << 20,
        }
    }
}

/// Why a revision cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OutOfRange {
    /// It is too old.
    #[error("revision was compacted, the oldest that can be read is {floor}")]
    Compacted {
        /// The oldest readable revision.
        floor: Revision,
    },
    /// It does not exist yet.
    #[error("revision is in the future, the newest is {current}")]
    Future {
        /// The newest revision.
        current: Revision,
    },
}

/// Sizes for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Number of live keys.
    pub keys: usize,
    /// Approximate memory use of the newest versions of all keys.
    pub bytes: u64,
    /// Events in the ring.
    pub ring_events: usize,
    /// Memory use of the ring.
    pub ring_bytes: usize,
    /// Pinned older snapshots.
    pub pins: usize,
    /// Open watches.
    pub watchers: usize,
}

/// Maximum number of events that one write compacts.
const EVENTS_A_STEP: usize = 64;
/// Maximum number of nodes of discarded states that one write frees.
const NODES_A_STEP: usize = 4;

/// The state machine. It is entirely in memory; the caller's log and checkpoint make it durable.
pub struct Store {
    pub(crate) state: RwLock<StoreState>,
    /// The newest revision, readable without the lock. May lag behind the state's, but is never ahead.
    published: AtomicU64,
    /// Memory use of the newest versions and the ring, readable without the lock.
    used: AtomicU64,
    /// The number of live keys, likewise.
    keys: AtomicU64,
    feed: WatchFeed,
    limits: HistoryLimits,
    /// A further limit of the ring's memory, which can change: see [`Self::limit_history`].
    history_bytes_max: AtomicUsize,
}

pub(crate) struct StoreState {
    map: RecordMap,
    pub(crate) revision: Revision,
    pub(crate) ring: EventRing,
    pins: VecDeque<PinnedSnapshot>,
    /// Discarded pinned states, freed step by step.
    garbage: RetiredNodes,
    /// Total bytes of all versions ever overwritten or deleted.
    retired_bytes: u64,
}

struct PinnedSnapshot {
    snapshot: Snapshot,
    at: Instant,
    retired_bytes: u64,
}

impl Store {
    /// An empty store.
    pub fn new(limits: HistoryLimits) -> Arc<Self> {
        let revision = Revision::FIRST;
        let state = StoreState {
            map: RecordMap::default(),
            revision,
            ring: EventRing::new(revision),
            pins: VecDeque::new(),
            garbage: RetiredNodes::default(),
            retired_bytes: 0,
        };
        Arc::new(Self {
            state: RwLock::new(state),
            published: AtomicU64::new(revision.get()),
            used: AtomicU64::new(0),
            keys: AtomicU64::new(0),
            feed: WatchFeed::default(),
            limits,
            history_bytes_max: AtomicUsize::new(usize::MAX),
        })
    }

    /// Replaces the whole state with that of a checkpoint or of a peer's snapshot. Ends all watches.
    pub fn restore(&self, revision: u64, records: impl IntoIterator<Item = Record>) {
        let mut map = RecordMap::default();
        for record in records {
            map.insert(Arc::new(record));
        }
        self.replace(map, Revision::new(revision.max(Revision::FIRST.get())));
    }

    /// Replaces the whole state with that of a snapshot. Ends all watches.
    pub fn restore_snapshot(&self, snapshot: &Snapshot) {
        self.replace(snapshot.map.clone(), snapshot.revision);
    }

    fn replace(&self, map: RecordMap, revision: Revision) {
        let mut state = self.state.write();
        let old = (
            std::mem::replace(&mut state.map, map),
            std::mem::replace(&mut state.ring, EventRing::new(revision)),
            std::mem::take(&mut state.pins),
        );
        state.revision = revision;
        self.note_size(&state);
        self.published.store(revision.get(), Ordering::Release);
        self.feed.end_all(WatchEnd::Lagged);
        drop(state);
        // Freeing a whole state takes a while, so readers must not have to wait for it.
        drop(old);
    }

    /// Applies a committed transaction. Deterministic: equal stores given equal transactions stay equal.
    pub fn apply(&self, transaction: &Transaction, now: Instant) -> TransactionOutcome {
        let mut wake = Vec::new();
        let mut state = self.state.write();
        if let Some(precondition) = transaction.preconditions.iter().position(|precondition| !state.holds(precondition))
        {
            let key = transaction.preconditions[precondition].key();
            return TransactionOutcome::Conflict { precondition, current: state.map.get(key).cloned() };
        }
        let mut events = Vec::with_capacity(transaction.operations.len());
        for operation in &transaction.operations {
            if let Some(event) = state.change(operation) {
                self.feed.publish(&event, state.ring.floor(), &mut wake);
                state.ring.push(event.clone(), now);
                events.push(event);
            }
        }
        self.compact(&mut state, now);
        self.published.store(state.revision.get(), Ordering::Release);
        drop(state);
        wake.into_iter().for_each(Waker::wake);
        TransactionOutcome::Committed(events)
    }

    /// Keeps the history within this size too, in place of that of an earlier call. The excess goes step by step.
    pub fn limit_history(&self, bytes: usize) {
        self.history_bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// Discards what exceeds the limits, a few events and nodes per write, so that no single write is slow. Returns false
    /// if there were none.
    pub(crate) fn compact(&self, state: &mut StoreState, now: Instant) -> bool {
        let HistoryLimits { ring_bytes_max, ring_age_max, .. } = self.limits;
        let ring_bytes_max = ring_bytes_max.min(self.history_bytes_max.load(Ordering::Relaxed));
        let nodes = state.garbage.free(NODES_A_STEP);
        let events =
            (0..EVENTS_A_STEP).take_while(|_| state.ring.pop_excess(ring_bytes_max, ring_age_max, now)).count();
        self.note_size(state);
        while let Some(pin) = self.excess_pin(state, now).and_then(|index| state.pins.remove(index)) {
            state.garbage.add(pin.snapshot.map);
        }
        nodes + events > 0
    }

    fn note_size(&self, state: &StoreState) {
        self.used.store(state.used(), Ordering::Relaxed);
        self.keys.store(state.map.len() as u64, Ordering::Relaxed);
    }

    /// The position of the first pin that exceeds a limit.
    fn excess_pin(&self, state: &StoreState, now: Instant) -> Option<usize> {
        state.pins.iter().position(|pin| {
            state.pins.len() > self.limits.pins_max
                || now.saturating_duration_since(pin.at) > self.limits.ring_age_max
                || state.retired_bytes - pin.retired_bytes > self.limits.pinned_bytes_max
        })
    }

    /// The newest version of a key.
    pub fn get(&self, key: &[u8]) -> Option<Arc<Record>> {
        self.state.read().map.get(key).cloned()
    }

    /// The newest revision.
    pub fn revision(&self) -> Revision {
        Revision::new(self.published.load(Ordering::Acquire))
    }

    /// Approximate memory use of the newest versions of all keys and of the history.
    pub fn used_bytes(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// The number of live keys.
    pub fn key_count(&self) -> u64 {
        self.keys.load(Ordering::Relaxed)
    }

    /// The oldest revision that watches and exact reads can start from, apart from pinned snapshots.
    pub fn compacted(&self) -> Revision {
        self.state.read().ring.floor()
    }

    /// The newest state.
    pub fn snapshot(&self) -> Snapshot {
        self.state.read().snapshot()
    }

    /// Keeps a snapshot available to [`snapshot_at`](Self::snapshot_at), because a paged read will continue from it.
    pub fn pin(&self, snapshot: &Snapshot, now: Instant) {
        let mut state = self.state.write();
        // Later pages keep the time of the first, so that nothing is pinned forever.
        if state.pinned(snapshot.revision.get()).is_none() {
            let retired_bytes = state.retired_bytes;
            // Another server may have served the first page, or its pin here may have expired.
            let at = state.ring.replaced_at(snapshot.revision).unwrap_or(now);
            state.pins.push_back(PinnedSnapshot { snapshot: snapshot.clone(), at, retired_bytes });
        }
        self.compact(&mut state, now);
    }

    /// Follows the changes of `prefix` after revision `from`, which may be in the future. A prefix that does not end in
    /// `/` is one whole key.
    pub fn watch(self: &Arc<Self>, prefix: &[u8], from: u64) -> Result<Watcher, OutOfRange> {
        self.watch_chosen(prefix, from, None)
    }

    /// Like [`watch`](Self::watch), but skips most changes that `choice` does not concern.
    pub fn watch_chosen(
        self: &Arc<Self>,
        prefix: &[u8],
        from: u64,
        choice: Option<WatchFilter>,
    ) -> Result<Watcher, OutOfRange> {
        // Held while joining, so that no change falls between reading the revision and joining the group.
        let state = self.state.read();
        if from < state.ring.floor().get() {
            return Err(OutOfRange::Compacted { floor: state.ring.floor() });
        }
        let prefix = Bytes::copy_from_slice(prefix);
        Ok(self.feed.join(self.clone(), prefix, choice, Revision::new(from), state.revision))
    }

    pub(crate) fn feed(&self) -> &WatchFeed {
        &self.feed
    }

    /// Ends all watches.
    pub fn close(&self) {
        self.feed.end_all(WatchEnd::Closed);
    }

    /// Sizes for metrics.
    pub fn statistics(&self) -> Statistics {
        let state = self.state.read();
        Statistics {
            keys: state.map.len(),
            bytes: state.map.bytes(),
            ring_events: state.ring.len(),
            ring_bytes: state.ring.bytes(),
            pins: state.pins.len(),
            watchers: self.feed.watchers(),
        }
    }
}

impl StoreState {
    fn used(&self) -> u64 {
        self.map.bytes() + self.ring.bytes() as u64
    }

    pub(crate) fn pinned(&self, revision: u64) -> Option<&Snapshot> {
        self.pins.iter().map(|pin| &pin.snapshot).find(|snapshot| snapshot.revision.get() == revision)
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        Snapshot { map: self.map.clone(), revision: self.revision }
    }

    fn holds(&self, precondition: &Precondition) -> bool {
        match precondition {
            Precondition::Absent { key } => self.map.get(key).is_none(),
            Precondition::Unchanged { key, revision } => {
                self.map.get(key).is_some_and(|record| record.mod_revision() == *revision)
            }
        }
    }

    /// Performs one operation; `None` if there was nothing to change.
    fn change(&mut self, operation: &Operation) -> Option<Arc<Event>> {
        let revision = self.revision.next();
        let event = match operation {
            Operation::Put { key, body, stamp_at, attributes } => {
                let (head, tail) = body.split_at(*stamp_at as usize);
                let (record, previous) = self.map.replace(key, |there| {
                    let created = there.map_or(revision, Record::create_revision);
                    Arc::new(Record::stamped(RecordParts { key, attributes, head, tail }, created, revision))
                });
                let kind = if previous.is_some() { EventKind::Updated } else { EventKind::Created };
                Event { kind, record, previous }
            }
            Operation::Delete { key } => {
                let previous = self.map.remove(key)?;
                let record = Arc::new(previous.restamped(revision));
                Event { kind: EventKind::Deleted, record, previous: Some(previous) }
            }
        };
        self.retired_bytes += event.previous.as_ref().map_or(0, |previous| previous.weight() as u64);
        self.revision = revision;
        Some(Arc::new(event))
    }
}

#[cfg(test)]
#[path = "store_tests.rs"]
mod tests;
