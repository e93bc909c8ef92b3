//! The progress of a snapshot that is being saved, and its cancellation.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Shared by the task that saves and the one that waits.
#[derive(Debug, Default)]
pub struct SaveHandle {
    objects: AtomicU64,
    written: AtomicU64,
    checked: AtomicU64,
    cancelled: AtomicBool,
    lacks_quorum: AtomicBool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SaveProgress {
    /// The number of objects; zero before it has started.
    pub objects: u64,
    /// Objects written to the file.
    pub written: u64,
    /// Objects read back and checked.
    pub checked: u64,
}

impl SaveHandle {
    /// Stops the save and removes the file. A snapshot that is already complete is kept.
    pub fn cancel(&self) {
        self.cancelled.store(true, Ordering::Release);
    }

    /// Whether it was cancelled.
    pub fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::Acquire)
    }

    /// Whether no quorum has confirmed that the saved state was the newest.
    pub fn lacks_quorum(&self) -> bool {
        self.lacks_quorum.load(Ordering::Acquire)
    }

    pub(crate) fn note_lack_of_quorum(&self) {
        self.lacks_quorum.store(true, Ordering::Release);
    }

    pub fn progress(&self) -> SaveProgress {
        let of = |count: &AtomicU64| count.load(Ordering::Relaxed);
        SaveProgress { objects: of(&self.objects), written: of(&self.written), checked: of(&self.checked) }
    }

    pub(crate) fn begin(&self, objects: u64) -> io::Result<()> {
        self.reach(&self.objects, objects)
    }

    pub(crate) fn written(&self, records: u64) -> io::Result<()> {
        self.reach(&self.written, records)
    }

    pub(crate) fn checked(&self, records: u64) -> io::Result<()> {
        self.reach(&self.checked, records)
    }

    fn reach(&self, count: &AtomicU64, at: u64) -> io::Result<()> {
        count.store(at, Ordering::Relaxed);
        if self.is_cancelled() { Err(io::Error::other("cancelled")) } else { Ok(()) }
    }
}
