//! Calculates when a CronJob is due, without I/O.
//! See <https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/>.

use std::iter::successors;

use apimachinery::cron::CronSchedule;
use apimachinery::stored_time::{credible, is_in_future};
use jiff::{SignedDuration, Timestamp};

/// More missed runs than this suggest that the clock jumped.
const MISSED_MAX: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DueRuns {
    /// The latest due time without a run.
    pub missed: Option<Timestamp>,
    pub too_many: bool,
    pub next: Option<Timestamp>,
}

/// What is due at `now`, given the time of the last run (or of the object's creation).
pub(super) fn due(schedule: &CronSchedule, last: Timestamp, deadline_seconds: Option<i64>, now: Timestamp) -> DueRuns {
    let mut from = credible(last, now);
    if let Some(seconds) = deadline_seconds {
        let earliest = now.checked_sub(SignedDuration::from_secs(seconds)).unwrap_or(Timestamp::MIN);
        from = from.max(earliest);
    }
    let runs_after = |start| successors(schedule.next(start), |at| schedule.next(*at)).take_while(move |at| *at <= now);
    let Some(late) = runs_after(from).nth(MISSED_MAX) else {
        return DueRuns { missed: runs_after(from).last(), too_many: false, next: schedule.next(now) };
    };

    // There are too many to go through, so this looks back from now, twice as far each time. Whole steps keep the
    // phase of `@every`.
    let step = schedule.next(late).map_or(60, |after| (after.as_second() - late.as_second()).max(1));
    let steps = (now.as_second() - late.as_second()) / step;
    let start = |power: u32| Timestamp::from_second(late.as_second() + (steps - (1 << power)).max(0) * step).ok();
    let missed = (0..40).find_map(|power| runs_after(start(power)?).last()).or(Some(late));
    DueRuns { missed, too_many: true, next: schedule.next(now) }
}

/// Orders the times of a CronJob's jobs. One in the future counts as the oldest, or it would outlast all later jobs.
pub(super) fn recency(time: Timestamp, now: Timestamp) -> (bool, Timestamp) {
    (!is_in_future(time, now), time)
}

#[cfg(test)]
mod tests {
    use jiff::tz::TimeZone;

    use super::*;

    fn at(text: &str) -> Timestamp {
        text.parse().unwrap()
    }

    #[test]
    fn the_last_missed_run_counts() {
        let schedule = CronSchedule::parse("*/10 * * * *", TimeZone::UTC).unwrap();
        let due = |last: &str, deadline, now: &str| due(&schedule, at(last), deadline, at(now));
        let fresh = due("2026-01-01T00:01:00Z", None, "2026-01-01T00:05:00Z");
        assert_eq!((fresh.missed, fresh.next), (None, Some(at("2026-01-01T00:10:00Z"))));
        let late = due("2026-01-01T00:01:00Z", None, "2026-01-01T00:35:00Z");
        assert_eq!((late.missed, late.too_many), (Some(at("2026-01-01T00:30:00Z")), false));
        assert_eq!(due("2026-01-01T00:01:00Z", Some(60), "2026-01-01T00:35:00Z").missed, None);
        let long = due("2025-01-01T00:00:00Z", None, "2026-01-01T00:35:00Z");
        assert_eq!((long.missed, long.too_many), (Some(at("2026-01-01T00:30:00Z")), true));
    }

    #[test]
    fn a_long_pause_of_an_uneven_schedule_ends_with_its_latest_run() {
        let office_hours = CronSchedule::parse("0 9-17 * * 1-5", TimeZone::UTC).unwrap();
        let on_sunday = due(&office_hours, at("2025-01-01T00:00:00Z"), None, at("2026-01-04T12:00:00Z"));
        assert_eq!(on_sunday.missed, Some(at("2026-01-02T17:00:00Z")));
    }

    #[test]
    fn a_run_in_the_future_stops_no_schedule() {
        let schedule = CronSchedule::parse("*/10 * * * *", TimeZone::UTC).unwrap();
        let future = at("2026-01-31T00:00:00Z");
        assert_eq!(due(&schedule, future, None, at("2026-01-01T00:05:00Z")).missed, None);

        let now = at("2026-01-01T00:10:00.001Z");
        assert_eq!(due(&schedule, future, None, now).missed, Some(at("2026-01-01T00:10:00Z")));
        assert!(recency(future, now) < recency(at("2025-12-31T00:00:00Z"), now));
    }
}
