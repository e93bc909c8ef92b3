//! Saves a member's state before a leader replaces writes that a client may have been told of.
//!
//! Raft drops what it takes for uncommitted. That is right only while no disk has gone back, which a follower cannot always tell.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use component_base::task::spawn_blocking;
use mvcc::{Operation, Transaction};
use openraft::entry::RaftEntry as _;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;

use crate::config::KeepState;
use crate::log::LogStore;
use crate::machine::{StateMachine, read_mark, transaction_of};
use crate::marks::Marks;
use crate::types::{Entry, LogId, TypeConfig};

pub(crate) struct StateKeeper {
    keep: KeepState,
    machine: StateMachine,
    log: LogStore,
    log_end_at_start: Option<LogId>,
    /// The last term in which this process was the leader. It knows which of its proposals it has confirmed.
    led_in: AtomicU64,
    /// The end of the log in the state that was saved last. A leader that tries again causes no second copy.
    kept_up_to: Mutex<Option<LogId>>,
}

impl StateKeeper {
    pub(crate) fn new(keep: KeepState, machine: StateMachine, log: LogStore) -> Arc<Self> {
        let log_end_at_start = log.last_log_id();
        Arc::new(Self { keep, machine, log, log_end_at_start, led_in: AtomicU64::new(0), kept_up_to: Mutex::default() })
    }

    pub(crate) fn note_leading(&self, term: u64) {
        self.led_in.store(term, Ordering::Relaxed);
    }

    /// Saves the state, unless the leader's state with these marks is proven to have all its writes.
    pub(crate) async fn before_state(self: Arc<Self>, of_leader: Marks) -> io::Result<()> {
        self.keep_if(move |keeper| {
            let mut marks = keeper.machine.marks();
            let unread = |entries: &[Entry]| entries.iter().for_each(|entry| read_mark(&mut marks, entry));
            keeper.log.visit(keeper.machine.applied(), keeper.log.last_log_id(), unread)?;
            Ok(!marks.is_continued_by(&of_leader))
        })
        .await
    }

    /// Saves the state if the request would cut such writes off the log.
    pub(crate) async fn before_append(self: &Arc<Self>, request: &AppendEntriesRequest<TypeConfig>) -> io::Result<()> {
        let (term, last) = (request.vote.leader_id.term, self.log.last_log_id());
        // A leader never replaces its own entries, and Raft refuses an earlier leader.
        let is_news = last.is_some_and(|last| last.committed_leader_id().term < term) && self.log.term() <= term;
        if !is_news || last <= self.log.committed() {
            return Ok(());
        }

        let ids = Vec::from_iter(request.prev_log_id.into_iter().chain(request.entries.iter().map(Entry::log_id)));
        self.clone().keep_if(move |keeper| keeper.loses_writes_to(&ids)).await
    }

    /// Whether an entry at or after the first difference from the leader's entries may have been confirmed.
    fn loses_writes_to(&self, of_leader: &[LogId]) -> io::Result<bool> {
        let (mut is_cut, mut is_lost) = (false, false);
        let leaders_id = |entry: &Entry| of_leader.get(entry.index().checked_sub(of_leader.first()?.index())? as usize);
        self.log.visit(self.log.committed().max(self.machine.applied()), self.log.last_log_id(), |entries| {
            for entry in entries {
                is_cut |= leaders_id(entry).is_some_and(|id| *id != entry.log_id());
                is_lost |= is_cut && self.may_be_confirmed(entry);
            }
        })?;
        Ok(is_lost)
    }

    fn may_be_confirmed(&self, entry: &Entry) -> bool {
        let id = entry.log_id();
        let is_own = id.committed_leader_id().term == self.led_in.load(Ordering::Relaxed);
        let lasts = |(Operation::Put { key, .. } | Operation::Delete { key }): &Operation| !(self.keep.expires)(key);
        let has_lasting_write = |transaction: Transaction| transaction.operations.iter().any(lasts);
        !(is_own && Some(id) > self.log_end_at_start) && transaction_of(entry).is_some_and(has_lasting_write)
    }

    async fn keep_if(
        self: Arc<Self>,
        is_in_doubt: impl FnOnce(&Self) -> io::Result<bool> + Send + 'static,
    ) -> io::Result<()> {
        let keeping = spawn_blocking(move || {
            let (mut kept_up_to, last) = (self.kept_up_to.lock(), self.log.last_log_id());
            if *kept_up_to != last && is_in_doubt(&self)? {
                let state = self.machine.with_whole_log(&self.log)?;
                if !state.is_empty() {
                    (self.keep.save)(state)?;
                }
                *kept_up_to = last;
            }
            Ok(())
        });
        keeping.await?
    }
}
