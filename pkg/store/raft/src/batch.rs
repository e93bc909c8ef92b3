//! Batches the proposals of many callers into one call to openraft or to the leader.
//!
//! Each round through the core, the log and the state machine costs several wake-ups, and each call to another member a
//! message in both directions, however many proposals they carry. While enough rounds are in flight, proposals wait and
//! share the next one; on an idle member nobody waits.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use mvcc::TransactionOutcome;
use openraft::Raft;
use openraft::errors::RaftError;
use openraft::raft::WriteOption;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::errors::ProposeError;
use crate::errors::write_error;
use crate::machine::StateMachine;
use crate::marks::new_mark;
use crate::types::{ApplyResponse, Command, TypeConfig};

/// On a single member: one round writes to disk, and one waits for it.
pub(crate) const ALONE: RoundLimits = RoundLimits { concurrent: 2, head_start: None };
/// In a group a round takes a network round trip and costs every member a message and a write to disk. More rounds would
/// shorten the wait for the next one, but each would carry fewer proposals.
pub(crate) const IN_GROUP: RoundLimits = RoundLimits { concurrent: 4, head_start: Some(HEAD_START) };
/// Rounds that end sooner than this do not overlap, and so carry more proposals. With slow disks or networks they do overlap,
/// and a proposal loses no more than this time.
pub(crate) const HEAD_START: Duration = Duration::from_millis(2);
/// Size limit of a round; frames of the log are about as large.
const ROUND_BYTES: usize = 1 << 20;
const ROUND_PROPOSALS: usize = 1024;

/// The index of a proposal's log entry, and its outcome.
pub(crate) type Answer = Result<(u64, TransactionOutcome), ProposeError>;

/// When another round may begin.
#[derive(Clone, Copy)]
pub(crate) struct RoundLimits {
    /// How many may be in flight.
    pub(crate) concurrent: usize,
    /// How long the next round waits for the end of the newest one.
    pub(crate) head_start: Option<Duration>,
}

/// Proposals waiting for a round.
#[derive(Default)]
pub(crate) struct ProposalBatches {
    state: Mutex<BatchState>,
    /// The newest round holds this during its head start.
    newest: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct BatchState {
    waiting: VecDeque<Proposal>,
    under_way: usize,
}

/// A transaction, and the caller that waits for its answer.
pub(crate) struct Proposal {
    pub(crate) transaction: Bytes,
    pub(crate) done: oneshot::Sender<Answer>,
}

impl ProposalBatches {
    /// Proposes an encoded transaction in one of the calls of `write`. The answer arrives even if nobody waits for it;
    /// a sender dropped without an answer means that the member has stopped.
    pub(crate) fn propose<W>(
        self: &Arc<Self>,
        transaction: Bytes,
        limits: RoundLimits,
        write: impl Fn(Vec<Proposal>) -> W + Send + Sync + 'static,
    ) -> oneshot::Receiver<Answer>
    where
        W: Future<Output = ()> + Send + 'static,
    {
        let (done, answer) = oneshot::channel();
        let begins = {
            let mut state = self.state.lock();
            state.waiting.push_back(Proposal { transaction, done });
            let begins = state.under_way < limits.concurrent;
            state.under_way += usize::from(begins);
            begins
        };
        if begins {
            let rounds = BatchRunner { batches: self.clone(), ended: false };
            // In a task of its own, because the other proposals need it when this caller gives up. Not
            // under the lock: a runtime that is shutting down drops the task at once, and dropping it takes the lock.
            #[expect(clippy::disallowed_methods, reason = "a box would cost each batch of writes an allocation")]
            tokio::spawn(rounds.run(limits.head_start, write));
        }
        answer
    }
}

/// Runs one round after another until no proposal is waiting.
struct BatchRunner {
    batches: Arc<ProposalBatches>,
    ended: bool,
}

impl BatchRunner {
    async fn run<W: Future<Output = ()> + Send>(
        mut self,
        head_start: Option<Duration>,
        write: impl Fn(Vec<Proposal>) -> W + Send + Sync,
    ) {
        let batches = self.batches.clone();
        loop {
            let newest = batches.newest.lock().await;
            // Lets other tasks that are about to propose join this round. Costs next to nothing when there are none.
            tokio::task::yield_now().await;
            let Some(batch) = self.next() else { return };
            let mut round = pin!(write(batch));
            if let Some(head_start) = head_start
                && timeout(head_start, &mut round).await.is_ok()
            {
                continue;
            }
            drop(newest);
            round.await;
        }
    }

    fn next(&mut self) -> Option<Vec<Proposal>> {
        let mut state = self.batches.state.lock();
        let mut batch = Vec::with_capacity(state.waiting.len().min(ROUND_PROPOSALS));
        let mut bytes = 0;
        while bytes < ROUND_BYTES
            && batch.len() < ROUND_PROPOSALS
            && let Some(proposal) = state.waiting.pop_front()
        {
            bytes += proposal.transaction.len();
            batch.push(proposal);
        }
        if batch.is_empty() {
            // Under the same lock as the check for waiting proposals, so that none is left without a round.
            state.under_way -= 1;
            self.ended = true;
            return None;
        }
        Some(batch)
    }
}

impl Drop for BatchRunner {
    /// After a panic or at the end of the runtime: other rounds may continue; if there are none, nobody is left
    /// waiting.
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        let mut state = self.batches.state.lock();
        state.under_way -= 1;
        if state.under_way == 0 {
            let left = std::mem::take(&mut state.waiting);
            drop(state);
            // Wakes the waiting callers.
            drop(left);
        }
    }
}

