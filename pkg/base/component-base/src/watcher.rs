//! Notifications from the kernel about changes in directories and files.

mod paths;
mod queue;

use std::io;
use std::path::Path;

pub use paths::PathWatcher;
use queue::InotifyQueue;
pub use rustix::fs::inotify::WatchFlags;

/// Reports chosen events in one directory. For files that users provide, [`PathWatcher`] also follows symbolic links.
pub struct DirectoryWatcher(InotifyQueue);

impl DirectoryWatcher {
    pub fn new(directory: &Path, events: WatchFlags) -> io::Result<Self> {
        let queue = InotifyQueue::new()?;
        queue.watch(directory, events)?;
        Ok(Self(queue))
    }

    /// Returns after the next change, or at once if there was one before the call.
    pub async fn changed(&self) -> io::Result<()> {
        self.0.wait_for(|_| true).await
    }
}
