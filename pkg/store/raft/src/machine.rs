//! Applies committed entries to the store, and remembers the changes until the next checkpoint.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use component_base::task::spawn_blocking;
use futures::{Stream, StreamExt as _};
use mvcc::{StateDigest, Store, Transaction, TransactionOutcome};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::checkpoint::{Changes, CheckpointError, CheckpointMeta, Loaded, LoadedCheckpoint};
use crate::disk::{Disk, is_full};
use crate::log::LogStore;
use crate::marks::Marks;
use crate::types::{
    ApplyResponse, Entry, LogId, MarkedState, Membership, Snapshot, SnapshotMeta, StoredMembership, TypeConfig,
};

/// Entries applied under one lock, which blocks readers of the membership and of the applied index.
const APPLIED_AT_ONCE: usize = 64;
/// Between two attempts to write a peer's state to a full disk.
const INSTALL_PAUSE: Duration = Duration::from_secs(2);

/// A handle of the state machine; clones share it.
#[derive(Clone)]
pub(crate) struct StateMachine {
    shared: Arc<SharedMachine>,
}

struct SharedMachine {
    store: Arc<Store>,
    checkpoint: LoadedCheckpoint,
    /// Held while changes are taken and written: another writer in between would store an applied index whose changes
    /// are not yet on disk.
    writing: Mutex<()>,
    state: Mutex<AppliedState>,
    /// Index of the newest applied entry, for callers that wait for one.
    applied: watch::Sender<u64>,
    /// Signals that enough changes have accumulated for a checkpoint.
    due: Notify,
    due_bytes: u64,
    checkpoints: AtomicU64,
    checkpoint_failures: AtomicU64,
    /// Why the last checkpoint failed, if it did.
    problem: Mutex<Option<String>>,
    closed: AtomicBool,
}

struct AppliedState {
    applied: Option<LogId>,
    membership: StoredMembership,
    /// After a start, they may reach beyond the applied entries.
    marks: Marks,
    /// Changes since the last checkpoint.
    changes: Changes,
    /// Log bytes since the last checkpoint.
    bytes: u64,
    /// The last checkpoint's metadata.
    durable: SnapshotMeta,
    /// Voters that this process has seen leave. Their identities are not reused.
    removed: HashSet<u64>,
}

