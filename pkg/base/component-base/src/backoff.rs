//! Delays that double after each failure.

use std::time::Duration;

/// `first`, doubled `doublings` times, but at most `max`. It has no jitter: use it for delays that Kubernetes defines.
pub fn exponential_delay(first: Duration, max: Duration, doublings: u32) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(doublings)).min(max)
}

/// Between half and all of `delay`, so that machines that fail together do not retry together.
pub fn jittered(delay: Duration) -> Duration {
    delay.mul_f64(rand::random_range(0.5..=1.0))
}

/// The delays between the attempts of one operation, with jitter.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    /// The last delay, before its jitter.
    last: Duration,
    failures: u32,
}

impl Backoff {
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, last: Duration::ZERO, failures: 0 }
    }

    /// Counts a failure, and returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        self.next_delay_up_to(self.max)
    }

    /// The same for a kind of failure with its own limit. Later delays grow from this one.
    pub fn next_delay_up_to(&mut self, max: Duration) -> Duration {
        self.last = self.last.saturating_mul(2).max(self.first).min(max);
        self.failures = self.failures.saturating_add(1);
        jittered(self.last)
    }

    /// Counts a failure, and sleeps until the next attempt.
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.next_delay()).await;
    }

    /// The number of failures since the last reset.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    pub fn reset(&mut self) {
        *self = Self::new(self.first, self.max);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn delays_double_up_to_the_limit_and_never_overflow() {
        let seconds = [0, 1, 2, 3, 32, u32::MAX].map(|count| exponential_delay(SECOND, 5 * SECOND, count).as_secs());
        assert_eq!(seconds, [1, 2, 4, 5, 5, 5]);
    }

    #[test]
    fn jitter_only_shortens_and_a_reset_starts_over() {
        let mut backoff = Backoff::new(SECOND, 4 * SECOND);
        let mut seen = BTreeSet::new();
        for _ in 0..20 {
            for nominal in [1, 2, 4, 4].map(Duration::from_secs) {
                let delay = backoff.next_delay();
                assert!((nominal / 2..=nominal).contains(&delay), "{delay:?} for {nominal:?}");
                seen.insert(delay);
            }
            backoff.reset();
        }
        assert!(seen.len() > 3, "no jitter: {seen:?}");
    }
}
