//! Limits how often a watch is served. Each time costs a wake-up, a TLS record and a system call, whatever the number of
//! events. During a long burst of changes, watches therefore wait a moment and send several events together; otherwise
//! they send each one at once.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// The mean time between two batches in a long burst.
const INTERVAL: Duration = Duration::from_millis(5);
/// How many batches may follow each other without a pause.
const FREE: u32 = 8;

#[derive(Default)]
pub struct WatchPace {
    /// When the last batch would have been sent at an even pace; `None` before the first.
    even: Option<Instant>,
    pause: Option<Pin<Box<Sleep>>>,
}

impl WatchPace {
    /// Records that everything was sent that was ready.
    pub fn sent(&mut self) {
        let now = Instant::now();
        let even = self.even.map_or(now, |even| even.max(now)) + INTERVAL;
        self.even = Some(even);
        let due = even - INTERVAL * FREE;
        if due > now {
            self.pause = Some(Box::pin(sleep_until(due)));
        }
    }

    /// Returns when the next batch may be sent.
    pub fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.pause.as_mut().is_some_and(|pause| pause.as_mut().poll(context).is_pending()) {
            return Poll::Pending;
        }
        self.pause = None;
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_long_bursts_are_slowed_down() {
        let mut pace = WatchPace::default();
        let started = Instant::now();
        for _ in 0..FREE {
            poll_fn(|context| pace.poll(context)).await;
            pace.sent();
        }
        assert_eq!(started.elapsed(), Duration::ZERO);
        for _ in 0..100 {
            poll_fn(|context| pace.poll(context)).await;
            pace.sent();
        }
        let took = started.elapsed();
        assert!((INTERVAL * 98..=INTERVAL * 102).contains(&took), "{took:?}");
        tokio::time::sleep(INTERVAL * (FREE + 2)).await;
        let quiet = Instant::now();
        poll_fn(|context| pace.poll(context)).await;
        pace.sent();
        poll_fn(|context| pace.poll(context)).await;
        assert_eq!(quiet.elapsed(), Duration::ZERO, "after a pause, events are sent at once again");
    }
}