impl StateMachine {
    /// Fills the store from the checkpoint.
    pub(crate) fn open(
        store: Arc<Store>,
        checkpoint: LoadedCheckpoint,
        due_bytes: u64,
    ) -> Result<Self, CheckpointError> {
        let Loaded { meta, records, unsealed } = checkpoint.load()?;
        store.restore(meta.revision, records);
        if unsealed && meta.applied.is_some() {
            checkpoint.replace(&meta, &store.snapshot())?;
        }
        let durable = SnapshotMeta { last_log_id: meta.applied, last_membership: meta.membership.clone() };
        let state = AppliedState {
            applied: meta.applied,
            membership: meta.membership,
            marks: meta.marks,
            changes: Changes::new(),
            bytes: 0,
            durable,
            removed: HashSet::new(),
        };
        let shared = SharedMachine {
            store,
            checkpoint,
            writing: Mutex::new(()),
            applied: watch::Sender::new(meta.applied.map_or(0, |log_id| log_id.index())),
            state: Mutex::new(state),
            due: Notify::new(),
            due_bytes,
            checkpoints: AtomicU64::new(0),
            checkpoint_failures: AtomicU64::new(0),
            problem: Mutex::default(),
            closed: AtomicBool::new(false),
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    pub(crate) fn store(&self) -> &Arc<Store> {
        &self.shared.store
    }

    /// Number of members in the newest applied membership.
    pub(crate) fn members(&self) -> usize {
        self.shared.state.lock().membership.nodes().count()
    }

    /// The newest applied membership.
    pub(crate) fn membership(&self) -> Membership {
        self.shared.state.lock().membership.membership().clone()
    }

    pub(crate) fn applied(&self) -> Option<LogId> {
        self.shared.state.lock().applied
    }

    pub(crate) fn marks(&self) -> Marks {
        self.shared.state.lock().marks.clone()
    }

    /// Takes the marks of committed entries that are not applied yet.
    pub(crate) fn read_marks(&self, entries: &[Entry]) {
        let mut state = self.shared.state.lock();
        for entry in entries {
            read_mark(&mut state.marks, entry);
        }
    }

    /// The state that this member would have with all of its log, also with entries that it does not know to be committed.
    /// Blocks on the disk.
    pub(crate) fn with_whole_log(&self, log: &LogStore) -> io::Result<mvcc::Snapshot> {
        let Snapshot { meta, snapshot } = self.newest();
        let store = Store::new(mvcc::HistoryLimits::default());
        store.restore_snapshot(&snapshot.state);
        log.visit(meta.last_log_id, log.last_log_id(), |entries| {
            for transaction in entries.iter().filter_map(transaction_of) {
                store.apply(&transaction, Instant::now());
            }
        })?;
        Ok(store.snapshot())
    }

    fn newest(&self) -> Snapshot {
        let state = self.shared.state.lock();
        let meta = SnapshotMeta { last_log_id: state.applied, last_membership: state.membership.clone() };
        Snapshot { meta, snapshot: MarkedState { state: self.shared.store.snapshot(), marks: state.marks.clone() } }
    }

    /// The applied index, with the revision and digest of the state at that index.
    pub(crate) fn moment(&self) -> (u64, u64, StateDigest) {
        let state = self.shared.state.lock();
        let snapshot = self.shared.store.snapshot();
        (state.applied.map_or(0, |log_id| log_id.index()), snapshot.revision().get(), snapshot.digest())
    }

    /// Whether the entry with this index is applied.
    pub(crate) fn has_applied(&self, index: u64) -> bool {
        *self.shared.applied.borrow() >= index
    }

    /// Returns when the entry with this index is applied.
    pub(crate) async fn wait_applied(&self, index: u64) {
        if self.has_applied(index) {
            return;
        }
        // Cannot fail: `self` holds the sender.
        let _ = self.shared.applied.subscribe().wait_for(|applied| *applied >= index).await;
    }

    /// Whether a voter was seen to leave the group.
    pub(crate) fn was_removed(&self, id: u64) -> bool {
        self.shared.state.lock().removed.contains(&id)
    }

    pub(crate) fn checkpoints(&self) -> (u64, u64) {
        (self.shared.checkpoints.load(Ordering::Relaxed), self.shared.checkpoint_failures.load(Ordering::Relaxed))
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        self.shared.checkpoint.disk()
    }

    pub(crate) fn checkpoint_size(&self) -> u64 {
        self.shared.checkpoint.size()
    }

    /// Waits until a checkpoint is due.
    pub(crate) async fn checkpoint_due(&self) {
        self.shared.due.notified().await;
    }

    /// Writes the changes since the last checkpoint. Blocks on the disk. Returns false if there were none.
    pub(crate) fn write_checkpoint(&self) -> Result<bool, CheckpointError> {
        self.write_checkpoint_as(false)
    }

    /// Writes the whole state to a new file. Returns the index that it has reached.
    pub(crate) fn rewrite_checkpoint(&self) -> Result<u64, CheckpointError> {
        self.write_checkpoint_as(true)?;
        Ok(self.shared.state.lock().durable.last_log_id.map_or(0, |log_id| log_id.index()))
    }

    fn write_checkpoint_as(&self, whole: bool) -> Result<bool, CheckpointError> {
        let _writing = self.shared.writing.lock();
        let (meta, changes, bytes, snapshot) = {
            let mut state = self.shared.state.lock();
            if !whole && state.applied == state.durable.last_log_id {
                return Ok(false);
            }
            let meta = CheckpointMeta {
                applied: state.applied,
                membership: state.membership.clone(),
                revision: self.shared.store.revision().get(),
                marks: state.marks.clone(),
            };
            let snapshot = self.shared.store.snapshot();
            (meta, std::mem::take(&mut state.changes), std::mem::take(&mut state.bytes), snapshot)
        };
        let checkpoint = &self.shared.checkpoint;
        let result = match is_sparse(checkpoint.size(), snapshot.bytes()) {
            _ if whole => checkpoint.replace(&meta, &snapshot).map(drop),
            // A new file needs space, which may be missing; the free pages of the old one will do instead.
            true => checkpoint.replace(&meta, &snapshot).map(drop).or_else(|error| {
                tracing::warn!(%error, "cannot rewrite the checkpoint, keeping its file");
                checkpoint.write(&meta, &changes, &snapshot)
            }),
            false => checkpoint.write(&meta, &changes, &snapshot),
        };
        self.note_outcome(result.as_ref().err());
        let mut state = self.shared.state.lock();
        match result {
            Ok(()) => {
                state.durable = SnapshotMeta { last_log_id: meta.applied, last_membership: meta.membership };
                self.shared.checkpoints.fetch_add(1, Ordering::Relaxed);
                Ok(true)
            }
            Err(error) => {
                // Changes made in the meantime are newer than those that could not be written.
                let newer = std::mem::replace(&mut state.changes, changes);
                state.changes.extend(newer);
                state.bytes += bytes;
                Err(error)
            }
        }
    }

    /// Replaces the checkpoint and the state by a peer's. Blocks on the disk.
    fn install(&self, stored: CheckpointMeta, snapshot: &mvcc::Snapshot) -> Result<(), CheckpointError> {
        let _writing = self.shared.writing.lock();
        if self.shared.closed.load(Ordering::Relaxed) {
            return Err(io::Error::other("the store is closed").into());
        }
        let result = self.shared.checkpoint.replace(&stored, snapshot);
        self.note_outcome(result.as_ref().err());
        result?;
        let mut state = self.shared.state.lock();
        self.shared.store.restore_snapshot(snapshot);
        state.applied = stored.applied;
        state.marks = stored.marks;
        state.change_members(stored.membership.clone());
        state.changes.clear();
        state.bytes = 0;
        state.durable = SnapshotMeta { last_log_id: stored.applied, last_membership: stored.membership };
        self.shared.applied.send_replace(stored.applied.map_or(0, |log_id| log_id.index()));
        Ok(())
    }

    fn note_outcome(&self, error: Option<&CheckpointError>) {
        self.shared.checkpoint_failures.fetch_add(error.is_some().into(), Ordering::Relaxed);
        let before = std::mem::replace(&mut *self.shared.problem.lock(), error.map(ToString::to_string));
        match (before, error) {
            (None, Some(error)) => tracing::warn!(%error, "cannot write a checkpoint; keeping the log and retrying"),
            (Some(_), None) => tracing::info!("writing checkpoints works again"),
            _ => {}
        }
    }

    /// Why checkpoints fail at present.
    pub(crate) fn problem(&self) -> Option<String> {
        self.shared.problem.lock().clone()
    }

    pub(crate) fn close(&self) {
        let _writing = self.shared.writing.lock();
        self.shared.closed.store(true, Ordering::Relaxed);
        self.shared.checkpoint.close();
    }

    /// Applies consecutive entries and returns the result of each.
    pub(crate) fn apply_all<'a>(&self, entries: impl Iterator<Item = &'a Entry>) -> Vec<ApplyResponse> {
        let shared = &self.shared;
        // The changes and the applied index share one lock, so that a checkpoint sees both or neither.
        let mut state = shared.state.lock();
        let responses = entries.map(|entry| self.apply_one(&mut state, entry)).collect();
        shared.applied.send_replace(state.applied.map_or(0, |log_id| log_id.index()));
        if state.bytes >= shared.due_bytes {
            // The signal is kept until the checkpointer sees it; repeating it has no effect.
            shared.due.notify_one();
        }
        responses
    }

    fn apply_one(&self, state: &mut AppliedState, entry: &Entry) -> ApplyResponse {
        let last = state.applied.map(|log_id| log_id.index());
        assert!(last < Some(entry.index()), "entry {} is applied after entry {last:?}", entry.index());

        state.applied = Some(entry.log_id());
        let response = match &entry.payload {
            EntryPayload::Blank => ApplyResponse::Nothing,
            EntryPayload::Normal(command) => {
                let outcome = match Transaction::decode(command.0.clone()) {
                    Ok(transaction) => self.shared.store.apply(&transaction, Instant::now()),
                    Err(malformed) => TransactionOutcome::Malformed(malformed),
                };
                state.note(&outcome, command.0.len());
                ApplyResponse::Outcome(outcome)
            }
            EntryPayload::Membership(membership) => {
                state.change_members(StoredMembership::new(Some(entry.log_id()), membership.clone()));
                ApplyResponse::Nothing
            }
        };
        read_mark(&mut state.marks, entry);
        response
    }

    fn meta(&self) -> SnapshotMeta {
        let state = self.shared.state.lock();
        SnapshotMeta { last_log_id: state.applied, last_membership: state.membership.clone() }
    }
}

pub(crate) fn read_mark(marks: &mut Marks, entry: &Entry) {
    match &entry.payload {
        EntryPayload::Normal(command) => marks.advance(entry.index(), &command.0),
        _ => marks.advance(entry.index(), &bytes::Bytes::new()),
    }
}

pub(crate) fn transaction_of(entry: &Entry) -> Option<Transaction> {
    let EntryPayload::Normal(command) = &entry.payload else { return None };
    Transaction::decode(command.0.clone()).ok()
}

/// Free pages in a file smaller than this do not matter.
const SPARSE_BYTES_MIN: u64 = 64 << 20;
/// How much larger than the state the file may be. A file that only grew is about twice as large.
const SPARSE_FACTOR: u64 = 4;

/// Whether a checkpoint file is mostly free pages, as after many deletions, and should be rewritten.
fn is_sparse(file_bytes: u64, state_bytes: u64) -> bool {
    file_bytes > SPARSE_BYTES_MIN && file_bytes / SPARSE_FACTOR > state_bytes
}

impl AppliedState {
    fn change_members(&mut self, membership: StoredMembership) {
        let before = std::mem::replace(&mut self.membership, membership);
        // A learner that was removed may try again.
        self.removed.extend(before.voter_ids());
        self.removed.extend(before.nodes().filter(|(_, node)| node.non_voting).map(|(id, _)| *id));
        for (id, _) in self.membership.nodes() {
            self.removed.remove(id);
        }
    }