/// Whether the leader owes the log a mark, by counts of the occasions for one. See `marks`.
#[derive(Default)]
pub(crate) struct MarkDuty {
    occasions: AtomicU64,
    /// A written mark has followed all occasions below this number. So the start counts as one.
    served: AtomicU64,
}

impl MarkDuty {
    pub(crate) fn renew(&self) {
        self.occasions.fetch_add(1, Ordering::Relaxed);
    }

    /// Writes proposals as the leader. Each round has a mark until one is written, because rounds may overtake each other.
    pub(crate) async fn write(self: Arc<Self>, raft: Raft<TypeConfig, StateMachine>, mut batch: Vec<Proposal>) {
        let occasion = self.occasions.load(Ordering::Relaxed);
        let mark = (self.served.load(Ordering::Relaxed) <= occasion).then(|| {
            let (done, answer) = oneshot::channel();
            batch.insert(0, Proposal { transaction: new_mark(), done });
            answer
        });
        write(raft, batch).await;
        if mark.is_some_and(|mut answer| matches!(answer.try_recv(), Ok(Ok(_)))) {
            self.served.fetch_max(occasion + 1, Ordering::Relaxed);
        }
    }
}

async fn write(raft: Raft<TypeConfig, StateMachine>, batch: Vec<Proposal>) {
    let (commands, waiting): (Vec<_>, Vec<_>) = batch.into_iter().map(|p| (Command(p.transaction), p.done)).unzip();
    let mut written = match raft.client_write_many(commands, WriteOption::default()).await {
        Ok(written) => written,
        Err(error) => {
            let error = write_error(RaftError::Fatal(error));
            // Fails only if the caller has given up.
            waiting.into_iter().for_each(|done| drop(done.send(Err(error.clone()))));
            return;
        }
    };
    for done in waiting {
        let answer = match written.next().await {
            Some(Ok(Ok(written))) => match written.response {
                ApplyResponse::Outcome(outcome) => Ok((written.log_id.index(), outcome)),
                ApplyResponse::Nothing => {
                    Err(ProposeError::Stopped("applying a transaction had no outcome".to_owned()))
                }
            },
            Some(Ok(Err(error))) => Err(write_error(RaftError::APIError(error))),
            Some(Err(error)) => Err(write_error(RaftError::Fatal(error))),
            None => return,
        };
        drop(done.send(answer));
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;
    use tokio::time::Instant;

    use super::*;

    /// Rounds that last until the test drops the sender that it gets with their size.
    struct HeldRounds {
        batches: Arc<ProposalBatches>,
        begin: mpsc::UnboundedSender<(usize, oneshot::Sender<()>)>,
        begun: mpsc::UnboundedReceiver<(usize, oneshot::Sender<()>)>,
    }

    impl HeldRounds {
        fn new() -> Self {
            let (begin, begun) = mpsc::unbounded_channel();
            Self { batches: Arc::default(), begin, begun }
        }

        fn propose(&self, limits: RoundLimits) {
            let begin = self.begin.clone();
            drop(self.batches.propose(Bytes::new(), limits, move |batch| {
                let (end, ended) = oneshot::channel();
                begin.send((batch.len(), end)).unwrap();
                async move { drop(ended.await) }
            }));
        }

        /// The size of the next round, the time until it began, and its end.
        async fn next(&mut self) -> (usize, Duration, oneshot::Sender<()>) {
            let since = Instant::now();
            let (size, end) = self.begun.recv().await.unwrap();
            (size, since.elapsed(), end)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn proposals_during_a_fast_round_share_the_next_one() {
        let mut rounds = HeldRounds::new();
        rounds.propose(IN_GROUP);
        let (size, waited, first) = rounds.next().await;
        assert_eq!((size, waited), (1, Duration::ZERO));
        for _ in 0..3 {
            rounds.propose(IN_GROUP);
            // Gives a new round the chance to begin, without letting time pass.
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
        }
        drop(first);
        let (size, waited, _) = rounds.next().await;
        assert_eq!((size, waited), (3, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_rounds_overlap_up_to_their_limit() {
        for limits in [IN_GROUP, ALONE] {
            let mut rounds = HeldRounds::new();
            let mut ends = Vec::new();
            for _ in 0..limits.concurrent {
                rounds.propose(limits);
                let (_, waited, end) = rounds.next().await;
                assert_eq!(waited, limits.head_start.filter(|_| !ends.is_empty()).unwrap_or_default());
                ends.push(end);
            }
            rounds.propose(limits);
            assert!(timeout(Duration::from_secs(60), rounds.next()).await.is_err());
            ends.pop();
            assert_eq!(rounds.next().await.1, Duration::ZERO);
        }
    }
}
