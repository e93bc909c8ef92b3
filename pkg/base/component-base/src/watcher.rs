//! Notifications from the kernel about changes in folders and files.

mod paths;
mod queue;

use std::io;
use std::path::Path;

pub use paths::PathWatcher;
use queue::InotifyQueue;
pub use rustix::fs::inotify::WatchFlags;

/// Reports chosen events in one folder. For files that users provide, [`PathWatcher`] also follows symbolic links.
pub struct FolderWatcher(InotifyQueue);

impl FolderWatcher {
    pub fn new(folder: &Path, events: WatchFlags) -> io::Result<Self> {
        let queue = InotifyQueue::new()?;
        queue.watch(folder, events)?;
        Ok(Self(queue))
    }

    /// Returns after the next change, or at once if there was one before the call.
    pub async fn changed(&self) -> io::Result<()> {
        self.0.wait_for(|_| true).await
    }
}
