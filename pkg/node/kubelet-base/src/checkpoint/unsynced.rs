//! Brings changed checkpoints to the disk in batches, away from the threads of the async runtime.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use component_base::task::spawn_blocking;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The files and directories whose changes a power cut would lose.
#[derive(Debug, Default)]
pub struct UnsyncedPaths {
    paths: Mutex<BTreeSet<PathBuf>>,
    pub added: Notify,
    /// Held during a batch, so that a caller also waits for the paths that an earlier one has taken.
    batch: Arc<tokio::sync::Mutex<()>>,
}

impl UnsyncedPaths {
    /// Notes that `path` was created, replaced or removed, which also changes its directory.
    pub fn add(&self, path: &Path) {
        self.paths.lock().extend(path.ancestors().take(2).map(Path::to_owned));
        self.added.notify_one();
    }

    /// Returns when all earlier changes are on the disk. After a failure, the next call tries them again.
    pub async fn sync(self: Arc<Self>) -> io::Result<()> {
        let batch = self.batch.clone().lock_owned().await;
        let paths = std::mem::take(&mut *self.paths.lock());
        if paths.is_empty() {
            return Ok(());
        }
        let task = spawn_blocking(move || {
            // In reverse order, files come before their directories.
            let outcome = paths.iter().rev().try_for_each(|path| sync_path(path));
            if outcome.is_err() {
                self.paths.lock().extend(paths);
            }
            drop(batch);
            outcome
        });
        task.await?
    }

    #[cfg(test)]
    pub fn paths(&self) -> Vec<PathBuf> {
        self.paths.lock().iter().cloned().collect()
    }
}

pub(super) fn sync_path(path: &Path) -> io::Result<()> {
    match component_base::durable::sync(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    }
}