    fn note(&mut self, outcome: &TransactionOutcome, log_bytes: usize) {
        self.bytes += log_bytes as u64 + 64;
        if let TransactionOutcome::Committed(events) = outcome {
            for event in events {
                let record = (event.kind != mvcc::EventKind::Deleted).then(|| event.record.clone());
                self.changes.insert(event.record.key_bytes(), record);
            }
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = MarkedState;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let meta = self.meta();
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut chunks = entries.ready_chunks(APPLIED_AT_ONCE);
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.into_iter().collect::<Result<Vec<_>, _>>()?;
            let responses = self.apply_all(chunk.iter().map(|(entry, _)| entry));
            for ((_, responder), response) in chunk.into_iter().zip(responses) {
                if let Some(responder) = responder {
                    responder.send(response);
                }
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        Some(SnapshotBuilder { machine: self.clone(), write: force })
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { machine: self.clone(), write: false }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, new: MarkedState) -> Result<(), io::Error> {
        let MarkedState { state: snapshot, marks } = new;
        let stored = CheckpointMeta {
            applied: meta.last_log_id,
            membership: meta.last_membership.clone(),
            revision: snapshot.revision().get(),
            marks,
        };
        #[cfg(test)]
        let stored = self.shared.checkpoint.with_bugs(stored);
        loop {
            let machine = self.clone();
            let stored = stored.clone();
            let snapshot = snapshot.clone();
            match spawn_blocking(move || machine.install(stored, &snapshot)).await? {
                // An error would stop openraft for good.
                Err(CheckpointError::Io(error)) if is_full(&error) => tokio::time::sleep(INSTALL_PAUSE).await,
                result => return result.map_err(io::Error::other),
            }
        }
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        // The checkpoint determines how much of the log can go. A peer gets the newest state, which costs nothing to
        // capture.
        let has_checkpoint = self.shared.state.lock().durable.last_log_id.is_some();
        Ok(has_checkpoint.then(|| self.newest()))
    }
}

/// Reports the last checkpoint to openraft; with `write`, writes one first.
pub(crate) struct SnapshotBuilder {
    machine: StateMachine,
    write: bool,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = MarkedState;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        if self.write {
            let machine = self.machine.clone();
            let writing = spawn_blocking(move || machine.write_checkpoint());
            writing.await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        }
        let meta = self.machine.shared.state.lock().durable.clone();
        Ok(Snapshot { meta, ..self.machine.newest() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_written_anew_when_most_of_it_is_free() {
        for (file, state, expected) in [
            (10 << 20, 0, false),
            (64 << 20, 0, false),
            (65 << 20, 0, true),
            (100 << 20, 24 << 20, true),
            (100 << 20, 25 << 20, false),
            (u64::MAX, u64::MAX, false),
        ] {
            assert_eq!(is_sparse(file, state), expected, "{file} bytes for {state}");
        }
    }
}
