//! The rule for stored times that lie in the future.
//!
//! A clock that was fast, even for a minute, leaves such times in objects and files. No schedule, back-off, retention or
//! alarm may wait until that date returns. Work that is harmless when it comes early, such as a backup, is due at once: see
//! [`is_in_future`]. Any other wait begins anew: see [`credible`]. It must not end at once, because the present clock may be
//! the wrong one.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use jiff::{SignedDuration, Timestamp};

/// Clocks that differ by less count as right.
const CLOCK_TOLERANCE: SignedDuration = SignedDuration::from_mins(1);
/// Users can write some of the times, so the memory for them has a limit.
const REMEMBERED_MAX: usize = 65_536;

/// Whether a time that should have passed comes from a wrong clock.
pub fn is_in_future(time: Timestamp, now: Timestamp) -> bool {
    time.duration_since(now) > CLOCK_TOLERANCE
}

/// The time from which a wait counts. For a time in the future, that is the moment at which this process first saw it there.
pub fn credible(time: Timestamp, now: Timestamp) -> Timestamp {
    static FIRST_SEEN: Mutex<BTreeMap<Timestamp, Timestamp>> = Mutex::new(BTreeMap::new());
    if !is_in_future(time, now) {
        return time;
    }

    let mut first_seen = FIRST_SEEN.lock().unwrap_or_else(PoisonError::into_inner);
    if first_seen.len() >= REMEMBERED_MAX && !first_seen.contains_key(&time) {
        first_seen.pop_first();
    }
    *first_seen.entry(time).and_modify(|seen| *seen = now.min(*seen)).or_insert(now)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn a_wait_from_the_future_begins_when_it_is_first_seen() {
        assert_eq!([100, 1060].map(|time| credible(at(time), at(1000))), [at(100), at(1060)]);

        let future = at(9_000_000);
        assert_eq!([1000, 1001, 5000].map(|now| credible(future, at(now))), [at(1000); 3]);
        assert_eq!(credible(future, at(500)), at(500), "the clock was set back again");
        assert_eq!(credible(future, at(9_000_001)), future, "the present clock was the wrong one");
    }
}
