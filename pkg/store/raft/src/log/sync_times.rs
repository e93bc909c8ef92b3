//! How long the syncs of the log take.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A sync that takes this long is worth a warning.
const SLOW: Duration = Duration::from_millis(100);
/// The warning is repeated only after this long without a slow sync, or for a much slower one.
const QUIET: Duration = Duration::from_secs(10 * 60);
const BUCKETS: usize = 15;

/// A histogram of the durations of syncs.
#[derive(Clone, Copy, Debug, Default)]
pub struct SyncHistogram {
    /// The sum of all durations.
    pub sum: Duration,
    counts: [u64; BUCKETS],
}

impl SyncHistogram {
    /// Each bucket's upper bound and its own count. The bounds double from 1 ms; the last bucket has none.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<Duration>, u64)> {
        self.counts.into_iter().enumerate().map(|(bucket, count)| (bound(bucket), count))
    }
}

fn bound(bucket: usize) -> Option<Duration> {
    (bucket + 1 < BUCKETS).then(|| Duration::from_millis(1 << bucket))
}

/// The writer's measurements.
#[derive(Debug, Default)]
pub(crate) struct SyncTimes(Mutex<SyncTimeState>);

#[derive(Debug, Default)]
struct SyncTimeState {
    histogram: SyncHistogram,
    longest: Duration,
    /// When the last slow sync ended, and the duration in the last warning.
    slow: Option<(Instant, Duration)>,
}

impl SyncTimeState {
    /// Returns whether the sync is worth a warning.
    fn record(&mut self, took: Duration, now: Instant) -> bool {
        let bucket = (0..).map_while(bound).take_while(|bound| took > *bound).count();
        self.histogram.counts[bucket] += 1;
        self.histogram.sum += took;
        self.longest = self.longest.max(took);
        if took < SLOW {
            return false;
        }
        let known = self.slow.filter(|(at, told)| now.duration_since(*at) < QUIET && took < *told * 4);
        self.slow = Some((now, known.map_or(took, |(_, told)| told)));
        known.is_none()
    }
}

impl SyncTimes {
    pub(super) fn record(&self, took: Duration) {
        if self.0.lock().record(took, Instant::now()) {
            tracing::warn!(sync_ms = took.as_millis(), "the store's disk is slow; every write waits for a sync");
        }
    }

    /// The longest sync since the last call.
    pub(crate) fn take_longest(&self) -> Duration {
        std::mem::take(&mut self.0.lock().longest)
    }

    pub(crate) fn histogram(&self) -> SyncHistogram {
        self.0.lock().histogram
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_disk_is_named_once_and_every_sync_is_counted() {
        let mut state = SyncTimeState::default();
        let now = Instant::now();
        let warned = [1, 120, 2, 128, 60_000].map(|millis| state.record(Duration::from_millis(millis), now));
        assert_eq!(warned, [false, true, false, false, true]);
        assert_eq!(state.histogram.counts, [1, 1, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 1]);
        assert!(state.record(SLOW, now + QUIET));
    }
}
