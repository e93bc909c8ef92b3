//! Cron schedules: five fields, names, ranges, steps, and the `@` short forms. Kubernetes reads them with
//! `github.com/robfig/cron`, and the errors have its words.

mod field;

use jiff::civil::Weekday;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan as _, Zoned};

use self::field::{ANY, CronField};
use crate::duration::parse_go_duration;
use crate::time::named_time_zone;

/// The reason why a text is no schedule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CronError {
    #[error("provided bad location {0}: unknown time zone {0}")]
    TimeZone(String),
    #[error("expected exactly 5 fields, found {}: [{}]", .0.len(), .0.join(" "))]
    FieldCount(Vec<String>),
    #[error("unrecognized descriptor: {0}")]
    Descriptor(String),
    #[error("failed to parse duration @every {0}: time: invalid duration {0:?}")]
    Duration(String),
    #[error("too many slashes: {0}")]
    Slashes(String),
    #[error("too many hyphens: {0}")]
    Hyphens(String),
    #[error("beginning of range ({start}) below minimum ({minimum}): {range}")]
    BelowMinimum { start: u32, minimum: u32, range: String },
    #[error("end of range ({end}) above maximum ({maximum}): {range}")]
    AboveMaximum { end: u32, maximum: u32, range: String },
    #[error("beginning of range ({start}) beyond end of range ({end}): {range}")]
    Backwards { start: u32, end: u32, range: String },
    #[error("step of range should be a positive number: {0}")]
    ZeroStep(String),
    #[error("negative number ({number}) not allowed: {text}")]
    Negative { number: i64, text: String },
    #[error("failed to parse int from {0}: value out of range")]
    TooLarge(String),
    #[error("failed to parse int from {0}: strconv.Atoi: parsing {0:?}: invalid syntax")]
    NotANumber(String),
}

/// A schedule in a time zone.
#[derive(Clone, Debug)]
pub struct CronSchedule {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    zone: TimeZone,
    /// For `@every`: seconds between two runs.
    every: Option<i64>,
}

/// A schedule without a match within this many years never runs (30 February).
const YEARS_MAX: i16 = 5;

impl CronSchedule {
    /// Parses the schedule of a CronJob. A prefix such as `CRON_TZ=Europe/Berlin` replaces `zone`.
    pub fn parse(text: &str, zone: TimeZone) -> Result<Self, CronError> {
        Self::parse_with(text, zone, &field::WEEKDAYS)
    }

    /// Like [`parse`](Self::parse), but Sunday may also be 7, as in a crontab.
    pub fn parse_crontab(text: &str, zone: TimeZone) -> Result<Self, CronError> {
        Self::parse_with(text.trim(), zone, &field::CRONTAB_WEEKDAYS)
    }

    fn parse_with(text: &str, zone: TimeZone, weekdays: &CronField) -> Result<Self, CronError> {
        let zoned = text.strip_prefix("CRON_").unwrap_or(text).strip_prefix("TZ=");
        let (zone, text) = match zoned.and_then(|zoned| zoned.split_once(' ')) {
            Some((name, rest)) => (named_time_zone(name).ok_or_else(|| CronError::TimeZone(name.into()))?, rest.trim()),
            None => (zone, text),
        };
        let every = text.strip_prefix("@every ").map(|duration| {
            let nanos = parse_go_duration(duration.trim()).ok_or_else(|| CronError::Duration(duration.into()))?;
            Ok((nanos / 1_000_000_000).max(1))
        });
        let text = match text {
            _ if every.is_some() => "* * * * *",
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            other if other.starts_with('@') => return Err(CronError::Descriptor(other.into())),
            other => other,
        };
        let fields: Vec<&str> = text.split_whitespace().collect();
        let [minute, hour, day, month, weekday] = fields[..] else {
            return Err(CronError::FieldCount(fields.into_iter().map(String::from).collect()));
        };
        Ok(Self {
            minutes: field::MINUTES.parse(minute)?,
            hours: field::HOURS.parse(hour)?,
            days: field::DAYS.parse(day)?,
            months: field::MONTHS.parse(month)?,
            weekdays: weekdays.parse(weekday).map(|bits| bits | (bits >> 7) & 1)?,
            zone,
            every: every.transpose()?,
        })
    }

