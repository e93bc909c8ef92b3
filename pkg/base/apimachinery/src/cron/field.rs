//! One field of a schedule: names, lists, ranges and steps.

use super::CronError;

/// Flag beside the bits of a field that contains `*`. If day or weekday has it, both must match; otherwise one is
/// enough.
pub const ANY: u64 = 1 << 63;

/// The range of a field's numbers, and the names of the first ones.
pub struct CronField {
    low: u32,
    /// The end of `*` and of `5/15`.
    high: u32,
    /// The largest number that the field accepts.
    limit: u32,
    names: &'static [&'static str],
}

pub const MINUTES: CronField = CronField::new(0, 59, &[]);
pub const HOURS: CronField = CronField::new(0, 23, &[]);
pub const DAYS: CronField = CronField::new(1, 31, &[]);
pub const MONTHS: CronField =
    CronField::new(1, 12, &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"]);
pub const WEEKDAYS: CronField = CronField::new(0, 6, &["sun", "mon", "tue", "wed", "thu", "fri", "sat"]);
pub const CRONTAB_WEEKDAYS: CronField = CronField { limit: 7, ..WEEKDAYS };

impl CronField {
    const fn new(low: u32, high: u32, names: &'static [&'static str]) -> Self {
        Self { low, high, limit: high, names }
    }

    /// Returns a bit for each number that the text includes.
    pub fn parse(&self, text: &str) -> Result<u64, CronError> {
        text.split(',').filter(|range| !range.is_empty()).try_fold(0, |bits, range| Ok(bits | self.range(range)?))
    }

    fn range(&self, text: &str) -> Result<u64, CronError> {
        let range = || text.to_owned();
        let (span, step) = match text.split_once('/') {
            Some((_, step)) if step.contains('/') => return Err(CronError::Slashes(range())),
            Some((span, step)) => (span, Some(number(step)?)),
            None => (text, None),
        };
        let is_star = matches!(span, "*" | "?");
        let (start, end) = match span.split_once('-') {
            _ if is_star => (self.low, self.high),
            Some((_, end)) if end.contains('-') => return Err(CronError::Hyphens(range())),
            Some((start, end)) => (self.number(start)?, self.number(end)?),
            None if step.is_some() => (self.number(span)?, self.high),
            None => (self.number(span)?, self.number(span)?),
        };
        if start < self.low {
            return Err(CronError::BelowMinimum { start, minimum: self.low, range: range() });
        }
        if end > self.limit {
            return Err(CronError::AboveMaximum { end, maximum: self.limit, range: range() });
        }
        if start > end {
            return Err(CronError::Backwards { start, end, range: range() });
        }
        let step = match step.unwrap_or(1) {
            0 => return Err(CronError::ZeroStep(range())),
            step => usize::try_from(step).unwrap_or(usize::MAX),
        };
        // A star with a step counts as a restriction.
        let any = if is_star && step == 1 { ANY } else { 0 };
        Ok((start..=end).step_by(step).fold(any, |bits, value| bits | 1_u64 << value))
    }

    fn number(&self, text: &str) -> Result<u32, CronError> {
        let named = (self.low..).zip(self.names).find(|(_, name)| name.eq_ignore_ascii_case(text));
        named.map_or_else(|| number(text), |(number, _)| Ok(number))
    }
}

fn number(text: &str) -> Result<u32, CronError> {
    match text.parse::<i64>() {
        Ok(number) if number < 0 => Err(CronError::Negative { number, text: text.to_owned() }),
        Ok(number) => u32::try_from(number).map_err(|_| CronError::TooLarge(text.to_owned())),
        Err(_) => Err(CronError::NotANumber(text.to_owned())),
    }
}
