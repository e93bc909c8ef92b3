//! When a volume's next backup is due, and when its last one is too old.

use apimachinery::stored_time::is_in_future;
use jiff::{SignedDuration, Timestamp};

/// Lets a new application write its first data.
const FIRST_AFTER: SignedDuration = SignedDuration::from_secs(30);
/// The first backup waits no longer for a pod that does not become ready.
const FIRST_AT_LATEST: SignedDuration = SignedDuration::from_mins(10);
/// A backup may take as long as the schedule's interval, within these limits.
const GRACE_MIN: SignedDuration = SignedDuration::from_mins(2);
const GRACE_MAX: SignedDuration = SignedDuration::from_hours(6);

/// `ready` has, for each pod of the volume, the time since which it is ready.
pub fn first_backup(created: Timestamp, ready: &[Option<Timestamp>]) -> Option<Timestamp> {
    let latest = created.checked_add(FIRST_AT_LATEST).ok()?;
    let used = ready.iter().map(|since| since.unwrap_or(latest)).min().unwrap_or(created);
    Some(used.checked_add(FIRST_AFTER).ok()?.min(latest))
}

/// The age of a backup from the future is unknown, so it is overdue already.
pub fn overdue_at(
    last: Timestamp,
    now: Timestamp,
    next_time: impl Fn(Timestamp) -> Option<Timestamp>,
) -> Option<Timestamp> {
    let due = next_time(last)?;
    if is_in_future(last, now) {
        return Some(Timestamp::UNIX_EPOCH);
    }
    let interval = next_time(due).map_or(GRACE_MAX, |after| after.duration_since(due));
    due.checked_add(interval.clamp(GRACE_MIN, GRACE_MAX)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn the_first_backup_follows_the_first_ready_pod() {
        assert_eq!(first_backup(at(0), &[]), Some(at(30)));
        assert_eq!(first_backup(at(0), &[None]), Some(at(600)));
        assert_eq!(first_backup(at(0), &[None, Some(at(100))]), Some(at(130)));
    }

    #[test]
    fn a_backup_is_overdue_one_interval_after_its_time() {
        let every = |seconds: i64| overdue_at(at(0), at(1), |time| Some(at(time.as_second() + seconds)));
        assert_eq!([10, 3600, 86_400].map(every), [130, 7200, 108_000].map(|second| Some(at(second))));
        assert_eq!(overdue_at(at(0), at(1), |_| None), None);
        assert!(overdue_at(at(9000), at(100), Some).is_some_and(|time| time < at(100)), "the clock was set back");
    }
}
