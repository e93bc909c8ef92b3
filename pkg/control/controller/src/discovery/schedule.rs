//! Decides when to request the list of served resources again: only after something has changed, not periodically.

use std::time::Duration;

use component_base::backoff::exponential_delay;
use tokio::time::Instant;

/// Delays of the requests after a change. There are several, because the server learns of a definition by its own watch
/// and may serve the kind a moment later than we hear of it. Upstream asks every 30 s instead, which never ends and
/// reacts as late as that.
const LOOKS: [Duration; 3] = [Duration::from_millis(100), Duration::from_secs(1), Duration::from_secs(4)];
/// Minimum interval between requests, however many definitions change.
const GAP: Duration = Duration::from_secs(1);
/// Delay before a failed request is repeated, doubled each time.
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct DiscoverySchedule {
    last: Option<Instant>,
    next: Option<Instant>,
    /// How many of [`LOOKS`] have been used since the last change.
    looks: usize,
    failures: u32,
}

impl DiscoverySchedule {
    /// When to ask next; `None` while nothing changes.
    pub(super) fn next(&self) -> Option<Instant> {
        self.next
    }

    /// Records a change.
    pub(super) fn changed(&mut self, now: Instant) {
        let soon = now + LOOKS[0];
        let at = self.last.map_or(soon, |last| soon.max(last + GAP));
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
        self.looks = 0;
    }

    /// Records a request; `failed` if parts of the answer were missing.
    pub(super) fn asked(&mut self, now: Instant, failed: bool) {
        self.last = Some(now);
        self.looks = (self.looks + 1).min(LOOKS.len());
        self.failures = if failed { self.failures + 1 } else { 0 };
        let retry = || exponential_delay(RETRY_MIN, RETRY_MAX, self.failures - 1);
        let wait = LOOKS.get(self.looks).copied().or_else(|| failed.then(retry));
        self.next = wait.map(|wait| now + wait);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Milliseconds from `start` to the next request.
    fn due(schedule: &DiscoverySchedule, start: Instant) -> Option<u128> {
        schedule.next().map(|at| (at - start).as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_is_looked_at_soon_and_twice_more() {
        let mut schedule = DiscoverySchedule::default();
        let start = Instant::now();
        assert_eq!(due(&schedule, start), None);
        schedule.changed(start);
        let mut asked = Vec::new();
        while let Some(at) = schedule.next() {
            asked.push((at - start).as_millis());
            schedule.asked(at, false);
        }
        assert_eq!(asked, [100, 1100, 5100]);
    }

    #[tokio::test(start_paused = true)]
    async fn many_changes_make_one_question_a_second() {
        let mut schedule = DiscoverySchedule::default();
        let start = Instant::now();
        let mut asked = 0;
        for tick in 0..500 {
            let now = start + Duration::from_millis(10 * tick);
            if schedule.next().is_some_and(|at| at <= now) {
                schedule.asked(now, false);
                asked += 1;
            }
            schedule.changed(now);
        }
        assert_eq!(asked, 5);
    }

    #[tokio::test(start_paused = true)]
    async fn failures_are_tried_again_ever_more_rarely() {
        let mut schedule = DiscoverySchedule::default();
        let start = Instant::now();
        schedule.changed(start);
        let mut waits = Vec::new();
        let mut before = start;
        for _ in 0..9 {
            let at = schedule.next().unwrap();
            waits.push((at - before).as_secs());
            schedule.asked(at, true);
            before = at;
        }
        assert_eq!(waits, [0, 1, 4, 20, 40, 60, 60, 60, 60]);
        schedule.asked(before, false);
        assert_eq!(schedule.next(), None);
    }
}
