//! Times and durations, which are parsed, calculated and written like in Go.

use std::cmp::Ordering;
use std::fmt;

use apimachinery::duration::parse_go_duration;
use apimachinery::time::time_zone;

use crate::failure::EvalError;

/// The first and the last second of the valid range: the years 1 to 9999.
pub const MIN_SECONDS: i64 = -62_135_596_800;
pub const MAX_SECONDS: i64 = 253_402_300_799;
const DAY: i64 = 86_400;
const NANOS: i64 = 1_000_000_000;

/// A point in time, with the offset of its original notation.
#[derive(Clone, Copy, Debug)]
pub struct Instant {
    /// Since 1970, rounded down.
    pub seconds: i64,
    pub nanos: u32,
    /// In seconds east of Greenwich.
    pub offset: i32,
}

/// A date and a time of day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CivilTime {
    pub year: i64,
    /// Starting at 1.
    pub month: i64,
    pub day: i64,
    pub day_of_year: i64,
    /// Sunday is 0.
    pub day_of_week: i64,
    pub hour: i64,
    pub minute: i64,
    pub second: i64,
}

/// Days from 1970 to a date of the Gregorian calendar. Years start in March here, so that a leap day is the last day.
fn days_of(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let era = year.div_euclid(400);
    let year_of_era = year.rem_euclid(400);
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year - 719_468
}

impl CivilTime {
    fn of(seconds: i64) -> Self {
        let days = seconds.div_euclid(DAY);
        let second_of_day = seconds.rem_euclid(DAY);
        let shifted = days + 719_468;
        let era = shifted.div_euclid(146_097);
        let day_of_era = shifted.rem_euclid(146_097);
        let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
        let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
        let index = (5 * day_of_year + 2) / 153;
        let month = if index < 10 { index + 3 } else { index - 9 };
        let year = era * 400 + year_of_era + i64::from(month <= 2);
        Self {
            year,
            month,
            day: day_of_year - (153 * index + 2) / 5 + 1,
            day_of_year: days - days_of(year, 1, 1),
            day_of_week: (days + 4).rem_euclid(7),
            hour: second_of_day / 3600,
            minute: second_of_day / 60 % 60,
            second: second_of_day % 60,
        }
    }
}

impl Instant {
    pub fn of_seconds(seconds: i64) -> Option<Self> {
        (MIN_SECONDS..=MAX_SECONDS).contains(&seconds).then_some(Self { seconds, nanos: 0, offset: 0 })
    }

    /// Reads RFC 3339.
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = text.as_bytes();
        if !text.is_ascii() || bytes.get(10) != Some(&b'T') {
            return None;
        }
        let date = parse_date(&text[..10])?;
        let clock = &text[11..];
        let end = clock.find(['Z', '+', '-'])?;
        let (clock, zone) = clock.split_at(end);
        let (clock, fraction) = clock.split_once(['.', ',']).map_or((clock, None), |(whole, f)| (whole, Some(f)));
        let second_of_day = parse_clock(clock)?;
        let nanos = match fraction {
            None => 0,
            Some(digits) if digits.is_empty() || !digits.bytes().all(|c| c.is_ascii_digit()) => return None,
            Some(digits) => format!("{digits:0<9}")[..9].parse().ok()?,
        };
        let offset = parse_zone(zone)?;
        let seconds = date.seconds + second_of_day - i64::from(offset);
        Self::of_seconds(seconds).map(|at| Self { nanos, offset, ..at })
    }

    /// The time after this duration; `None` if it is out of range.
    pub fn plus(self, nanos: i64) -> Option<Self> {
        let sum = i64::from(self.nanos) + nanos.rem_euclid(NANOS);
        let seconds = self.seconds + nanos.div_euclid(NANOS) + sum / NANOS;
        let at = Self::of_seconds(seconds)?;
        Some(Self { nanos: u32::try_from(sum % NANOS).ok()?, offset: self.offset, ..at })
    }

    /// Nanoseconds since another time.
    pub fn since(self, other: Self) -> Option<i64> {
        let seconds = self.seconds.checked_sub(other.seconds)?;
        i64::try_from(i128::from(seconds) * i128::from(NANOS) + i128::from(self.nanos) - i128::from(other.nanos)).ok()
    }

    /// Date and time in a zone, which has a name or an offset like `+02:30`; UTC if there is none.
    pub fn civil(self, zone: Option<&str>) -> Result<CivilTime, EvalError> {
        let offset = zone.map_or(Ok(0), |zone| self.offset_in(zone))?;
        Ok(CivilTime::of(self.seconds + offset))
    }

    fn offset_in(self, zone: &str) -> Result<i64, EvalError> {
        if let Some((hours, minutes)) = zone.split_once(':') {
            let number = |text: &str| {
                let error = || EvalError::error(format!("strconv.Atoi: parsing {text:?}: invalid syntax"));
                text.parse::<i32>().map(i64::from).map_err(|_| error())
            };
            let hours = number(hours)?;
            let minutes = number(minutes)?;
            return Ok((hours * 60 + if zone.starts_with('-') { -minutes } else { minutes }) * 60);
        }
        if matches!(zone, "" | "UTC" | "Local") {
            return Ok(0);
        }
        let found = time_zone(zone).ok_or_else(|| EvalError::error(format!("unknown time zone {zone}")))?;
        // jiff's range lacks the last day of the calendar.
        let first = jiff::Timestamp::MIN.as_second();
        let last = jiff::Timestamp::MAX.as_second();
        let at = jiff::Timestamp::from_second(self.seconds.clamp(first, last)).unwrap_or_default();
        Ok(found.to_offset(at).seconds().into())
    }
}

