//! Cron schedules: five fields, names, ranges, steps, and the `@` short forms.

use jiff::civil::Weekday;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan as _, Zoned};

/// A schedule in a time zone.
#[derive(Clone, Debug)]
pub struct Schedule {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    zone: TimeZone,
    /// For `@every`: seconds between two runs.
    every: Option<i64>,
}

const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];
/// Flag beside the bits of a field that contains `*`. If day or weekday has it, both must match; otherwise one is
/// enough.
const ANY: u64 = 1 << 63;
/// A schedule without a match within this many years never runs (30 February).
const YEARS_MAX: i16 = 5;

impl Schedule {
    /// Parses a schedule; the error names the field.
    pub fn parse(text: &str, zone: TimeZone) -> Result<Self, String> {
        let text = text.trim();
        if text.contains("TZ=") {
            return Err("cannot use TZ or CRON_TZ in schedule, use timeZone field instead".into());
        }
        if let Some(every) = text.strip_prefix("@every ") {
            let nanos = apimachinery::duration::parse_go_duration(every.trim());
            let nanos = nanos.ok_or_else(|| format!("failed to parse duration {every}"))?;
            let mut all = Self::parse("* * * * *", zone)?;
            all.every = Some((nanos / 1_000_000_000).max(1));
            return Ok(all);
        }
        let text = match text {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            other if other.starts_with('@') => return Err(format!("unrecognized descriptor: {other}")),
            other => other,
        };
        let fields: Vec<&str> = text.split_whitespace().collect();
        let [minutes, hours, days, months, weekdays] = fields[..] else {
            return Err(format!("expected exactly 5 fields, found {}: {fields:?}", fields.len()));
        };
        // Sunday is both 0 and 7.
        let mut weekday_bits = field(weekdays, 0, 7, &WEEKDAYS, 0)?;
        weekday_bits |= (weekday_bits >> 7) & 1;
        Ok(Self {
            minutes: field(minutes, 0, 59, &[], 0)?,
            hours: field(hours, 0, 23, &[], 0)?,
            days: field(days, 1, 31, &[], 0)?,
            months: field(months, 1, 12, &MONTHS, 1)?,
            weekdays: weekday_bits,
            zone,
            every: None,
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
    pub(super) fn shown(&self, at: Timestamp) -> String {
        let local = at.to_zoned(self.zone.clone());
        if local.offset().is_zero() {
            return apimachinery::time::format(at);
        }
        local.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string()
    }

    fn is_day(&self, date: jiff::civil::Date) -> bool {
        let weekday = match date.weekday() {
            Weekday::Sunday => 0,
            other => other.to_monday_one_offset(),
        };
        let (day, weekday) = (has(self.days, date.day()), has(self.weekdays, weekday));
        if (self.days | self.weekdays) & ANY != 0 { day && weekday } else { day || weekday }
    }
}

fn has(bits: u64, value: i8) -> bool {
    bits >> value & 1 == 1
}

/// Parses one field to bits; `names` stand for numbers from `first_name` on.
fn field(text: &str, low: u8, high: u8, names: &[&str], first_name: u8) -> Result<u64, String> {
    let mut bits = 0;
    for part in text.split(',').filter(|part| !part.is_empty()) {
        bits |= range(part, low, high, names, first_name)?;
    }
    Ok(bits)
}

fn range(text: &str, low: u8, high: u8, names: &[&str], first_name: u8) -> Result<u64, String> {
    let (span, step) = match text.split_once('/') {
        Some((span, step)) => {
            (span, Some(step.parse::<u32>().map_err(|_| format!("failed to parse int from {step}"))?))
        }
        None => (text, None),
    };
    let number = |text: &str| -> Result<u8, String> {
        let named = names.iter().position(|name| name.eq_ignore_ascii_case(text));
        let named = named.and_then(|i| u8::try_from(i).ok()).map(|i| i + first_name);
        named.or_else(|| text.parse().ok()).ok_or_else(|| format!("failed to parse int from {text}"))
    };
    // The week ends on Saturday, although 7 may name Sunday.
    let end = if high == 7 { 6 } else { high };
    let (first, last) = match span {
        "*" | "?" => (low, end),
        span => match span.split_once('-') {
            Some((first, last)) => (number(first)?, number(last)?),
            // `5/15` means from 5 on.
            None if step.is_some() => (number(span)?, end),
            None => (number(span)?, number(span)?),
        },
    };
    if first < low {
        return Err(format!("beginning of range ({first}) below minimum ({low}): {text}"));
    }
    if last > high {
        return Err(format!("end of range ({last}) above maximum ({high}): {text}"));
    }
    if first > last {
        return Err(format!("beginning of range ({first}) beyond end of range ({last}): {text}"));
    }
    let step = step.unwrap_or(1);
    if step == 0 {
        return Err(format!("step of range should be a positive number: {text}"));
    }
    // A star with a step counts as a restriction.
    let any = if matches!(span, "*" | "?") && step == 1 { ANY } else { 0 };
    let step = usize::try_from(step).unwrap_or(usize::MAX);
    Ok((first..=last).step_by(step).fold(any, |bits, value| bits | 1_u64 << value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(schedule: &str, after: &str) -> String {
        let schedule = Schedule::parse(schedule, TimeZone::UTC).unwrap();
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
            ("@hourly", "2026-01-01T00:00:00Z", "2026-01-01T01:00:00Z"),
            ("@every 90s", "2026-01-01T00:00:00Z", "2026-01-01T00:01:30Z"),
            ("59 23 31 dec ?", "2026-12-31T23:59:00Z", "2027-12-31T23:59:00Z"),
        ] {
            assert_eq!(next(schedule, after), wanted, "{schedule}");
        }
    }

    /// The next runs in local time.
    fn runs(zone: &str, schedule: &str, after: &str) -> [String; 4] {
        let schedule = Schedule::parse(schedule, apimachinery::time::time_zone(zone).unwrap()).unwrap();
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
            ("* * * *", "expected exactly 5 fields, found 4"),
            ("60 * * * *", "end of range (60) above maximum (59)"),
            ("* * 0 * *", "beginning of range (0) below minimum (1)"),
            ("5-1 * * * *", "beyond end of range"),
            ("x * * * *", "failed to parse int from x"),
            ("*/0 * * * *", "positive number"),
            ("TZ=UTC * * * * *", "timeZone field"),
            ("@often", "unrecognized descriptor"),
        ] {
            let error = Schedule::parse(schedule, TimeZone::UTC).unwrap_err();
            assert!(error.contains(wanted), "{schedule}: {error}");
        }
    }
}
