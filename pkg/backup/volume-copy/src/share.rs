//! The part of the stored data that one check reads back. The hash of a pack or a chunk gives it a fixed second in a cycle
//! of four weeks, and a check reads those whose second has passed since the last check.

use jiff::Timestamp;

const CYCLE_SECONDS: i64 = 28 * 24 * 3600;
/// The last check may have been dated by another machine, or a moment after it began.
const OVERLAP_SECONDS: i64 = 60;
/// Each check reads all of so little data.
const SMALL_BYTES: u64 = 64 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CheckedShare {
    start: i64,
    seconds: i64,
}

impl CheckedShare {
    pub const NOTHING: Self = Self { start: 0, seconds: 0 };
    pub const ALL: Self = Self { start: 0, seconds: CYCLE_SECONDS };

    pub fn since(last: Option<Timestamp>, now: Timestamp) -> Self {
        let start = last.unwrap_or(now).min(now).as_second() - OVERLAP_SECONDS;
        Self { start, seconds: now.as_second() - start }
    }

    /// The share of data with this total size.
    pub fn of_bytes(self, total: u64) -> Self {
        if total <= SMALL_BYTES { Self::ALL } else { self }
    }

    /// `id` has hexadecimal digits.
    pub fn includes(self, id: &str) -> bool {
        let second = id.get(..12).and_then(|digits| i64::from_str_radix(digits, 16).ok()).unwrap_or(0);
        (second - self.start).rem_euclid(CYCLE_SECONDS) < self.seconds
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daily_checks_read_everything_about_once_in_four_weeks() {
        let day = |count: i64| Timestamp::from_second(1_800_000_000 + count * 86_400).unwrap();
        for id in (0..1000u64).map(|count| format!("{:016x}", count.wrapping_mul(0x9e37_79b9_7f4a_7c15))) {
            let reads = (0..28).filter(|at| CheckedShare::since(Some(day(*at)), day(at + 1)).includes(&id)).count();
            assert!(matches!(reads, 1 | 2), "{id} is read {reads} times");
            assert!(CheckedShare::since(Some(day(0)), day(40)).includes(&id));
        }
    }
}