/// Parses a date, as its first second.
pub fn parse_date(text: &str) -> Option<Instant> {
    let parts: Vec<&str> = text.split('-').collect();
    let [year, month, day] = parts[..] else { return None };
    if (year.len(), month.len(), day.len()) != (4, 2, 2) {
        return None;
    }
    let year = digits(year)?;
    let month = digits(month)?;
    let day = digits(day)?;
    let at = Instant::of_seconds(days_of(year, month, day) * DAY)?;
    // An invalid date would be converted to another one.
    let found = CivilTime::of(at.seconds);
    ((found.year, found.month, found.day) == (year, month, day)).then_some(at)
}

fn digits(text: &str) -> Option<i64> {
    if text.bytes().all(|c| c.is_ascii_digit()) { text.parse().ok() } else { None }
}

/// `15:04:05` as seconds.
fn parse_clock(text: &str) -> Option<i64> {
    let parts: Vec<&str> = text.split(':').collect();
    let [hour, minute, second] = parts[..] else { return None };
    if hour.len() > 2 || minute.len() != 2 || second.len() != 2 {
        return None;
    }
    let hour = digits(hour)?;
    let minute = digits(minute)?;
    let second = digits(second)?;
    (hour < 24 && minute < 60 && second < 60).then_some(hour * 3600 + minute * 60 + second)
}

/// `Z` or `+02:00` as seconds.
fn parse_zone(text: &str) -> Option<i32> {
    if text == "Z" {
        return Some(0);
    }
    let (hours, minutes) = text.get(1..)?.split_once(':')?;
    if hours.len() != 2 || minutes.len() != 2 {
        return None;
    }
    let hours = digits(hours)?;
    let minutes = digits(minutes)?;
    let seconds = i32::try_from(hours * 3600 + minutes * 60).ok()?;
    (hours <= 24 && minutes < 60).then_some(if text.starts_with('-') { -seconds } else { seconds })
}

impl Ord for Instant {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.seconds, self.nanos).cmp(&(other.seconds, other.nanos))
    }
}

impl PartialOrd for Instant {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Instant {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Instant {}

impl fmt::Display for Instant {
    /// RFC 3339 with the original offset.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let CivilTime { year, month, day, hour, minute, second, .. } =
            CivilTime::of(self.seconds + i64::from(self.offset));
        write!(f, "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}")?;
        if self.nanos > 0 {
            write!(f, ".{}", format!("{:09}", self.nanos).trim_end_matches('0'))?;
        }
        if self.offset == 0 {
            return f.write_str("Z");
        }
        let sign = if self.offset < 0 { '-' } else { '+' };
        let minutes = self.offset.unsigned_abs() / 60;
        write!(f, "{sign}{:02}:{:02}", minutes / 60, minutes % 60)
    }
}

/// Parses the durations that schemas allow: Go's notation, and `3 days`, `1w` and the like.
pub fn parse_schema_duration(text: &str) -> Option<i64> {
    parse_go_duration(text).or_else(|| {
        let text = text.trim();
        let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
        let seconds = match unit.trim().to_ascii_lowercase().as_str() {
            "s" | "sec" | "secs" | "second" | "seconds" => 1,
            "m" | "min" | "mins" | "minute" | "minutes" => 60,
            "h" | "hr" | "hrs" | "hour" | "hours" => 3600,
            "d" | "day" | "days" => DAY,
            "w" | "wk" | "wks" | "week" | "weeks" => 7 * DAY,
            _ => return None,
        };
        digits.parse::<i64>().ok()?.checked_mul(seconds)?.checked_mul(NANOS)
    })
}

/// A duration in seconds: `90s`, `1.5s`.
pub fn seconds_text(nanos: i64) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let nanos = nanos.unsigned_abs();
    let seconds = nanos / 1_000_000_000;
    let fraction = nanos % 1_000_000_000;
    match fraction {
        0 => format!("{sign}{seconds}s"),
        _ => format!("{sign}{seconds}.{}s", format!("{fraction:09}").trim_end_matches('0')),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_calendar_agrees_with_another() {
        for seconds in (MIN_SECONDS..MAX_SECONDS).step_by(86_400 * 97 + 3_607) {
            let Ok(at) = jiff::Timestamp::from_second(seconds) else { continue };
            let other = at.to_zoned(jiff::tz::TimeZone::UTC);
            let found = CivilTime::of(seconds);
            assert_eq!(
                (found.year, found.month, found.day, found.hour, found.minute, found.second),
                (
                    other.year().into(),
                    other.month().into(),
                    other.day().into(),
                    other.hour().into(),
                    other.minute().into(),
                    other.second().into()
                )
            );
            assert_eq!(found.day_of_year + 1, i64::from(other.day_of_year()));
            assert_eq!(found.day_of_week, i64::from(other.weekday().to_sunday_zero_offset()));
            let text = Instant { seconds, nanos: 0, offset: 0 }.to_string();
            assert_eq!(Instant::parse(&text).map(|at| at.seconds), Some(seconds), "{text}");
        }
    }

    #[test]
    fn durations_are_read() {
        for (text, want) in [("1h30m", "5400s"), ("-1.5s", "-1.5s"), ("0", "0s"), ("3 days", "259200s")] {
            assert_eq!(parse_schema_duration(text).map(seconds_text).as_deref(), Some(want), "{text}");
        }
        assert_eq!(parse_schema_duration("1x"), None);
    }
}
