//! Assigns seats to requests. All levels share one table behind one short lock, which is not held while requests wait.
//!
//! A level always has its nominal seats except for those that it lends. Lent seats form one pool, from which each level
//! can borrow up to its limit. Seats return when requests end, and then go first to the level with the smallest part of
//! its nominal seats. While a level below its nominal seats waits, no level above gets more. So a lender waits for at
//! most one request of a borrower to end. Upstream instead recomputes the limits every ten seconds.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::queues::{QueueSet, QueuedRequest, QueuingConfig};

/// The index of a level in the table. Indexes are reused, and the generation distinguishes their owners.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LevelId {
    slot: usize,
    generation: u64,
}

/// The limits of a level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LevelLimits {
    /// Requests never wait, and take no seats from other levels.
    pub exempt: bool,
    pub nominal: u32,
    /// Its nominal seats minus those that it lends.
    pub lower: u32,
    /// Its nominal seats plus those that it may borrow.
    pub upper: u32,
    /// Without queues, requests are refused if there is no free seat.
    pub queuing: Option<QueuingConfig>,
}

struct PriorityLevelState {
    name: Arc<str>,
    generation: u64,
    limits: LevelLimits,
    used: u32,
    queues: QueueSet,
    /// No longer configured: it is removed once it is empty.
    retired: bool,
}

/// The seats of a running request, to be released at its end.
#[derive(Clone, Copy, Debug)]
pub struct HeldSeats {
    pub level: LevelId,
    pub queue: usize,
    pub width: u32,
}

/// Why a request was refused, under upstream's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RejectionReason {
    QueueFull,
    ConcurrencyLimit,
    TimeOut,
    Cancelled,
}

impl RejectionReason {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::QueueFull => "queue-full",
            Self::ConcurrencyLimit => "concurrency-limit",
            Self::TimeOut => "time-out",
            Self::Cancelled => "cancelled",
        }
    }
}

/// The result for a new request.
pub enum SeatOutcome {
    Runs(HeldSeats),
    /// It waits; `length` is that of its queue, including this request.
    Waits {
        seat: HeldSeats,
        id: u64,
        woken: oneshot::Receiver<()>,
        length: usize,
    },
    Refused(RejectionReason),
    /// The level no longer exists: classify again.
    Stale,
}

/// Requests to wake after the lock is released.
pub type Woken = Vec<oneshot::Sender<()>>;

#[derive(Default)]
pub struct SeatAllocator {
    levels: Vec<Option<PriorityLevelState>>,
    /// The number of lent seats, and how many of them are in use.
    pool: u32,
    borrowed: u32,
    waiting: usize,
    generation: u64,
    next_waiter: u64,
}

/// The usage of a level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LevelUsage {
    pub used: u32,
    pub waiting: usize,
    /// The number of seats that it could use now.
    pub limit: u32,
}

impl SeatAllocator {
    /// Replaces the levels of the table and returns their IDs in order. Requests of removed levels can still finish.
    pub fn configure(&mut self, wanted: &[(Arc<str>, LevelLimits)]) -> (Vec<LevelId>, Woken) {
        for level in self.levels.iter_mut().flatten() {
            level.retired = true;
        }
        let ids = wanted.iter().map(|(name, limits)| self.place(name, limits)).collect();
        for slot in &mut self.levels {
            if slot.as_ref().is_some_and(PriorityLevelState::is_over) {
                *slot = None;
            }
        }
        let live = || self.levels.iter().flatten().filter(|level| !level.retired);
        self.pool = live().map(|level| level.limits.nominal.saturating_sub(level.limits.lower)).sum();
        self.borrowed = self.levels.iter().flatten().map(PriorityLevelState::borrows).sum();
        (ids, self.dispatch())
    }

    fn place(&mut self, name: &Arc<str>, limits: &LevelLimits) -> LevelId {
        let known = self.levels.iter().position(|slot| slot.as_ref().is_some_and(|level| level.name == *name));
        let free = known.or_else(|| self.levels.iter().position(Option::is_none));
        let slot = free.unwrap_or_else(|| {
            self.levels.push(None);
            self.levels.len() - 1
        });
        self.generation += 1;
        let fresh = self.generation;
        let level = self.levels[slot].get_or_insert_with(|| PriorityLevelState {
            name: name.clone(),
            generation: fresh,
            limits: limits.clone(),
            used: 0,
            queues: QueueSet::default(),
            retired: false,
        });
        level.retired = false;
        level.limits = limits.clone();
        level.queues.resize(limits.queuing.map_or(1, |queuing| queuing.queues));
        LevelId { slot, generation: level.generation }
    }

    fn level(&mut self, id: LevelId) -> Option<&mut PriorityLevelState> {
        self.levels.get_mut(id.slot)?.as_mut().filter(|level| level.generation == id.generation)
    }