    /// The first time after `after`, if there is one in the next years. It is searched by elapsed minutes, using the
    /// local time of each: a time skipped when the clock is set forward does not occur, and one that repeats when it is
    /// set back occurs twice.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        if let Some(seconds) = self.every {
            return Timestamp::from_second(after.as_second() + seconds).ok();
        }
        let minute = Timestamp::from_second((after.as_second().div_euclid(60) + 1) * 60).ok()?;
        let mut at = minute.to_zoned(self.zone.clone());
        let last_year = at.year() + YEARS_MAX;
        while at.year() <= last_year {
            at = if !has(self.months, at.month()) {
                self.start_of(at.date().first_of_month().checked_add(1.month()).ok()?)?
            } else if !self.is_day(at.date()) {
                self.start_of(at.date().tomorrow().ok()?)?
            } else if !has(self.hours, at.hour()) {
                at.checked_add((60 - i64::from(at.minute())).minutes()).ok()?
            } else if !has(self.minutes, at.minute()) {
                at.checked_add(1.minute()).ok()?
            } else {
                return Some(at.timestamp());
            };
        }
        None
    }

    fn start_of(&self, date: jiff::civil::Date) -> Option<Zoned> {
        date.to_zoned(self.zone.clone()).ok()
    }

    /// A time as local time of the schedule's zone.
    pub fn shown(&self, at: Timestamp) -> String {
        let local = at.to_zoned(self.zone.clone());
        if local.offset().is_zero() {
            return crate::time::format(at);
        }
        local.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string()
    }

    fn is_day(&self, date: jiff::civil::Date) -> bool {
        let weekday = match date.weekday() {
            Weekday::Sunday => 0,
            other => other.to_monday_one_offset(),
        };
        let day = has(self.days, date.day());
        let weekday = has(self.weekdays, weekday);
        if (self.days | self.weekdays) & ANY != 0 { day && weekday } else { day || weekday }
    }
}

