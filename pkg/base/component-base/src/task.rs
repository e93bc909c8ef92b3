//! Tasks that stop together: all share a [`Shutdown`], and [`supervise`] restarts a loop that fails.
//! [`supervise_to_end`] also gives the loop time to finish.

use std::fmt::Display;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use futures::{FutureExt as _, TryFutureExt as _};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::lasting::ProblemKind;
pub use crate::spawn::{Returning, spawn, spawn_blocking, spawn_in, spawn_returning};

/// The first and the longest delay before a failed loop is restarted.
const RESTART_DELAY_MIN: Duration = Duration::from_millis(200);
const RESTART_DELAY_MAX: Duration = Duration::from_secs(10);

const LOOP_FAILS: ProblemKind = ProblemKind::repeating(
    "ComponentFailing",
    "Repair what the error names. The component starts again by itself, and leaves this list a minute later.",
);

/// A shutdown signal and the tasks to wait for. Clones share both.
#[derive(Clone, Debug, Default)]
pub struct Shutdown {
    token: CancellationToken,
    tasks: TaskTracker,
}

impl Shutdown {
    pub fn new() -> Self {
        Self::default()
    }

    /// A shutdown that this one triggers, but that can also be triggered alone. [`Self::drained`] of the parent waits
    /// for its tasks too.
    #[must_use]
    pub fn child(&self) -> Self {
        Self { token: self.token.child_token(), tasks: self.tasks.clone() }
    }

    pub fn trigger(&self) {
        self.token.cancel();
    }

    pub fn is_triggered(&self) -> bool {
        self.token.is_cancelled()
    }

    /// Waits until shutdown is requested.
    pub async fn triggered(&self) {
        self.token.cancelled().await;
    }

    pub fn token(&self) -> CancellationToken {
        self.token.clone()
    }

    /// Starts a task that [`Self::drained`] waits for. Its result is dropped.
    pub fn spawn(&self, task: impl Future + Send + 'static) -> JoinHandle<()> {
        self.spawn_boxed(Box::pin(task.map(drop)))
    }

    /// Starts a task that shutdown drops wherever it waits.
    pub fn spawn_until_triggered(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        self.spawn_racing(Box::pin(task))
    }

    fn spawn_racing(&self, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        let stop = self.clone();
        self.spawn(async move { stop.race(task).await })
    }

    fn spawn_boxed(&self, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        spawn(self.tasks.track_future(task))
    }

    /// Runs `task` until it ends or shutdown is requested; `None` if shutdown came first.
    pub async fn race<F: Future + Send>(&self, task: F) -> Option<F::Output> {
        let task: Pin<&mut (dyn Future<Output = F::Output> + Send)> = std::pin::pin!(task);
        self.token.run_until_cancelled(task).await
    }

    /// Waits up to `limit` for all tasks to end. Returns false if some are still running.
    pub async fn drained(&self, limit: Duration) -> bool {
        self.tasks.close();
        tokio::time::timeout(limit, self.tasks.wait()).await.is_ok()
    }
}

/// Polls a future only when it has asked for that. A connection's task wakes for every message, and would each time
/// take the locks of all its signals and timers.
pub async fn when_woken<F: Future>(future: F) -> F::Output {
    let mut future = std::pin::pin!(future);
    let signal = Arc::new(WakeSignal { is_due: AtomicBool::new(true), task: AtomicWaker::new() });
    let (waker, mut registered) = (Waker::from(signal.clone()), None::<Waker>);
    std::future::poll_fn(|context| {
        let is_known = registered.as_ref().is_some_and(|known| known.will_wake(context.waker()));
        if is_known && !signal.is_due.load(Ordering::Acquire) {
            return Poll::Pending;
        }
        signal.is_due.store(false, Ordering::SeqCst);
        signal.task.register(registered.insert(context.waker().clone()));
        future.as_mut().poll(&mut Context::from_waker(&waker))
    })
    .await
}

struct WakeSignal {
    is_due: AtomicBool,
    task: AtomicWaker,
}

