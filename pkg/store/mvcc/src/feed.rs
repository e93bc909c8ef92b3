//! Delivers changes to watchers.
//!
//! Watchers of one prefix share a group, and so do those that chose the same value of an attribute within it. A change
//! is queued once in every group that it concerns, whatever the number of watchers; each watcher has only a position in
//! the queue. The queues contain only revisions, and the ring has their events, so slow watchers cost no memory; one
//! whose position has left the ring is told that it lagged.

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
    pub(crate) fn publish(&self, event: &Event, floor: Revision, wake: &mut Vec<Waker>) {
        if self.group_count.load(Ordering::Relaxed) == 0 {
            return;
        }
        self.groups.lock().each_of(event, |group| {
            let mut state = group.state.lock();
            while state.queue.pop_front_if(|front| *front <= floor).is_some() {
                state.front += 1;
            }
            state.queue.push_back(event.revision());
            wake.extend(state.waiting.drain().map(|(_, waker)| waker));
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
            let skip = state.queue.partition_point(|revision| *revision <= from);
            (state.front + skip as u64, None)
        } else {
            (state.back(), Some(CatchUp { done: from, until: current }))
        };
        drop(state);
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        Watcher { store, group, id, position, catch_up, from, next: Vec::new() }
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

/// A reader's position in the changes of a prefix. Waiting costs nothing; dropping it leaves the group.
pub struct Watcher {
    store: Arc<Store>,
    group: Arc<WatchGroup>,
    id: u64,
    position: u64,
    catch_up: Option<CatchUp>,
    /// Events up to this revision are skipped. It may be in the future.
    from: Revision,
    /// A buffer for the revisions of one call of [`poll`](Self::poll).
    next: Vec<Revision>,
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
            let has_unpacked = self.step_catch_up(max, out)?;
            if out.len() > before {
                return Poll::Ready(Ok(()));
            }
            // Hundreds of blocks may follow, and other tasks need the thread.
            if has_unpacked {
                context.waker().wake_by_ref();
                return Poll::Pending;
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
        while state.queue.get(skip).is_some_and(|revision| *revision <= self.from) {
            skip += 1;
            self.position += 1;
        }
        let taken = (state.queue.len() - skip).min(max);
        if taken == 0 {
            state.waiting.insert(self.id, context.waker().clone());
            return Poll::Pending;
        }
        self.next.clear();
        self.next.extend(state.queue.range(skip..skip + taken));
        // Writers lock the store first, and then the group.
        drop(state);
        self.position += self.store.events_at(&self.next, out).ok_or(WatchEnd::Lagged)? as u64;
        Poll::Ready(Ok(()))
    }

    /// Returns whether the step has unpacked a block.
    fn step_catch_up(&mut self, max: usize, out: &mut VecDeque<Arc<Event>>) -> Result<bool, WatchEnd> {
        let Some(CatchUp { done, until }) = &mut self.catch_up else { return Ok(false) };
        let after = *done;
        let mut room = max;
        let is_wanted = |revision: Revision, key: &[u8]| {
            if revision > *until || room == 0 {
                return false;
            }
            *done = revision;
            let is_wanted = concerns(&self.group.prefix, key);
            room -= usize::from(is_wanted);
            is_wanted
        };
        let has_unpacked = self.store.events_after(after, is_wanted, out).ok_or(WatchEnd::Lagged)?;
        if *done >= *until {
            self.catch_up = None;
        }
        Ok(has_unpacked)
    }

    /// A revision up to which [`poll`](Self::poll) has returned all of the prefix's events. `None` if the watcher
    /// lagged or the watch is over, which `poll` reports.
    pub fn progress(&self) -> Option<Revision> {
        if let Some(catch_up) = &self.catch_up {
            return Some(catch_up.done);
        }
        // Read before the queue, because an event is queued before its revision is published.
        let published = self.store.revision();
        let floor = self.store.compacted();
        let state = self.group.state.lock();
        if state.end.is_some() {
            return None;
        }
        let skip = self.position.checked_sub(state.front)? as usize;
        match state.queue.get(skip) {
            // The revision before the next event. This is exact, because every revision has an event.
            Some(next) => (*next > floor).then(|| Revision::new(next.get() - 1)),
            None => Some(published),
        }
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