fn has(bits: u64, value: i8) -> bool {
    bits >> value & 1 == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(schedule: &str, after: &str) -> String {
        let schedule = CronSchedule::parse_crontab(schedule, TimeZone::UTC).unwrap();
        schedule.next(after.parse().unwrap()).map_or_else(|| "never".into(), |at| at.to_string())
    }

    #[test]
    fn next_times() {
        for (schedule, after, wanted) in [
            ("* * * * *", "2026-01-01T00:00:30Z", "2026-01-01T00:01:00Z"),
            ("*/15 * * * *", "2026-01-01T00:15:00Z", "2026-01-01T00:30:00Z"),
            ("5/20 * * * *", "2026-01-01T00:06:00Z", "2026-01-01T00:25:00Z"),
            ("0 9-17 * * MON-FRI", "2026-01-02T17:30:00Z", "2026-01-05T09:00:00Z"),
            ("30 4 1,15 * 5", "2026-01-02T05:00:00Z", "2026-01-09T04:30:00Z"),
            ("0 0 29 2 *", "2026-01-01T00:00:00Z", "2028-02-29T00:00:00Z"),
            ("0 0 30 2 *", "2026-01-01T00:00:00Z", "never"),
            ("0 0 */2 * 1", "2026-01-05T12:00:00Z", "2026-01-07T00:00:00Z"),
            ("0 0 ? * 1", "2026-01-05T12:00:00Z", "2026-01-12T00:00:00Z"),
            ("5,,7 */300 * * *", "2026-01-01T00:05:00Z", "2026-01-01T00:07:00Z"),
            ("@every 10ms", "2026-01-01T00:00:00Z", "2026-01-01T00:00:01Z"),
            ("0 0 * * 7", "2026-01-01T00:00:00Z", "2026-01-04T00:00:00Z"),
            ("0 0 * * 1/2", "2026-01-02T12:00:00Z", "2026-01-05T00:00:00Z"),
            ("CRON_TZ=Europe/Berlin 0 0 * * *", "2026-01-01T00:00:00Z", "2026-01-01T23:00:00Z"),
            ("@hourly", "2026-01-01T00:00:00Z", "2026-01-01T01:00:00Z"),
            ("@every 90s", "2026-01-01T00:00:00Z", "2026-01-01T00:01:30Z"),
            ("59 23 31 dec ?", "2026-12-31T23:59:00Z", "2027-12-31T23:59:00Z"),
        ] {
            assert_eq!(next(schedule, after), wanted, "{schedule}");
        }
    }

    /// The next runs in local time.
    fn runs(zone: &str, schedule: &str, after: &str) -> [String; 4] {
        let schedule = CronSchedule::parse(schedule, crate::time::time_zone(zone).unwrap()).unwrap();
        let mut at: Timestamp = after.parse().unwrap();
        std::array::from_fn(|_| {
            at = schedule.next(at).unwrap();
            schedule.shown(at)[5..].to_owned()
        })
    }

    #[test]
    fn clocks_that_are_set_forward_leave_times_out() {
        // Berlin switches from 2:00 to 3:00 at 1:00 UTC, New York from 2:00 to 3:00 at 7:00 UTC.
        for (zone, schedule, after, wanted) in [
            (
                "Europe/Berlin",
                "*/30 * * * *",
                "2026-03-29T00:01:00Z",
                ["03-29T01:30:00+01:00", "03-29T03:00:00+02:00", "03-29T03:30:00+02:00", "03-29T04:00:00+02:00"],
            ),
            (
                "Europe/Berlin",
                "30 2 * * *",
                "2026-03-27T12:00:00Z",
                ["03-28T02:30:00+01:00", "03-30T02:30:00+02:00", "03-31T02:30:00+02:00", "04-01T02:30:00+02:00"],
            ),
            (
                "Europe/Berlin",
                "0 3 * * *",
                "2026-03-27T12:00:00Z",
                ["03-28T03:00:00+01:00", "03-29T03:00:00+02:00", "03-30T03:00:00+02:00", "03-31T03:00:00+02:00"],
            ),
            (
                "America/New_York",
                "*/30 * * * *",
                "2026-03-08T06:01:00Z",
                ["03-08T01:30:00-05:00", "03-08T03:00:00-04:00", "03-08T03:30:00-04:00", "03-08T04:00:00-04:00"],
            ),
            (
                "America/New_York",
                "30 2 * * *",
                "2026-03-06T12:00:00Z",
                ["03-07T02:30:00-05:00", "03-09T02:30:00-04:00", "03-10T02:30:00-04:00", "03-11T02:30:00-04:00"],
            ),
            // A day without midnight.
            (
                "Africa/Cairo",
                "0 0 * * *",
                "2026-04-22T12:00:00Z",
                ["04-23T00:00:00+02:00", "04-25T00:00:00+03:00", "04-26T00:00:00+03:00", "04-27T00:00:00+03:00"],
            ),
        ] {
            assert_eq!(runs(zone, schedule, after), wanted, "{zone} {schedule}");
        }
    }

    #[test]
    fn clocks_that_are_set_back_show_times_twice() {
        // Berlin switches from 3:00 to 2:00 at 1:00 UTC, New York from 2:00 to 1:00 at 6:00 UTC.
        for (zone, schedule, after, wanted) in [
            (
                "Europe/Berlin",
                "*/30 * * * *",
                "2026-10-25T00:01:00Z",
                ["10-25T02:30:00+02:00", "10-25T02:00:00+01:00", "10-25T02:30:00+01:00", "10-25T03:00:00+01:00"],
            ),
            (
                "Europe/Berlin",
                "30 2 * * *",
                "2026-10-23T12:00:00Z",
                ["10-24T02:30:00+02:00", "10-25T02:30:00+02:00", "10-25T02:30:00+01:00", "10-26T02:30:00+01:00"],
            ),
            (
                "Europe/Berlin",
                "0 3 * * *",
                "2026-10-23T12:00:00Z",
                ["10-24T03:00:00+02:00", "10-25T03:00:00+01:00", "10-26T03:00:00+01:00", "10-27T03:00:00+01:00"],
            ),
            (
                "America/New_York",
                "*/30 * * * *",
                "2026-11-01T05:01:00Z",
                ["11-01T01:30:00-04:00", "11-01T01:00:00-05:00", "11-01T01:30:00-05:00", "11-01T02:00:00-05:00"],
            ),
            (
                "America/New_York",
                "0 1 * * SUN",
                "2026-10-30T12:00:00Z",
                ["11-01T01:00:00-04:00", "11-01T01:00:00-05:00", "11-08T01:00:00-05:00", "11-15T01:00:00-05:00"],
            ),
        ] {
            assert_eq!(runs(zone, schedule, after), wanted, "{zone} {schedule}");
        }
    }

    #[test]
    fn faults_are_named() {
        for (schedule, wanted) in [
            ("CRON_TZ=Nowhere 0 0 * * *", "provided bad location Nowhere: unknown time zone Nowhere"),
            ("* * * *", "expected exactly 5 fields, found 4: [* * * *]"),
            ("61 * * * *", "end of range (61) above maximum (59): 61"),
            ("* * 0 * *", "beginning of range (0) below minimum (1): 0"),
            ("x * * * *", "failed to parse int from x: strconv.Atoi: parsing \"x\": invalid syntax"),
            ("5-1 * * * *", "beginning of range (5) beyond end of range (1): 5-1"),
            ("1/2/3 * * * *", "too many slashes: 1/2/3"),
            ("1-2-3 * * * *", "too many hyphens: 1-2-3"),
            ("*/0 * * * *", "step of range should be a positive number: */0"),
            ("*/-1 * * * *", "negative number (-1) not allowed: -1"),
            ("4294967296 * * * *", "failed to parse int from 4294967296: value out of range"),
            ("@often", "unrecognized descriptor: @often"),
            ("@every day", "failed to parse duration @every day: time: invalid duration \"day\""),
            ("0 0 * * 7", "end of range (7) above maximum (6): 7"),
        ] {
            assert_eq!(CronSchedule::parse(schedule, TimeZone::UTC).unwrap_err().to_string(), wanted, "{schedule}");
        }
    }
}
