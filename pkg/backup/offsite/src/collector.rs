//! Turns the store's changes into steps. It reads them as a watcher does, so it never holds up a write.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use backup::SnapshotKeeper;
use backup::archive::Files;
use backup::archive::segment::{KeyChange, SegmentStep};
use jiff::Timestamp;
use mvcc::{Event, EventKind, Watcher};

use crate::Error;

/// A step has the changes of this time. A restore cannot separate them.
const STEP: Duration = Duration::from_millis(200);
const EVENTS_A_POLL: usize = 4096;

pub(crate) struct ChangeCollector<'a> {
    keeper: &'a SnapshotKeeper,
    watcher: Watcher,
    events: VecDeque<Arc<Event>>,
    revision: u64,
    /// The first step may have changes from as early as this.
    since: Option<i64>,
    files: Files,
}

impl<'a> ChangeCollector<'a> {
    /// Begins after a revision that the store had at a time. `None` if the store has forgotten the changes since.
    pub fn new(keeper: &'a SnapshotKeeper, revision: u64, time: i64) -> Option<Self> {
        let watcher = keeper.storage().changes(revision).ok()?;
        let since = (keeper.storage().revision().get() > revision).then_some(time);
        Some(Self { keeper, watcher, events: VecDeque::new(), revision, since, files: Files::new() })
    }

    /// Waits until there is a change. Nothing is lost if this is cancelled.
    pub async fn changed(&mut self) -> Result<(), Error> {
        if self.events.is_empty() { self.poll().await } else { Ok(()) }
    }

    /// Whether the store has changes that no step has yet.
    pub fn is_behind(&self) -> bool {
        self.revision < self.keeper.storage().revision().get()
    }

    async fn poll(&mut self) -> Result<(), Error> {
        poll_fn(|context| self.watcher.poll(context, EVENTS_A_POLL, &mut self.events)).await.map_err(|_| Error::Behind)
    }

    /// Call this after [`Self::changed`], or if [`Self::is_behind`].
    pub async fn step(&mut self) -> Result<SegmentStep, Error> {
        let begun = self.since.take().unwrap_or_else(|| Timestamp::now().as_millisecond());
        tokio::time::sleep(STEP).await;
        self.keeper.check_state()?;
        let state = self.keeper.storage().state();
        let from = self.revision;
        let to = state.revision().get();
        let ended = Timestamp::now().as_millisecond();
        let files = self.keeper.files()?;
        let mut changes = Vec::new();
        while self.revision < to {
            self.changed().await?;
            let Some(event) = self.events.pop_front() else { continue };
            self.revision = event.revision().get();
            // Only the last change of a key counts.
            match (event.kind, state.get(event.key())) {
                (EventKind::Deleted, None) => changes.push(KeyChange::Delete(event.record.key_bytes())),
                (_, Some(last)) if last.mod_revision() == event.revision() => changes.push(KeyChange::Put(last)),
                _ => {}
            }
        }
        let files = (files != self.files).then(|| {
            self.files.clone_from(&files);
            files
        });
        Ok(SegmentStep { from, to, begun, ended, digest: state.digest().to_string(), files, changes })
    }
}
