//! Delivers changes to watchers.
//!
//! Watchers of one prefix share a group, and so do those that chose the same value of an attribute within it. A change
//! is queued once in every group that it concerns, whatever the number of watchers; each watcher has only a position in
//! the queue. The queues contain only events that the ring still holds, so slow watchers cost no memory; one whose
//! position has left the ring is told that it lagged.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::groups::{WatchEnd, WatchFilter, WatchGroup, WatchGroups, concerns};
use crate::{Event, Revision, Store};

/// All groups, by prefix.
#[derive(Default)]
pub(crate) struct WatchFeed {
    groups: Mutex<WatchGroups>,
    /// Lets a store without watchers skip the search for groups.
    group_count: AtomicUsize,
    next_id: AtomicU64,
}

impl WatchFeed {
    /// Queues an event and collects the wakers to call. Called in revision order, before the revision is published.
    pub(crate) fn publish(&self, event: &Arc<Event>, wake: &mut Vec<Waker>) {
        if self.group_count.load(Ordering::Relaxed) == 0 {
            return;
        }
        self.groups.lock().each_of(event, |group| {
            let mut state = group.state.lock();
            state.queue.push_back(event.clone());
            wake.extend(state.waiting.drain().map(|(_, waker)| waker));
        });
    }

    /// Drops an event that left the ring.
    pub(crate) fn forget(&self, event: &Event) {
        if self.group_count.load(Ordering::Relaxed) == 0 {
            return;
        }
        self.groups.lock().each_of(event, |group| {
            let mut state = group.state.lock();
            while state.queue.front().is_some_and(|front| front.revision() <= event.revision()) {
                state.queue.pop_front();
                state.front += 1;
            }
        });
    }

    /// Ends every watch.
    pub(crate) fn end_all(&self, end: WatchEnd) {
        let groups = std::mem::take(&mut *self.groups.lock());
        self.group_count.store(0, Ordering::Relaxed);
        for group in groups.all() {
            let mut state = group.state.lock();
            state.end = Some(end);
            let waiting = std::mem::take(&mut state.waiting);
            drop(state);
            waiting.into_values().for_each(Waker::wake);
        }
    }

    pub(crate) fn watchers(&self) -> usize {
        self.groups.lock().all().map(|group| group.state.lock().watchers).sum()
    }

    /// Joins the group of `prefix` and `choice`. The caller prevents changes meanwhile and has checked `from` against the
    /// ring.
    pub(crate) fn join(
        &self,
        store: Arc<Store>,
        prefix: Bytes,
        choice: Option<WatchFilter>,
        from: Revision,
        current: Revision,
    ) -> Watcher {
        let mut groups = self.groups.lock();
        let group = groups.get_or_make(prefix, choice, current);
        self.group_count.store(groups.len(), Ordering::Relaxed);
        let mut state = group.state.lock();
        state.watchers += 1;
        // Only after the watcher is counted: if all others leave now, the group would be removed.
        drop(groups);
        // The queue usually reaches back far enough; otherwise the watcher first reads the ring, up to where the queue
        // begins.
        let (position, catch_up) = if from >= state.since {
            let skip = state.queue.partition_point(|event| event.revision() <= from);
            (state.front + skip as u64, None)
        } else {
            (state.back(), Some(CatchUp { done: from, until: current }))
        };
        drop(state);
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        Watcher { store, group, id, position, catch_up, from }
    }

    fn leave(&self, group: &Arc<WatchGroup>, id: u64) {
        let mut groups = self.groups.lock();
        let mut state = group.state.lock();
        state.waiting.remove(&id);
        state.watchers -= 1;
        let last = state.watchers == 0;
        drop(state);
        if last {
            groups.remove(group);
            self.group_count.store(groups.len(), Ordering::Relaxed);
        }
    }
}

/// Revisions still to be read from the ring.
struct CatchUp {
    done: Revision,
    until: Revision,
}

/// Events examined per step when catching up, so that no lock is held for long.
const CATCH_UP_STEP: usize = 512;

/// A reader's position in the changes of a prefix. Waiting costs nothing; dropping it leaves the group.
pub struct Watcher {
    store: Arc<Store>,
    group: Arc<WatchGroup>,
    id: u64,
    position: u64,
    catch_up: Option<CatchUp>,
    /// Events up to this revision are skipped. It may be in the future.
    from: Revision,
}

impl Watcher {
    /// Appends at least one and at most `max` events to `out`, or registers the task to be woken.
    pub fn poll(
        &mut self,
        context: &mut Context<'_>,
        max: usize,
        out: &mut VecDeque<Arc<Event>>,
    ) -> Poll<Result<(), WatchEnd>> {
        while self.catch_up.is_some() {
            let before = out.len();
            self.step_catch_up(max, out)?;
            if out.len() > before {
                return Poll::Ready(Ok(()));
            }
        }
        let mut state = self.group.state.lock();
        if let Some(end) = state.end {
            return Poll::Ready(Err(end));
        }
        if self.position < state.front {
            return Poll::Ready(Err(WatchEnd::Lagged));
        }
        let mut skip = (self.position - state.front) as usize;
        // Happens only if the watch started from a future revision.
        while state.queue.get(skip).is_some_and(|event| event.revision() <= self.from) {
            skip += 1;
            self.position += 1;
        }
        let taken = (state.queue.len() - skip).min(max);
        if taken == 0 {
            state.waiting.insert(self.id, context.waker().clone());
            return Poll::Pending;
        }
        out.extend(state.queue.range(skip..skip + taken).cloned());
        self.position += taken as u64;
        Poll::Ready(Ok(()))
    }

    fn step_catch_up(&mut self, max: usize, out: &mut VecDeque<Arc<Event>>) -> Result<(), WatchEnd> {
        let Some(CatchUp { done, until }) = &mut self.catch_up else { return Ok(()) };
        let before = out.len();
        let found = self.store.events_after(*done, CATCH_UP_STEP, |event| {
            if event.revision() > *until || out.len() - before >= max {
                return false;
            }
            *done = event.revision();
            if concerns(&self.group.prefix, event.key()) {
                out.push_back(event.clone());
            }
            true
        });
        if !found {
            return Err(WatchEnd::Lagged);
        }
        if *done >= *until {
            self.catch_up = None;
        }
        Ok(())
    }

    /// A revision up to which [`poll`](Self::poll) has returned all of the prefix's events. `None` if the watcher
    /// lagged or the watch is over, which `poll` reports.
    pub fn progress(&self) -> Option<Revision> {
        if let Some(catch_up) = &self.catch_up {
            return Some(catch_up.done);
        }
        // Read before the queue, because an event is queued before its revision is published.
        let published = self.store.revision();
        let state = self.group.state.lock();
        if state.end.is_some() {
            return None;
        }
        let skip = self.position.checked_sub(state.front)? as usize;
        Some(match state.queue.get(skip) {
            // The revision before the next event. This is exact, because every revision has an event.
            Some(event) => Revision::new(event.revision().get() - 1),
            None => published,
        })
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.store.feed().leave(&self.group, self.id);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // A failed expectation is what a test is for.
#[path = "feed_tests.rs"]
mod tests;
