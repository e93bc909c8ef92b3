//! The queues of a priority level: the choice of a queue for each flow, and of the next queue to serve.
//!
//! A hash deals each flow a hand of queues (shuffle sharding), so that a flow that floods the server shares few queues
//! with any other. The waiting queue that has received the least service goes next: start-time fair queueing over seats
//! × time. A request is charged an estimate at its start, which is corrected at its end.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::oneshot;

/// More queues would not noticeably reduce collisions.
const QUEUES_MAX: usize = 4096;
const HAND_MAX: usize = 16;
/// The estimated duration of a request.
const SERVICE_GUESS: Duration = Duration::from_millis(3);

/// The queue settings of a level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueuingConfig {
    pub queues: usize,
    /// The number of queues per flow.
    pub hand: usize,
    /// The maximum length of a queue.
    pub length: usize,
}

impl QueuingConfig {
    pub fn new(queues: usize, hand: usize, length: usize) -> Self {
        let queues = queues.clamp(1, QUEUES_MAX);
        Self { queues, hand: hand.clamp(1, queues.min(HAND_MAX)), length }
    }

    /// The hand of a flow: distinct queues, each equally likely.
    fn deal(&self, mut hash: u64) -> ([usize; HAND_MAX], usize) {
        let mut hand = [0; HAND_MAX];
        for dealt in 0..self.hand {
            let left = (self.queues - dealt) as u64;
            // An index among the remaining queues, which is then shifted past those already dealt.
            let mut card = (hash % left) as usize;
            hash /= left;
            hand[..dealt].sort();
            for earlier in &hand[..dealt] {
                if card >= *earlier {
                    card += 1;
                }
            }
            hand[dealt] = card;
        }
        (hand, self.hand)
    }
}

/// A waiting request.
pub struct QueuedRequest {
    pub id: u64,
    pub width: u32,
    pub wake: oneshot::Sender<()>,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<QueuedRequest>,
    waiting_seats: u32,
    executing_seats: u32,
    /// The service received so far, in seats × nanoseconds, on the level's clock.
    served: u64,
}

impl Queue {
    fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.executing_seats == 0
    }
}

/// The queues with their clock.
#[derive(Default)]
pub struct QueueSet {
    all: Vec<Queue>,
    /// The service of the last queue that was served. A queue that was idle starts here.
    clock: u64,
    waiting: usize,
    /// Where the search for the next queue starts, so that equal queues alternate.
    turn: usize,
}

impl QueueSet {
    /// Adds queues as needed. Queues are never removed, because requests may belong to them.
    pub fn resize(&mut self, queues: usize) {
        if queues > self.all.len() {
            self.all.resize_with(queues, Queue::default);
        }
    }

    pub fn waiting(&self) -> usize {
        self.waiting
    }

    /// The queue for a request of the flow: the one in its hand with the least work that is not full.
    pub fn choose(&self, queuing: &QueuingConfig, flow: u64) -> usize {
        let (hand, size) = queuing.deal(flow);
        let load = |queue: &usize| {
            let there = self.all.get(*queue);
            there.map_or((false, 0), |q| (q.waiting.len() >= queuing.length, q.waiting_seats + q.executing_seats))
        };
        hand[..size].iter().copied().min_by_key(load).unwrap_or(0)
    }

    /// The number of waiting requests in a queue.
    pub fn length(&self, queue: usize) -> usize {
        self.all.get(queue).map_or(0, |queue| queue.waiting.len())
    }

    /// Charges a request that starts without waiting.
    pub fn start(&mut self, queue: usize, width: u32) {
        self.wake_up(queue);
        self.charge(queue, width);
    }

    /// Appends a request to a queue.
    pub fn push(&mut self, queue: usize, waiter: QueuedRequest) {
        self.wake_up(queue);
        let Some(there) = self.all.get_mut(queue) else { return };
        self.waiting += 1;
        there.waiting_seats += waiter.width;
        there.waiting.push_back(waiter);
    }

    /// The next queue to serve, and the width of its first request.
    pub fn next(&self) -> Option<(usize, u32)> {
        if self.waiting == 0 {
            return None;
        }
        let count = self.all.len();
        let waiting = (0..count).map(|step| (self.turn + step) % count).filter(|at| !self.all[*at].waiting.is_empty());
        let queue = waiting.min_by_key(|at| self.all[*at].served)?;
        self.all[queue].waiting.front().map(|waiter| (queue, waiter.width))
    }

    /// Removes the first request of a queue and charges it.
    pub fn pop(&mut self, queue: usize) -> Option<QueuedRequest> {
        let there = self.all.get_mut(queue)?;
        let waiter = there.waiting.pop_front()?;
        there.waiting_seats -= waiter.width;
        self.waiting -= 1;
        self.turn = queue + 1;
        self.charge(queue, waiter.width);
        Some(waiter)
    }

