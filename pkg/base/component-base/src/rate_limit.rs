//! A token bucket.

use std::time::Duration;

use tokio::time::Instant;

/// Gains one token in each interval, up to its burst. It starts full.
#[derive(Clone, Debug)]
pub struct TokenBucket {
    interval: Duration,
    /// The time in which an empty bucket fills.
    fill_time: Duration,
    full_at: Instant,
}

impl TokenBucket {
    pub fn new(interval: Duration, burst: u32, now: Instant) -> Self {
        Self { interval, fill_time: interval.saturating_mul(burst), full_at: now }
    }

    /// Takes a token if the bucket has one.
    pub fn try_take(&mut self, now: Instant) -> bool {
        self.delay(now).is_zero() && self.reserve(now).is_zero()
    }

    /// Takes the next token, and returns the time until the caller may use it.
    pub fn reserve(&mut self, now: Instant) -> Duration {
        let delay = self.delay(now);
        self.full_at = self.full_at.max(now) + self.interval;
        delay
    }

    /// From this time on, the bucket equals a new one. A table of buckets drops the earliest first.
    pub fn full_at(&self) -> Instant {
        self.full_at
    }

    fn delay(&self, now: Instant) -> Duration {
        (self.full_at.saturating_duration_since(now) + self.interval).saturating_sub(self.fill_time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(100);

    #[test]
    fn a_burst_goes_at_once_and_then_the_rate_applies() {
        let start = Instant::now();
        let mut bucket = TokenBucket::new(INTERVAL, 3, start);
        for now in [start, start + 600 * INTERVAL] {
            assert_eq!([(); 5].map(|()| bucket.reserve(now).as_millis()), [0, 0, 0, 100, 200]);
        }
    }

    #[test]
    fn a_refusal_costs_no_token() {
        let start = Instant::now();
        let mut bucket = TokenBucket::new(INTERVAL, 2, start);
        assert_eq!([(); 4].map(|()| bucket.try_take(start)), [true, true, false, false]);
        assert_eq!([(); 2].map(|()| bucket.try_take(start + INTERVAL)), [true, false]);
    }
}
