//! The news that the archiver, the uploader and a check on request have for each other.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{Notify, watch};

#[derive(Default)]
pub(crate) struct UploadSignals {
    /// Wakes the uploader.
    pub wake: Notify,
    /// A check on request has found a problem.
    has_finding: AtomicBool,
    needed_base: watch::Sender<Option<u64>>,
    newest_base: watch::Sender<Option<u64>>,
}

impl UploadSignals {
    /// The archiver needs a base of at least this revision. `None` if it does not run.
    pub fn log_continues_from(&self, revision: Option<u64>) {
        self.needed_base.send_replace(revision);
        self.wake.notify_one();
    }

    pub fn needed_base(&self) -> Option<u64> {
        *self.needed_base.borrow()
    }

    pub fn note_base(&self, revision: u64) {
        self.newest_base.send_replace(Some(revision));
    }

    /// Returns when the bucket has a base of at least this revision.
    pub async fn base_uploaded(&self, revision: u64) {
        // Cannot fail: the sender is a field of this struct.
        let _ = self.newest_base.subscribe().wait_for(|newest| *newest >= Some(revision)).await;
    }

    pub fn note_finding(&self) {
        self.has_finding.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }

    pub fn take_finding(&self) -> bool {
        self.has_finding.swap(false, Ordering::Relaxed)
    }
}
