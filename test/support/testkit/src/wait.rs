//! The waiting function of all tests.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use futures::FutureExt as _;
use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use tokio::sync::watch;

/// It only ends a test that hangs: on a busy machine, a Job's pods can take minutes.
/// It stays below five minutes, after which a periodic sync would hide a lost event.
pub const HANG_LIMIT: Duration = Duration::from_secs(240);

const SHORTEST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
/// So many changes that have piled up cause one check.
const MAX_BATCH: usize = 1024;

/// Waits until a check succeeds. It checks at once, and again after each change.
///
/// The awaited state must last, because several changes may lead to one check. To see a state that passes, read a
/// watch that began before the action.
#[must_use]
pub struct Wait<'a> {
    changes: BoxStream<'a, ()>,
    pauses: Pauses,
    limit: Duration,
}

/// When to check without a change.
#[derive(Clone, Copy)]
enum Pauses {
    Never,
    Growing,
    Fixed(Duration),
}

impl<'a> Wait<'a> {
    /// Checks again when the stream yields. It must yield for every change after the first check has begun.
    /// If it ends, pauses take its place.
    pub fn on(changes: impl Stream + Send + 'a) -> Self {
        Self::on_boxed(changes.map(drop).boxed())
    }

    fn on_boxed(changes: BoxStream<'a, ()>) -> Self {
        Self { changes: changes.ready_chunks(MAX_BATCH).map(drop).boxed(), pauses: Pauses::Never, limit: HANG_LIMIT }
    }

    /// Checks again when the channel gets a value.
    pub fn on_channel<T: Send + Sync + 'a>(channel: &watch::Receiver<T>) -> Self {
        let next =
            |mut channel: watch::Receiver<T>| async move { channel.changed().await.ok().map(|()| ((), channel)) };
        Self::on(stream::unfold(channel.clone(), next))
    }

    /// Checks again after growing pauses. For what cannot be watched: files, ports, processes.
    pub fn polling() -> Self {
        Self::on_boxed(stream::pending().boxed()).and_polling()
    }

    /// Checks after pauses too, for a condition of which only a part can be watched.
    pub fn and_polling(self) -> Self {
        Self { pauses: Pauses::Growing, ..self }
    }

    /// Checks again after each such pause. To measure a time, or to meet a moment that nothing announces.
    pub fn every(pause: Duration) -> Self {
        Self { pauses: Pauses::Fixed(pause), ..Self::polling() }
    }

    /// Replaces [`HANG_LIMIT`], where the time is the claim of the test, or where the product's own timers are longer.
    pub fn within(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Returns the value of the first check that succeeds. At the limit, fails with the error of the last one.
    /// Time is tokio's, so it may be paused.
    pub async fn until<T>(mut self, mut check: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let started = tokio::time::Instant::now();
        let deadline = started + self.limit;
        let mut last = None;

        loop {
            let checked = tokio::time::Instant::now();
            match tokio::time::timeout_at(deadline, check()).await {
                Ok(Ok(value)) => return Ok(value),
                Ok(Err(observation)) => last = Some(observation),
                Err(_) => return Err(self.expired(last)),
            }

            let patience = self.patience(started.elapsed(), checked.elapsed());
            self.next_change(patience).await;
            if started.elapsed() >= self.limit {
                return Err(self.expired(last));
            }
        }
    }

    /// The same for code that blocks. It needs no runtime, and cannot interrupt a check.
    pub fn until_blocking<T>(mut self, mut check: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let started = Instant::now();

        loop {
            let checked = Instant::now();
            let observation = match check() {
                Ok(value) => return Ok(value),
                Err(observation) => observation,
            };

            self.block_until_change(self.patience(started.elapsed(), checked.elapsed()));
            if started.elapsed() >= self.limit {
                return Err(self.expired(Some(observation)));
            }
        }
    }

    /// How long to wait for a change. Long waits and costly checks get longer pauses.
    fn patience(&self, waited: Duration, last_check: Duration) -> Duration {
        let left = self.limit.saturating_sub(waited);
        match self.pauses {
            Pauses::Never => left,
            Pauses::Growing => (waited / 4).max(last_check * 2).clamp(SHORTEST_PAUSE, LONGEST_PAUSE).min(left),
            Pauses::Fixed(pause) => pause.min(left),
        }
    }

    async fn next_change(&mut self, patience: Duration) {
        if tokio::time::timeout(patience, self.changes.next()).await == Ok(None) {
            self.fall_back_to_pauses();
        }
    }

    fn block_until_change(&mut self, patience: Duration) {
        let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
        let end = Instant::now() + patience;

        loop {
            // Within a task, tokio's channels would stop answering once that task has used up its budget.
            let next = tokio::task::unconstrained(self.changes.next()).poll_unpin(&mut Context::from_waker(&waker));
            match next {
                Poll::Ready(Some(())) => return,
                Poll::Ready(None) => return self.fall_back_to_pauses(),
                Poll::Pending if Instant::now() >= end => return,
                Poll::Pending => std::thread::park_timeout(end.saturating_duration_since(Instant::now())),
            }
        }
    }

    fn fall_back_to_pauses(&mut self) {
        self.changes = stream::pending().boxed();
        self.pauses = Pauses::Growing;
    }

    fn expired(&self, last: Option<anyhow::Error>) -> anyhow::Error {
        last.unwrap_or_else(|| anyhow!("the first check has not ended")).context(format!("not within {:?}", self.limit))
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

#[cfg(test)]
mod tests {
    use anyhow::ensure;

    use super::*;

    fn reaches(goal: u32, value: u32) -> anyhow::Result<()> {
        ensure!(value == goal, "it is {value}");
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_change_causes_a_check_and_the_error_shows_the_last_one() {
        let (sender, value) = watch::channel(0);
        let mut seen = Vec::new();
        let wait = Wait::on_channel(&value).until(async || {
            seen.push(*value.borrow());
            reaches(3, *value.borrow())
        });
        let change = async {
            tokio::time::sleep(Duration::from_secs(60)).await;
            sender.send_replace(1);
            sender.send_replace(2);
        };

        let (outcome, ()) = tokio::join!(wait, change);
        assert_eq!(format!("{:#}", outcome.unwrap_err()), "not within 240s: it is 2");
        assert_eq!(seen, [0, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_replace_a_source_that_has_ended() {
        let mut checks = 0;
        let count = async || {
            checks += 1;
            reaches(50, checks)
        };
        Wait::on(stream::iter([()])).until(count).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_ends_a_check_that_hangs() {
        let outcome = Wait::polling().until::<()>(async || std::future::pending().await).await;
        assert_eq!(format!("{:#}", outcome.unwrap_err()), "not within 240s: the first check has not ended");
    }

    #[test]
    fn the_blocking_form_wakes_up_for_a_change_and_ends_at_its_limit() {
        let (sender, value) = watch::channel(0);
        let check = || {
            let seen = sender.send_replace(1);
            reaches(1, seen)
        };
        Wait::on_channel(&value).until_blocking(check).unwrap();

        let outcome = Wait::polling().within(Duration::from_millis(5)).until_blocking(|| reaches(1, 0));
        assert_eq!(format!("{:#}", outcome.unwrap_err()), "not within 5ms: it is 0");
    }
}
