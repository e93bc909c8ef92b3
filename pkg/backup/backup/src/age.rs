//! Judges the times of backups. A clock that was ahead for a while leaves times in the future, which would otherwise count
//! as the newest ones until that date.

use apimachinery::stored_time;
use jiff::{SignedDuration, Timestamp};
use timeline::Relation;

use crate::archive::SnapshotHeader;

/// A backup may take as long as the schedule's interval, within these limits.
const GRACE_MIN: SignedDuration = SignedDuration::from_mins(2);
const GRACE_MAX: SignedDuration = SignedDuration::from_hours(6);
/// No two time zones differ by more.
const ZONE_DIFFERENCE_MAX: SignedDuration = SignedDuration::from_hours(26);

/// The time at which a later backup must exist, for a reader that does not know the servers' time zone. It takes the
/// longest pause of the schedule that could follow `last` in any zone. `None` if the schedule ends.
pub fn overdue_in_any_zone(last: Timestamp, next_time: impl Fn(Timestamp) -> Option<Timestamp>) -> Option<Timestamp> {
    let end = last.checked_add(ZONE_DIFFERENCE_MAX).ok()?;
    let mut time = last.checked_sub(ZONE_DIFFERENCE_MAX).ok()?;
    let mut pause = SignedDuration::ZERO;
    while time <= end {
        let next = next_time(time).filter(|next| *next > time)?;
        pause = pause.max(next.duration_since(time));
        time = next;
    }
    last.checked_add(pause + pause.clamp(GRACE_MIN, GRACE_MAX)).ok()
}

/// [`stored_time::is_in_future`] for Unix times in seconds.
pub fn is_in_future(time: i64, now: i64) -> bool {
    let [time, now] = [time, now].map(|second| Timestamp::from_second(second).unwrap_or(Timestamp::MAX));
    stored_time::is_in_future(time, now)
}

/// The time by which a snapshot is sorted among `all`.
pub(crate) fn credible_time(own: &SnapshotHeader, all: &[SnapshotHeader], now: i64) -> u64 {
    let is_credible = |header: &SnapshotHeader| !is_in_future(header.created.cast_signed(), now);
    if is_credible(own) {
        return own.created;
    }
    let earlier = all.iter().filter(|other| is_credible(other) && continues(own, other));
    earlier.map(|other| other.created).max().unwrap_or(0)
}

fn continues(later: &SnapshotHeader, earlier: &SnapshotHeader) -> bool {
    later.timeline().compare(&earlier.timeline()) == Relation::Ahead && later.revision > earlier.revision
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::{ListedSnapshot, sort_snapshots};

    #[test]
    fn a_backup_is_overdue_after_the_longest_pause_nearby() {
        // The first day is a Wednesday, and the second a Friday.
        for (cron, last, minutes) in [
            ("0 */12 * * *", "2030-01-30T12:00:00Z", 18 * 60),
            ("* * * * *", "2030-01-30T12:00:00Z", 3),
            ("0 9 * * 1-5", "2030-01-30T09:00:00Z", 30 * 60),
            ("0 9 * * 1-5", "2030-02-01T09:00:00Z", 78 * 60),
        ] {
            let schedule = apimachinery::cron::CronSchedule::parse_crontab(cron, jiff::tz::TimeZone::UTC).expect(cron);
            let last: Timestamp = last.parse().expect(last);
            let overdue = overdue_in_any_zone(last, |time| schedule.next(time));
            assert_eq!(overdue, Some(last + SignedDuration::from_mins(minutes)), "{cron}");
        }
    }

    #[test]
    fn a_snapshot_from_the_future_keeps_its_place_in_the_history() {
        // Each is a cluster, a revision and a time, in the right order.
        for (now, expected) in [
            (500, &[(1, 10, 100), (1, 20, 9000), (1, 30, 9060), (1, 40, 400)][..]),
            (500, &[(1, 10, 100), (1, 20, 200), (1, 30, 9000)]),
            (500, &[(1, 10, 9000), (1, 10, 100)]),
            (500, &[(2, 90, 9000), (1, 10, 100)]),
            (5, &[(1, 10, 100), (1, 20, 200), (1, 30, 3)]),
        ] {
            let listed = |&(cluster, revision, created): &(u64, u64, u64)| ListedSnapshot {
                name: String::new(),
                size: 0,
                header: SnapshotHeader { cluster: Some(cluster), revision, created, ..SnapshotHeader::default() },
                problem: None,
            };
            let mut all: Vec<_> = expected.iter().rev().map(listed).collect();
            sort_snapshots(&mut all, now);
            assert_eq!(all, Vec::from_iter(expected.iter().map(listed)));
        }
    }
}
