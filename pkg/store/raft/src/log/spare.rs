//! Prepares the next segment file before it is needed.

use std::io;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::LogSegment;
use super::segment;
use crate::disk::{Disk, DiskFile};

/// Between two attempts while the disk is full.
pub(super) const RETRY: Duration = Duration::from_secs(1);

pub(super) struct SpareSegments {
    disk: Arc<dyn Disk>,
    /// Length of a segment.
    bytes: u64,
    state: Mutex<SpareSegmentState>,
    changed: Condvar,
}

#[derive(Default)]
struct SpareSegmentState {
    ready: Option<Arc<dyn DiskFile>>,
    in_work: bool,
    failure: Option<io::Error>,
    tried: Option<Instant>,
    /// Segments before this one are not recycled.
    recycled_from: u64,
}

impl SpareSegments {
    pub(super) fn new(disk: Arc<dyn Disk>, bytes: u64) -> Arc<Self> {
        Arc::new(Self { disk, bytes, state: Mutex::default(), changed: Condvar::new() })
    }

    /// Returns the spare file; creates one of this size if there is none.
    pub(super) fn take(&self, bytes: u64) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state.lock();
        while state.in_work {
            self.changed.wait(&mut state);
        }
        if let Some(file) = state.ready.take() {
            return Ok(file);
        }
        drop(state);
        self.make(bytes)?;
        self.state.lock().ready.take().ok_or_else(|| io::Error::other("the spare log file is gone"))
    }

    /// Prepares the next spare in the background.
    pub(super) fn prepare_aside(self: &Arc<Self>) {
        // Before the thread runs, so that `take` waits for it however late that is.
        if !self.claim() {
            return;
        }
        let this = self.clone();
        let spawned = thread::Builder::new().name("log-spare".to_owned()).spawn(move || {
            // The thread inherits the writer's priority, but nobody waits for this file yet.
            let _ = rustix::process::setpriority_process(None, 0);
            if let Err(error) = this.make_claimed(this.bytes) {
                tracing::warn!(%error, "cannot prepare the next log segment; writes will be refused when the current one is full");
            }
        });
        if let Err(error) = spawned {
            self.state.lock().in_work = false;
            self.changed.notify_all();
            tracing::debug!(%error, "the next log segment will be created when it is needed");
        }
    }

    /// Tries again if the last attempt failed a while ago.
    pub(super) fn retry(&self) {
        let due = |state: &SpareSegmentState| {
            state.failure.is_some() && state.tried.is_none_or(|tried| tried.elapsed() >= RETRY)
        };
        if due(&self.state.lock()) {
            // The state keeps the error.
            let _ = self.make(self.bytes);
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.state.lock().ready.is_some()
    }

    /// Why the last attempt to create a spare failed, if it did.
    pub(super) fn failure(&self) -> Option<String> {
        self.state.lock().failure.as_ref().map(ToString::to_string)
    }

    /// Accepts unneeded segments: one becomes the spare, the others are removed.
    pub(super) fn offer(&self, unused: Vec<LogSegment>) {
        for segment in unused {
            let mut state = self.state.lock();
            let full = segment.file.len().is_ok_and(|length| length == self.bytes);
            let result = if full && segment.id >= state.recycled_from && state.ready.is_none() && !state.in_work {
                segment::recycle(&*self.disk, segment.id).map(|()| {
                    state.ready = Some(segment.file.clone());
                    state.failure = None;
                })
            } else {
                self.disk.remove(&segment::name(segment.id))
            };
            if let Err(error) = result {
                // The file stays; the next start notices that it is not needed.
                tracing::warn!(%error, segment = segment.id, "cannot remove an old log segment");
            }
        }
    }

    /// Removes the spare, which may be a recycled segment, and recycles none before `segment`.
    pub(super) fn discard_before(&self, segment: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        while state.in_work {
            self.changed.wait(&mut state);
        }
        (state.ready, state.recycled_from) = (None, segment);
        match self.disk.remove(segment::SPARE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// Returns when no file is being prepared.
    pub(super) fn wait_idle(&self) {
        let mut state = self.state.lock();
        while state.in_work {
            self.changed.wait(&mut state);
        }
    }

    fn make(&self, bytes: u64) -> io::Result<()> {
        if self.claim() { self.make_claimed(bytes) } else { Ok(()) }
    }

    /// Returns true if a spare is needed and the caller is now the one to make it.
    fn claim(&self) -> bool {
        let mut state = self.state.lock();
        state.ready.is_none() && !std::mem::replace(&mut state.in_work, true)
    }

    fn make_claimed(&self, bytes: u64) -> io::Result<()> {
        let made = segment::prepare_spare(&*self.disk, bytes);
        let mut state = self.state.lock();
        state.in_work = false;
        state.tried = Some(Instant::now());
        self.changed.notify_all();
        match made {
            Ok(file) => {
                state.ready = Some(file);
                state.failure = None;
                Ok(())
            }
            Err(error) => {
                state.failure = Some(io::Error::new(error.kind(), error.to_string()));
                Err(error)
            }
        }
    }
}
