//! Orders the backups and standby copies of a claim without trusting a clock.

use apimachinery::stored_time::is_in_future;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// Rises with each copy. It is never below the time in microseconds, so the copies of versions up to 0.4.0, which have only
/// a time, fit into the same order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CopyCounter(i64);

impl CopyCounter {
    /// The place of a copy that has no counter.
    pub fn at(time: Timestamp) -> Self {
        Self(time.as_microsecond())
    }

    pub fn after(known: impl IntoIterator<Item = Self>, now: Timestamp) -> Self {
        known.into_iter().map(|last| Self(last.0.saturating_add(1))).fold(Self::at(now), Self::max)
    }
}

/// Takes the times of copies in the order of their counters, and returns `None` for those that a wrong clock may have given.
/// If two contradict each other, that is the one in the future, or else the one that contradicts more, or else both.
pub fn credible_times(times: &[Timestamp], now: Timestamp) -> Vec<Option<Timestamp>> {
    if times.is_sorted() {
        return times.iter().copied().map(Some).collect();
    }

    let contradict = |a: usize, b: usize| times[a.min(b)] > times[a.max(b)];
    let opponents = |own: usize| (0..times.len()).filter(move |other| contradict(own, *other));
    let doubt: Vec<_> = (0..times.len()).map(|own| (is_in_future(times[own], now), opponents(own).count())).collect();
    (0..times.len()).map(|own| opponents(own).all(|other| doubt[other] > doubt[own]).then_some(times[own])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timelines::tests::hour;

    #[test]
    fn the_counter_rises_when_the_clock_is_set_back() {
        let fast = CopyCounter::after([CopyCounter::at(hour(1))], hour(200));
        let next = CopyCounter::after([fast], hour(3));
        assert!(CopyCounter::at(hour(1)) < fast && fast < next && next < CopyCounter::at(hour(201)));
    }

    #[test]
    fn the_other_copies_expose_a_wrong_time() {
        for (hours, now, expected) in [
            (&[10, 11, 12][..], 0, &[10, 11, 12][..]),
            (&[10, 200, 12], 13, &[10, 12]),
            (&[10, 200, 12, 13], 300, &[10, 12, 13]),
            (&[10, 11, 1], 13, &[10, 11]),
            (&[10, 12, 11, 13], 14, &[10, 13]),
        ] {
            let times: Vec<_> = hours.iter().copied().map(hour).collect();
            let credible = credible_times(&times, hour(now)).into_iter().flatten();
            assert!(credible.eq(expected.iter().copied().map(hour)), "{hours:?}");
        }
    }
}