    /// Removes a request that has stopped waiting. Returns false if it is not in the queue.
    pub fn withdraw(&mut self, queue: usize, id: u64) -> bool {
        let Some(there) = self.all.get_mut(queue) else { return false };
        let Some(at) = there.waiting.iter().position(|waiter| waiter.id == id) else { return false };
        if let Some(waiter) = there.waiting.remove(at) {
            there.waiting_seats -= waiter.width;
            self.waiting -= 1;
        }
        true
    }

    /// Corrects the charge of a request that ran for `took`.
    pub fn finish(&mut self, queue: usize, width: u32, took: Duration) {
        let Some(there) = self.all.get_mut(queue) else { return };
        there.executing_seats = there.executing_seats.saturating_sub(width);
        there.served = there.served.saturating_add(cost(width, took)).saturating_sub(cost(width, SERVICE_GUESS));
    }

    /// An idle queue does not accumulate a claim to service.
    fn wake_up(&mut self, queue: usize) {
        let clock = self.clock;
        if let Some(there) = self.all.get_mut(queue).filter(|queue| queue.is_idle()) {
            there.served = there.served.max(clock);
        }
    }

    fn charge(&mut self, queue: usize, width: u32) {
        let Some(there) = self.all.get_mut(queue) else { return };
        self.clock = self.clock.max(there.served);
        there.served = there.served.saturating_add(cost(width, SERVICE_GUESS));
        there.executing_seats += width;
    }
}

fn cost(width: u32, time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX).saturating_mul(u64::from(width))
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn waiter(id: u64, width: u32) -> QueuedRequest {
        QueuedRequest { id, width, wake: oneshot::channel().0 }
    }

    #[test]
    fn a_hand_has_distinct_queues_and_uses_all_of_them() {
        for (queues, hand) in [(1, 1), (4, 4), (16, 4), (64, 6), (128, 6)] {
            let queuing = QueuingConfig::new(queues, hand, 50);
            let mut seen = HashSet::new();
            for flow in 0..2000_u64 {
                let (cards, size) = queuing.deal(flow.wrapping_mul(0x9e37_79b9_7f4a_7c15));
                let cards: HashSet<usize> = cards[..size].iter().copied().collect();
                assert_eq!(cards.len(), hand);
                assert!(cards.iter().all(|card| *card < queues));
                seen.extend(cards);
            }
            assert_eq!(seen.len(), queues, "{queues} {hand}");
        }
        let wild = QueuingConfig::new(10_000_000, 0, 50);
        assert_eq!((wild.queues, wild.hand), (QUEUES_MAX, 1));
    }

    #[test]
    fn a_flooding_flow_waits_behind_its_own_requests() {
        let mut queues = QueueSet::default();
        queues.resize(2);
        for id in 0..50 {
            queues.push(0, waiter(id, 1));
        }
        queues.push(1, waiter(100, 1));
        queues.push(1, waiter(101, 1));
        let order: Vec<u64> = std::iter::from_fn(|| {
            let (queue, width) = queues.next()?;
            let id = queues.pop(queue)?.id;
            queues.finish(queue, width, SERVICE_GUESS);
            Some(id)
        })
        .take(5)
        .collect();
        assert_eq!(order, [0, 100, 1, 101, 2]);
    }

    #[test]
    fn requests_are_charged_by_width_and_duration() {
        let mut queues = QueueSet::default();
        queues.resize(2);
        for id in 0..20 {
            queues.push(0, waiter(id, 4));
            queues.push(1, waiter(100 + id, 1));
        }
        let mut started = [0, 0];
        for _ in 0..20 {
            let (queue, width) = queues.next().unwrap();
            queues.pop(queue).unwrap();
            started[queue] += 1;
            queues.finish(queue, width, SERVICE_GUESS);
        }
        assert_eq!(started, [4, 16], "a request of four seats costs as much as four of one");
    }

    #[test]
    fn an_idle_queue_accumulates_no_credit() {
        let mut queues = QueueSet::default();
        queues.resize(2);
        for _ in 0..100 {
            queues.start(0, 1);
            queues.finish(0, 1, SERVICE_GUESS);
        }
        for id in 0..10 {
            queues.push(0, waiter(id, 1));
            queues.push(1, waiter(100 + id, 1));
        }
        let mut started = [0, 0];
        for _ in 0..10 {
            let (queue, width) = queues.next().unwrap();
            queues.pop(queue).unwrap();
            started[queue] += 1;
            queues.finish(queue, width, SERVICE_GUESS);
        }
        assert!(started[1] <= 6, "{started:?}");
    }

    #[test]
    fn withdrawn_requests_are_gone() {
        let mut queues = QueueSet::default();
        queues.resize(1);
        queues.push(0, waiter(1, 2));
        queues.push(0, waiter(2, 3));
        assert!(queues.withdraw(0, 1));
        assert!(!queues.withdraw(0, 1));
        assert_eq!((queues.waiting(), queues.next()), (1, Some((0, 3))));
    }
}
