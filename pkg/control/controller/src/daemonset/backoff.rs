//! Delays the replacement of failed daemon pods per node, longer after each failure.

use std::collections::HashMap;
use std::time::Duration;

use component_base::backoff::exponential_delay;
use parking_lot::Mutex;
use tokio::time::Instant;

const FIRST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(15 * 60);

/// UID and generation of a DaemonSet, and a node. Changing the set resets the delay.
pub(super) type BackoffKey = (String, i64, String);

#[derive(Clone, Copy)]
struct FailedPodDelay {
    since: Instant,
    length: Duration,
}

/// Places with recent failures. Each is forgotten after long enough without a failure.
#[derive(Default)]
pub(super) struct FailedPodBackoffs(Mutex<HashMap<BackoffKey, FailedPodDelay>>);

impl FailedPodBackoffs {
    /// The remaining delay. When it is zero, the failed pod may be deleted, and the next one waits longer.
    pub(super) fn left(&self, place: BackoffKey, now: Instant) -> Duration {
        let mut waits = self.0.lock();
        waits.retain(|_, wait| now.duration_since(wait.since) < 2 * LONGEST);
        let known = waits.get(&place).copied();
        let left = known.map_or(Duration::ZERO, |wait| wait.length.saturating_sub(now.duration_since(wait.since)));
        if left.is_zero() {
            let length = known.map_or(FIRST, |wait| exponential_delay(wait.length, LONGEST, 1));
            waits.insert(place, FailedPodDelay { since: now, length });
        }
        left
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failure_waits_twice_as_long() {
        let backoffs = FailedPodBackoffs::default();
        let start = Instant::now();
        let left = |node: &str, seconds: u64| {
            backoffs.left(("uid".into(), 1, node.into()), start + Duration::from_secs(seconds)).as_secs()
        };
        // Deleted at once, after one second, after two more, after four more.
        assert_eq!([left("a", 0), left("a", 1), left("a", 2), left("a", 3), left("a", 3)], [0, 0, 1, 0, 4]);
        assert_eq!(left("b", 3), 0, "another node");
        let mut at = 7;
        for _ in 0..16 {
            at += left("a", at);
        }
        assert_eq!(left("a", at), 0);
        assert_eq!(left("a", at), 900, "no longer than this");
        assert_eq!(left("a", at + 1800), 0);
        assert_eq!(left("a", at + 1800), 1, "forgotten by now");
    }
}
