//! How long a follower has heard nothing of its leader, and how long it waits.
//!
//! The time is a sum of ticks, so a follower that was not running does not blame the leader. When heartbeats stop, the
//! follower connects to the leader's port. The kernel answers that, which tells a busy leader from a dead one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::timing::Timeouts;

/// A leader whose process exists gets this many election timeouts.
const BUSY_TIMEOUTS: u32 = 4;
/// A leader behind a lossy link gets this many of the longest election timeouts, because TCP pauses for that long.
const EXCUSED_TIMEOUTS: u32 = 4;

/// The result of connecting to a silent leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaderProbe {
    Unanswered,
    Refused,
    Accepted,
}

/// A follower's election timer.
pub(crate) struct FollowerTimer {
    timeouts: Arc<Timeouts>,
    state: Mutex<FollowerTimerState>,
    is_excused: AtomicBool,
}

#[derive(Clone, Copy, Default)]
struct FollowerTimerState {
    waited: Duration,
    /// Whether the wait began with a message of a leader.
    heard: bool,
    probe: Option<LeaderProbe>,
}

impl FollowerTimer {
    pub(crate) fn new(timeouts: Arc<Timeouts>) -> Self {
        Self { timeouts, state: Mutex::default(), is_excused: AtomicBool::new(false) }
    }

    /// Sets whether the leader's machine runs, and lost packets explain its silence.
    pub(crate) fn set_excused(&self, is_excused: bool) {
        self.is_excused.store(is_excused, Ordering::Relaxed);
    }

    /// Records a message of the leader.
    pub(crate) fn end(&self) {
        let before = std::mem::replace(
            &mut *self.state.lock(),
            FollowerTimerState { heard: true, ..FollowerTimerState::default() },
        );
        // A longer gap is about one round trip, because the leader waits for each answer.
        if before.heard && before.waited > self.timeouts.limits.heartbeat_interval * 2 {
            self.timeouts.observe(before.waited);
        }
    }

    /// Starts the timer again for another candidate or leader.
    pub(crate) fn restart(&self) {
        let heard = self.hears_leader();
        *self.state.lock() = FollowerTimerState { heard, ..FollowerTimerState::default() };
    }

    /// Gives up on the leader, and starts the timer for an election.
    pub(crate) fn give_up(&self) {
        *self.state.lock() = FollowerTimerState::default();
    }

    /// Adds a tick and returns the sum.
    pub(crate) fn advance(&self, tick: Duration) -> Duration {
        let mut state = self.state.lock();
        state.waited += tick;
        state.waited
    }

    /// Whether it is time to connect to the leader. This is true once per silence.
    pub(crate) fn begin_probe(&self) -> bool {
        let after = (self.timeouts.election() / 2).min(self.timeouts.limits.election_timeout_min);
        let mut state = self.state.lock();
        let due = state.heard && state.probe.is_none() && state.waited >= after;
        if due {
            state.probe = Some(LeaderProbe::Unanswered);
        }
        due
    }

    /// Records the result, unless the silence has ended. A probe that a lossy link may have lost is due again.
    pub(crate) fn end_probe(&self, result: LeaderProbe) {
        let counts = result != LeaderProbe::Unanswered || !self.is_excused.load(Ordering::Relaxed);
        let mut state = self.state.lock();
        state.probe = state.probe.and(counts.then_some(result));
    }

    /// How long this member waits before it starts an election.
    pub(crate) fn limit(&self) -> Duration {
        let state = *self.state.lock();
        match state.probe {
            Some(LeaderProbe::Refused) => self.timeouts.limits.election_timeout_min,
            _ if state.heard && self.is_excused.load(Ordering::Relaxed) => {
                self.timeouts.limits.election_timeout_max * EXCUSED_TIMEOUTS
            }
            Some(LeaderProbe::Accepted) => self.timeouts.elections(BUSY_TIMEOUTS),
            Some(LeaderProbe::Unanswered) | None => self.timeouts.election(),
        }
    }

    /// Whether this member still counts on its leader. That ends before the limit, so the first candidate gets its vote.
    pub(crate) fn hears_leader(&self) -> bool {
        let state = *self.state.lock();
        state.heard && state.waited < self.limit() * 2 / 3
    }

    /// What is wrong with the leader, as the predicate of a sentence.
    pub(crate) fn cause(&self) -> &'static str {
        match self.state.lock().probe {
            Some(LeaderProbe::Refused) => "has closed its port",
            Some(LeaderProbe::Accepted) => "accepts connections but sends no heartbeats",
            Some(LeaderProbe::Unanswered) => "cannot be reached",
            None => "sends no heartbeats",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timing;

    #[test]
    fn a_busy_leader_gets_more_time_than_a_dead_one() {
        let timing = Timing::default();
        for (probe, hears) in
            [(LeaderProbe::Accepted, true), (LeaderProbe::Refused, false), (LeaderProbe::Unanswered, false)]
        {
            let silence = FollowerTimer::new(Arc::new(Timeouts::new(timing)));
            assert!(!silence.hears_leader(), "after a start");
            silence.end();
            assert!(silence.hears_leader() && !silence.begin_probe());
            let waited = silence.advance(timing.election_timeout_min);
            assert!(silence.begin_probe() && !silence.begin_probe());
            silence.end_probe(probe);
            assert_eq!((silence.hears_leader(), waited < silence.limit()), (hears, hears), "{probe:?}");
        }
    }

    #[test]
    fn a_leader_behind_a_lossy_link_gets_more_time_unless_its_port_is_closed() {
        let timing = Timing::default();
        let silence = FollowerTimer::new(Arc::new(Timeouts::new(timing)));
        silence.end();
        silence.set_excused(true);
        silence.advance(timing.election_timeout_max);
        for (probe, hears) in [(LeaderProbe::Unanswered, true), (LeaderProbe::Refused, false)] {
            assert!(silence.begin_probe());
            silence.end_probe(probe);
            assert_eq!(silence.hears_leader(), hears, "{probe:?}");
        }
    }

    #[test]
    fn late_heartbeats_do_not_delay_the_successor_of_a_killed_leader() {
        let timing = Timing::default();
        let silence = FollowerTimer::new(Arc::new(Timeouts::new(timing)));
        for _ in 0..3 {
            silence.end();
            silence.advance(timing.election_timeout_min);
        }
        assert!(silence.limit() > timing.election_timeout_min && silence.begin_probe());
        silence.end_probe(LeaderProbe::Refused);
        assert_eq!(silence.limit(), timing.election_timeout_min);
    }
}
