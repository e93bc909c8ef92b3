//! Lets concurrent callers with the same question share one answer.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::ProposeError;

type Answer = Result<u64, ProposeError>;

/// Rounds of questions. An answer goes only to callers that arrived before its question was asked.
#[derive(Default)]
pub(crate) struct CoalescedRequests(Mutex<RoundState>);

#[derive(Default)]
struct RoundState {
    running: bool,
    waiting: Vec<oneshot::Sender<Answer>>,
}

/// The answer of the round that a caller has joined.
pub(crate) struct NextAnswer(oneshot::Receiver<Answer>);

impl Future for NextAnswer {
    type Output = Answer;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Answer> {
        let stopped = |_| Err(ProposeError::Stopped("it is shutting down".to_owned()));
        Pin::new(&mut self.0).poll(context).map(|answer| answer.unwrap_or_else(stopped))
    }
}

impl CoalescedRequests {
    /// The answer of the next round. `ask` asks the question, which must be the same for all callers.
    pub(crate) fn join<F>(self: &Arc<Self>, ask: impl Fn() -> F + Send + Sync + 'static) -> NextAnswer
    where
        F: Future<Output = Answer> + Send + 'static,
    {
        let (answer, answered) = oneshot::channel();
        let first = {
            let mut state = self.0.lock();
            state.waiting.push(answer);
            !std::mem::replace(&mut state.running, true)
        };
        if first {
            let rounds = self.clone();
            // In a task of its own: the first caller may give up while others still wait.
            #[expect(clippy::disallowed_methods, reason = "a box would cost each round of reads an allocation")]
            tokio::spawn(async move {
                loop {
                    // Lets requests that have arrived meanwhile join this round. Costs next to nothing when there are none.
                    tokio::task::yield_now().await;
                    let Some(waiting) = rounds.next() else { return };
                    let answer = ask().await;
                    for one in waiting {
                        let _ = one.send(answer.clone());
                    }
                }
            });
        }
        NextAnswer(answered)
    }

    fn next(&self) -> Option<Vec<oneshot::Sender<Answer>>> {
        let mut state = self.0.lock();
        state.waiting.retain(|one| !one.is_closed());
        state.running = !state.waiting.is_empty();
        state.running.then(|| std::mem::take(&mut state.waiting))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::FutureExt as _;
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn those_who_come_during_a_round_get_the_next_ones_answer() {
        let rounds = Arc::new(CoalescedRequests::default());
        let asked = Arc::new(AtomicU64::new(0));
        let go = Arc::new(Semaphore::new(0));
        let ask = || {
            let asked = asked.clone();
            let go = go.clone();
            move || {
                let number = asked.fetch_add(1, Ordering::SeqCst);
                let go = go.clone();
                async move {
                    go.acquire().await.expect("open").forget();
                    Ok(number)
                }
            }
        };
        let mut first = Box::pin(rounds.join(ask()));
        assert!(first.as_mut().now_or_never().is_none());
        while asked.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        // A hundred callers arrive during the first round, and one of them leaves.
        let mut late: Vec<_> = (0..100).map(|_| Box::pin(rounds.join(ask()))).collect();
        assert!(late.iter_mut().all(|one| one.as_mut().now_or_never().is_none()));
        late.pop();
        go.add_permits(2);
        assert_eq!(first.await, Ok(0));
        for one in late {
            assert_eq!(one.await, Ok(1), "one question for all callers");
        }
        assert_eq!(asked.load(Ordering::SeqCst), 2);
    }
}
