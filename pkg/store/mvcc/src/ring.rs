//! The recent changes, limited by weight and age. The older ones are packed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::packed::PackedEvents;
use crate::{Event, Revision};

/// The weight of a block. Larger blocks compress better, but a reader has to decompress a whole one.
const BLOCK_WEIGHT: usize = if cfg!(test) { 2 << 10 } else { 256 << 10 };
/// The most time between the first and the last event of a block. A block expires with its last event, and a continue token
/// must expire within ten minutes.
pub(crate) const BLOCK_SPAN: Duration = Duration::from_secs(30);
/// Events are packed only beyond this weight, so that an idle store never compresses.
const UNPACKED_WEIGHT_MIN: usize = 4 * BLOCK_WEIGHT;
/// Most watchers resume from a bookmark, which was at most a minute old when their server was lost. Thousands do so at
/// once when they notice the loss, and should not have to decompress anything.
pub(crate) const PACKED_AFTER: Duration = Duration::from_secs(120);
/// A small cluster has no such crowd. Beyond this weight for each watcher, events are packed after a shorter time.
pub(crate) const UNPACKED_WEIGHT_PER_WATCHER: usize = 32 << 10;
/// Connected watchers have long read an event of this age.
pub(crate) const PACKED_EARLY_AFTER: Duration = Duration::from_secs(10);

/// Events of consecutive revisions, from the one after `floor` to the newest.
pub(crate) struct EventRing {
    floor: Revision,
    /// The events before `unpacked`.
    packed: VecDeque<Arc<PackedEvents>>,
    unpacked: VecDeque<(Arc<Event>, Instant)>,
    /// The weight of all events. Packing does not change it, so the limit also bounds the work of a reader.
    weight: usize,
    unpacked_weight: usize,
    packed_bytes: usize,
}

impl EventRing {
    pub(crate) fn new(floor: Revision) -> Self {
        Self {
            floor,
            packed: VecDeque::new(),
            unpacked: VecDeque::new(),
            weight: 0,
            unpacked_weight: 0,
            packed_bytes: 0,
        }
    }

    /// The newest revision whose event has left the ring. Watches and exact reads may start from it.
    pub(crate) fn floor(&self) -> Revision {
        self.floor
    }

    /// The revision before the first event that is not packed.
    fn packed_until(&self) -> u64 {
        self.packed.back().map_or(self.floor, |block| block.last).get()
    }

    /// Upper limit of its memory use.
    pub(crate) fn bytes(&self) -> usize {
        self.unpacked_weight + self.packed_bytes
    }

    pub(crate) fn len(&self) -> usize {
        (self.packed_until() - self.floor.get()) as usize + self.unpacked.len()
    }

    pub(crate) fn push(&mut self, event: Arc<Event>, now: Instant) {
        let newest = self.unpacked.back().map_or(self.floor, |(newest, _)| newest.revision());
        assert!(newest < event.revision(), "the history would go back from {newest:?} to {:?}", event.revision());

        self.weight += event.weight();
        self.unpacked_weight += event.weight();
        self.unpacked.push_back((event, now));
    }

    /// Removes the oldest event or block if it is too old, or the ring too heavy. The newest event always stays. Returns
    /// false if nothing was removed.
    pub(crate) fn pop_excess(&mut self, weight_max: usize, age_max: Duration, now: Instant) -> bool {
        let is_heavy = self.weight > weight_max;
        let is_excess = |at: Instant| is_heavy || now.saturating_duration_since(at) > age_max;
        if !self.packed.is_empty() {
            let Some(block) = self.packed.pop_front_if(|block| is_excess(block.at)) else { return false };
            self.weight -= block.weight;
            self.packed_bytes -= block.bytes();
            self.floor = block.last;
            return true;
        }
        let has_others = self.unpacked.len() > 1;
        let Some((event, _)) = self.unpacked.pop_front_if(|(_, at)| has_others && is_excess(*at)) else { return false };
        self.weight -= event.weight();
        self.unpacked_weight -= event.weight();
        self.floor = event.revision();
        true
    }

    /// The events of the next block; none if it is not due.
    pub(crate) fn due_for_packing(&self, watchers: usize, now: Instant) -> Vec<(Arc<Event>, Instant)> {
        if self.unpacked_weight <= UNPACKED_WEIGHT_MIN {
            return Vec::new();
        }
        let is_over_budget = self.unpacked_weight > watchers * UNPACKED_WEIGHT_PER_WATCHER;
        let age = if is_over_budget { PACKED_EARLY_AFTER } else { PACKED_AFTER };
        let Some((_, first_at)) = self.unpacked.front() else { return Vec::new() };
        let mut weight = 0;
        let fits = |(event, at): &&(Arc<Event>, Instant)| {
            let has_room = weight < BLOCK_WEIGHT && at.saturating_duration_since(*first_at) <= BLOCK_SPAN;
            weight += event.weight();
            has_room && now.saturating_duration_since(*at) > age
        };
        self.unpacked.range(..self.unpacked.len() - 1).take_while(fits).cloned().collect()
    }

    /// Replaces events with their block. Returns false if some of them have left the ring meanwhile.
    pub(crate) fn adopt(&mut self, block: PackedEvents) -> bool {
        let count = (block.last.get() - block.first.get() + 1) as usize;
        if block.first.get() != self.packed_until() + 1 || count >= self.unpacked.len() {
            return false;
        }
        self.unpacked.drain(..count);
        self.unpacked_weight -= block.weight;
        self.packed_bytes += block.bytes();
        self.packed.push_back(Arc::new(block));
        true
    }

    /// The blocks that hold events after `revision`, in order.
    pub(crate) fn packed_after(&self, revision: u64) -> impl Iterator<Item = &Arc<PackedEvents>> {
        self.packed.range(self.packed.partition_point(|block| block.last.get() <= revision)..)
    }

    /// The events after `revision` that are not packed, in order.
    pub(crate) fn unpacked_after(&self, revision: u64) -> impl Iterator<Item = &Arc<Event>> {
        let skip = usize::try_from(revision.saturating_sub(self.packed_until())).unwrap_or(usize::MAX);
        self.unpacked.range(skip.min(self.unpacked.len())..).map(|(event, _)| event)
    }

    /// When the event after `revision` came, or up to [`BLOCK_SPAN`] later. `None` if the ring has no such event.
    pub(crate) fn replaced_at(&self, revision: Revision) -> Option<Instant> {
        if revision < self.floor {
            return None;
        }
        match revision.get().checked_sub(self.packed_until()) {
            Some(index) => self.unpacked.get(usize::try_from(index).ok()?).map(|(_, at)| *at),
            None => self.packed_after(revision.get()).next().map(|block| block.at),
        }
    }

    /// The event of a revision, unless it is packed or not in the ring.
    pub(crate) fn unpacked_at(&self, revision: Revision) -> Option<&Arc<Event>> {
        let index = revision.get().checked_sub(self.packed_until() + 1)?;
        self.unpacked.get(usize::try_from(index).ok()?).map(|(event, _)| event)
    }
}
