//! Reads the ring: for earlier states, and for watchers. Blocks are packed and unpacked without the store's lock.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use crate::packed::PackedEvents;
use crate::store::StoreState;
use crate::{Event, EventKind, OutOfRange, Revision, Snapshot, StateDigest, Store};

/// Events that a watcher examines at once when it catches up, so that it does not hold the lock for long.
const CATCH_UP_STEP: usize = 512;

/// The events between an earlier revision and the newest.
struct LaterEvents {
    after: u64,
    packed: Vec<Arc<PackedEvents>>,
    unpacked: Vec<Arc<Event>>,
}

impl LaterEvents {
    fn new(state: &StoreState, after: u64) -> Result<Self, OutOfRange> {
        if after > state.revision.get() {
            return Err(OutOfRange::Future { current: state.revision });
        }
        if after < state.ring.floor().get() {
            return Err(OutOfRange::Compacted { floor: state.ring.floor() });
        }
        let packed = state.ring.packed_after(after).cloned().collect();
        Ok(Self { after, packed, unpacked: state.ring.unpacked_after(after).cloned().collect() })
    }

    fn newest_first(self, mut visit: impl FnMut(&Arc<Event>)) -> Result<(), OutOfRange> {
        self.unpacked.iter().rev().for_each(&mut visit);
        for block in self.packed.iter().rev() {
            let events = block.unpack(|revision, _| revision.get() > self.after);
            events.ok_or(OutOfRange::Compacted { floor: block.last })?.iter().rev().for_each(&mut visit);
        }
        Ok(())
    }
}

impl Store {
    /// The state at an earlier revision.
    pub fn snapshot_at(&self, revision: u64) -> Result<Snapshot, OutOfRange> {
        let state = self.state.read();
        if let Some(pinned) = state.pinned(revision) {
            return Ok(pinned.clone());
        }
        // Reverts later changes on a copy that shares everything unchanged. Writers need not wait for this.
        let later = LaterEvents::new(&state, revision)?;
        let mut snapshot = state.snapshot();
        drop(state);
        later.newest_first(|event| match &event.previous {
            Some(previous) => drop(snapshot.map.insert(previous.clone())),
            None => drop(snapshot.map.remove(event.key())),
        })?;
        snapshot.revision = Revision::new(revision);
        Ok(snapshot)
    }

    /// The digest of the state at an earlier revision.
    pub fn digest_at(&self, revision: u64) -> Result<StateDigest, OutOfRange> {
        let state = self.state.read();
        let later = LaterEvents::new(&state, revision)?;
        let mut digest = state.snapshot().digest();
        drop(state);
        later.newest_first(|event| {
            if event.kind != EventKind::Deleted {
                digest -= event.record.digest();
            }
            if let Some(previous) = &event.previous {
                digest += previous.digest();
            }
        })?;
        Ok(digest)
    }

    /// Discards or compresses a small part of the older history. Returns false if there is nothing more to do for now.
    /// Without these calls the limits hold as well, but the history takes more memory.
    pub fn shrink_history(&self, now: Instant) -> bool {
        if self.compact(&mut self.state.write(), now) {
            return true;
        }
        let watchers = self.feed().watchers();
        // These references also keep the events from being freed under the lock.
        let due = self.state.read().ring.due_for_packing(watchers, now);
        PackedEvents::new(&due).is_some_and(|block| self.state.write().ring.adopt(block))
    }

    /// Appends the events of the first of these ascending revisions: at least one. Returns their number; `None` if they
    /// were compacted.
    pub(crate) fn events_at(&self, revisions: &[Revision], out: &mut VecDeque<Arc<Event>>) -> Option<usize> {
        let before = out.len();
        let first = *revisions.first()?;
        let state = self.state.read();
        if first <= state.ring.floor() {
            return None;
        }
        let block = state.ring.packed_after(first.get() - 1).next().cloned();
        match block {
            None => out.extend(revisions.iter().map_while(|revision| state.ring.unpacked_at(*revision)).cloned()),
            Some(block) => {
                drop(state);
                out.extend(block.unpack(|revision, _| revisions.binary_search(&revision).is_ok())?);
            }
        }
        Some(out.len() - before).filter(|count| *count > 0)
    }

    /// Shows the next few events after `revision` to `is_wanted`, and appends those that it accepts. Returns whether
    /// they had to be unpacked; `None` if they were compacted.
    pub(crate) fn events_after(
        &self,
        revision: Revision,
        mut is_wanted: impl FnMut(Revision, &[u8]) -> bool,
        out: &mut VecDeque<Arc<Event>>,
    ) -> Option<bool> {
        let state = self.state.read();
        if revision < state.ring.floor() {
            return None;
        }
        let block = state.ring.packed_after(revision.get()).next().cloned();
        match block {
            None => {
                let events = state.ring.unpacked_after(revision.get()).take(CATCH_UP_STEP);
                out.extend(events.filter(|event| is_wanted(event.revision(), event.key())).cloned());
                Some(false)
            }
            Some(block) => {
                drop(state);
                out.extend(block.unpack(|at, key| at > revision && is_wanted(at, key))?);
                Some(true)
            }
        }
    }
}

#[cfg(test)]
#[path = "history_tests.rs"]
mod tests;