impl Wake for WakeSignal {
    fn wake(self: Arc<Self>) {
        self.is_due.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}

/// How long a task of [`supervise_to_end`] may take to finish after shutdown is requested.
const END_LIMIT: Duration = Duration::from_secs(5);

/// Runs a loop until shutdown, which drops it wherever it waits. A loop that fails or panics is logged and restarted
/// after a growing delay, so that it cannot take down the process.
pub fn supervise<F, Fut, E>(name: &'static str, shutdown: &Shutdown, start: F) -> JoinHandle<()>
where
    F: FnMut() -> Fut + Send + 'static,
    Fut: Future<Output = Result<(), E>> + Send + 'static,
    E: Display + Send,
{
    supervise_for(name, shutdown, Duration::ZERO, start)
}

/// Like [`supervise`], for a loop that cleans up after itself (releases a Lease, finishes a transaction). The loop must
/// watch for the shutdown itself; it then has 5 s to finish before it is dropped.
pub fn supervise_to_end<F, Fut, E>(name: &'static str, shutdown: &Shutdown, start: F) -> JoinHandle<()>
where
    F: FnMut() -> Fut + Send + 'static,
    Fut: Future<Output = Result<(), E>> + Send + 'static,
    E: Display + Send,
{
    supervise_for(name, shutdown, END_LIMIT, start)
}

/// Runs `task` to its end, but at most for `limit` after shutdown is requested; `None` if that was too short.
async fn run_for<T>(mut task: BoxFuture<'static, T>, stop: &Shutdown, limit: Duration) -> Option<T> {
    match stop.race(task.as_mut()).await {
        Some(outcome) => Some(outcome),
        None if limit.is_zero() => None,
        None => tokio::time::timeout(limit, task).await.ok(),
    }
}

/// Starts a loop. The error is text.
type Start = Box<dyn FnMut() -> BoxFuture<'static, Result<(), String>> + Send>;

fn supervise_for<F, Fut, E>(
    name: &'static str,
    shutdown: &Shutdown,
    end_limit: Duration,
    mut start: F,
) -> JoinHandle<()>
where
    F: FnMut() -> Fut + Send + 'static,
    Fut: Future<Output = Result<(), E>> + Send + 'static,
    E: Display + Send,
{
    let start = move || -> BoxFuture<'static, _> { Box::pin(start().map_err(|error| error.to_string())) };
    supervise_any(name, shutdown, end_limit, Box::new(start))
}

fn supervise_any(name: &'static str, shutdown: &Shutdown, end_limit: Duration, mut start: Start) -> JoinHandle<()> {
    let stop = shutdown.clone();
    shutdown.spawn(async move {
        let mut backoff = crate::backoff::Backoff::new(RESTART_DELAY_MIN, RESTART_DELAY_MAX);
        while !stop.is_triggered() {
            let started = tokio::time::Instant::now();
            let outcome = run_for(Box::pin(AssertUnwindSafe(start()).catch_unwind()), &stop, end_limit).await;
            match outcome {
                None if end_limit.is_zero() => return,
                None => {
                    tracing::warn!(task = name, limit = ?end_limit, "did not stop in time");
                    return;
                }
                Some(Ok(Ok(()))) if stop.is_triggered() => return,
                Some(Ok(Ok(()))) => tracing::warn!(task = name, "ended unexpectedly; restarting"),
                Some(Ok(Err(error))) => {
                    tracing::error!(task = name, %error, "failed; restarting");
                    LOOP_FAILS.note(name, format_args!("its component {name:?} keeps failing: {error}"));
                }
                Some(Err(_)) => {
                    tracing::error!(task = name, "panicked; restarting");
                    LOOP_FAILS
                        .note(name, format_args!("its component {name:?} keeps panicking; the log has the place"));
                }
            }
            if started.elapsed() > RESTART_DELAY_MAX {
                backoff.reset();
            }
            if stop.race(backoff.wait()).await.is_none() {
                return;
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_waiting_future_is_polled_only_when_it_is_woken() {
        let (sender, mut receiver) = tokio::sync::oneshot::channel();
        let mut polls = 0;
        let waiting = when_woken(std::future::poll_fn(|context| {
            polls += 1;
            receiver.poll_unpin(context)
        }));
        let busy = async {
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            sender.send(7).unwrap();
        };
        assert_eq!((tokio::join!(waiting, busy).0, polls), (Ok(7), 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_panicking_loop_is_started_again() {
        let shutdown = Shutdown::new();
        let runs = Arc::new(AtomicU32::new(0));
        let counted = runs.clone();
        let stop = shutdown.clone();
        let handle = supervise("flaky", &shutdown, move || {
            let counted = counted.clone();
            let stop = stop.clone();
            async move {
                if counted.fetch_add(1, Ordering::SeqCst) < 2 {
                    panic!("planted");
                }
                stop.trigger();
                Ok::<(), String>(())
            }
        });
        handle.await.expect("the supervisor itself does not panic");
        assert_eq!(runs.load(Ordering::SeqCst), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_loop_that_sees_to_its_end_has_a_bounded_time_for_it() {
        for (needs, to_end, ends) in [(2, true, true), (60, true, false), (2, false, false)] {
            let shutdown = Shutdown::new();
            let ended = Arc::new(AtomicU32::new(0));
            let counted = ended.clone();
            let stop = shutdown.clone();
            let start = move || {
                let counted = counted.clone();
                let stop = stop.clone();
                async move {
                    stop.triggered().await;
                    tokio::time::sleep(Duration::from_secs(needs)).await;
                    counted.fetch_add(1, Ordering::SeqCst);
                    Ok::<(), String>(())
                }
            };
            let handle =
                if to_end { supervise_to_end("slow", &shutdown, start) } else { supervise("slow", &shutdown, start) };
            tokio::task::yield_now().await;
            shutdown.trigger();
            assert!(shutdown.drained(Duration::from_secs(10)).await, "{needs} s");
            handle.await.expect("the supervisor itself does not panic");
            assert_eq!(ended.load(Ordering::SeqCst) == 1, ends, "{needs} s, to its end: {to_end}");
        }
    }

    #[tokio::test]
    async fn drained_waits_for_spawned_tasks() {
        let shutdown = Shutdown::new();
        let stop = shutdown.clone();
        shutdown.spawn(async move { stop.triggered().await });
        assert!(!shutdown.drained(Duration::from_millis(10)).await);
        shutdown.trigger();
        assert!(shutdown.drained(Duration::from_secs(5)).await);
    }
}
