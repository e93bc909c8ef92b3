//! Batches the proposals of many callers into one call to openraft or to the leader.
//!
//! Each round through the core, the log and the state machine costs several wake-ups, and each call to another member a
//! message in both directions, however many proposals they carry. While enough rounds are in flight, proposals wait and
//! share the next one; on an idle member nobody waits.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use mvcc::TransactionOutcome;
use openraft::Raft;
use openraft::errors::RaftError;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::errors::ProposeError;
use crate::errors::write_error;
use crate::machine::StateMachine;
use crate::types::{ApplyResponse, Command, TypeConfig};

/// Rounds in flight on a single member: one writing to disk, one waiting for it.
pub(crate) const ROUNDS_ALONE: usize = 2;
/// In a group a round takes a network round trip and costs every member a message and a write to disk. More rounds would
/// shorten the wait for the next one, but each would carry fewer proposals.
pub(crate) const ROUNDS: usize = 4;
/// Size limit of a round; frames of the log are about as large.
const ROUND_BYTES: usize = 1 << 20;
const ROUND_PROPOSALS: usize = 1024;

/// The index of a proposal's log entry, and its outcome.
pub(crate) type Answer = Result<(u64, TransactionOutcome), ProposeError>;

/// Proposals waiting for a round.
#[derive(Default)]
pub(crate) struct ProposalBatches {
    state: Mutex<BatchState>,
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
    /// Proposes an encoded transaction in one of at most `rounds` concurrent calls of `write`. The answer arrives even if
    /// nobody waits for it; a sender dropped without an answer means that the member has stopped.
    pub(crate) fn propose<W>(
        self: &Arc<Self>,
        transaction: Bytes,
        rounds: usize,
        write: impl Fn(Vec<Proposal>) -> W + Send + Sync + 'static,
    ) -> oneshot::Receiver<Answer>
    where
        W: Future<Output = ()> + Send + 'static,
    {
        let (done, answer) = oneshot::channel();
        let begins = {
            let mut state = self.state.lock();
            state.waiting.push_back(Proposal { transaction, done });
            let begins = state.under_way < rounds;
            state.under_way += usize::from(begins);
            begins
        };
        if begins {
            let rounds = BatchRunner { batches: self.clone(), ended: false };
            // In a task of its own, because a call into openraft must not be dropped half way (see `complete`). Not
            // under the lock: a runtime that is shutting down drops the task at once, and dropping it takes the lock.
            tokio::spawn(rounds.run(write));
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
    async fn run<W: Future<Output = ()> + Send>(mut self, write: impl Fn(Vec<Proposal>) -> W + Send + Sync) {
        loop {
            // Lets other tasks that are about to propose join this round. Costs next to nothing when there are none.
            tokio::task::yield_now().await;
            let Some(batch) = self.next() else { return };
            write(batch).await;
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

/// Writes proposals as the leader.
pub(crate) async fn write(raft: Raft<TypeConfig, StateMachine>, batch: Vec<Proposal>) {
    let (commands, waiting): (Vec<_>, Vec<_>) = batch.into_iter().map(|p| (Command(p.transaction), p.done)).unzip();
    let mut written = match raft.client_write_many(commands).await {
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