    /// Admits a request of `width` seats. `flow` is the hash of its flow. `patient` requests are queued regardless of
    /// the queue's length and never refused.
    pub fn enter(&mut self, id: LevelId, flow: u64, width: u32, patient: bool) -> SeatOutcome {
        let pool_left = self.pool.saturating_sub(self.borrowed);
        let contended = self.waiting > 0;
        let starving = contended && self.somebody_starves();
        let next_waiter = self.next_waiter;
        let Some(level) = self.level(id) else { return SeatOutcome::Stale };
        let queuing = level.limits.queuing;
        let queue = queuing.map_or(0, |queuing| level.queues.choose(&queuing, flow));
        let seat = HeldSeats { level: id, queue, width };
        let free = level.queues.waiting() == 0
            && level.fits(width, pool_left)
            && !(starving && level.used >= level.limits.nominal);
        if level.limits.exempt || free || (patient && queuing.is_none()) {
            level.queues.start(queue, width);
            self.take(id, width);
            return SeatOutcome::Runs(seat);
        }
        let Some(queuing) = queuing else { return SeatOutcome::Refused(RejectionReason::ConcurrencyLimit) };
        if level.queues.length(queue) >= queuing.length && !patient {
            return SeatOutcome::Refused(RejectionReason::QueueFull);
        }
        let (wake, woken) = oneshot::channel();
        level.queues.push(queue, QueuedRequest { id: next_waiter, width, wake });
        let length = level.queues.length(queue);
        self.next_waiter += 1;
        self.waiting += 1;
        SeatOutcome::Waits { seat, id: next_waiter, woken, length }
    }

    /// Releases the seats of a request that ran for `took`.
    pub fn leave(&mut self, seat: HeldSeats, took: Duration) -> Woken {
        let Some(level) = self.level(seat.level) else { return Woken::new() };
        level.queues.finish(seat.queue, seat.width, took);
        let before = level.borrows();
        level.used = level.used.saturating_sub(seat.width);
        let after = level.borrows();
        let over = level.is_over();
        self.borrowed = self.borrowed + after - before;
        if over {
            self.levels[seat.level.slot] = None;
        }
        self.dispatch()
    }

    /// Removes a request that has stopped waiting. Returns false if it has already been assigned seats, which it must
    /// release.
    pub fn withdraw(&mut self, seat: HeldSeats, id: u64) -> (bool, Woken) {
        let Some(level) = self.level(seat.level) else { return (true, Woken::new()) };
        if !level.queues.withdraw(seat.queue, id) {
            return (false, Woken::new());
        }
        let over = level.is_over();
        self.waiting -= 1;
        if over {
            self.levels[seat.level.slot] = None;
        }
        // It may have blocked the requests behind it.
        (true, self.dispatch())
    }

    fn take(&mut self, id: LevelId, width: u32) {
        let Some(level) = self.level(id) else { return };
        let before = level.borrows();
        level.used += width;
        let after = level.borrows();
        self.borrowed = self.borrowed + after - before;
    }

    /// Returns true if a level below its nominal seats is waiting.
    fn somebody_starves(&self) -> bool {
        self.levels.iter().flatten().any(PriorityLevelState::starves)
    }

    /// Starts as many waiting requests as possible.
    fn dispatch(&mut self) -> Woken {
        let mut woken = Woken::new();
        while self.waiting > 0 {
            let Some((id, queue)) = self.next() else { break };
            let Some(waiter) = self.level(id).and_then(|level| level.queues.pop(queue)) else { break };
            self.waiting -= 1;
            self.take(id, waiter.width);
            woken.push(waiter.wake);
        }
        woken
    }

    /// The next level and queue: among those that can start, the level with the smallest part of its nominal seats in
    /// use.
    fn next(&self) -> Option<(LevelId, usize)> {
        let pool_left = self.pool.saturating_sub(self.borrowed);
        let starving = self.somebody_starves();
        let mut best: Option<(u64, LevelId, usize)> = None;
        for (slot, level) in self.levels.iter().enumerate() {
            let Some(level) = level else { continue };
            let Some((queue, width)) = level.queues.next() else { continue };
            let held = !level.limits.exempt
                && (!level.fits(width, pool_left) || (starving && level.used >= level.limits.nominal));
            let share = u64::from(level.used) * 1000 / u64::from(level.limits.nominal.max(1));
            if !held && best.is_none_or(|(least, ..)| share < least) {
                best = Some((share, LevelId { slot, generation: level.generation }, queue));
            }
        }
        best.map(|(_, id, queue)| (id, queue))
    }

    /// The current usage of a level.
    pub fn usage(&mut self, id: LevelId) -> Option<LevelUsage> {
        let pool_left = self.pool.saturating_sub(self.borrowed);
        let level = self.level(id)?;
        let limit = (level.limits.lower + level.borrows() + pool_left).min(level.limits.upper);
        Some(LevelUsage { used: level.used, waiting: level.queues.waiting(), limit })
    }
}

impl PriorityLevelState {
    /// The number of seats that it has borrowed.
    fn borrows(&self) -> u32 {
        if self.limits.exempt { 0 } else { self.used.saturating_sub(self.limits.lower) }
    }

    fn fits(&self, width: u32, pool_left: u32) -> bool {
        let after = self.used.saturating_add(width);
        let more = after.saturating_sub(self.limits.lower) - self.used.saturating_sub(self.limits.lower);
        after <= self.limits.upper && more <= pool_left
    }

    fn starves(&self) -> bool {
        self.queues.waiting() > 0 && self.used < self.limits.nominal
    }

    fn is_over(&self) -> bool {
        self.retired && self.used == 0 && self.queues.waiting() == 0
    }
}
