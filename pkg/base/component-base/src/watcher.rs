//! Notifications from the kernel about changes in folders.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::inotify;
pub use rustix::fs::inotify::WatchFlags;
use tokio::io::unix::AsyncFd;

/// Reports changes in any of its folders.
pub struct FolderWatcher(AsyncFd<OwnedFd>);

impl FolderWatcher {
    /// Watches one folder for `events`.
    pub fn new(folder: &Path, events: WatchFlags) -> io::Result<Self> {
        Self::of([folder], events)
    }

    /// Reports when the file, or another one in its folder, is written or replaced. The caller checks whether it was
    /// this file.
    pub fn of_file(path: &Path) -> io::Result<Self> {
        // Files are often replaced rather than written, and symbolic links redirected, so their folders are watched.
        let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let folders = [path, &target].map(|file| match file.parent() {
            Some(folder) if !folder.as_os_str().is_empty() => folder,
            _ => Path::new("."),
        });
        Self::of(folders, WatchFlags::CLOSE_WRITE | WatchFlags::MOVED_TO)
    }

    /// Watches several folders for `events`.
    // `AsyncFd::new` is deprecated in favour of an `unsafe` constructor. Its condition holds here: an `OwnedFd` stays
    // open as long as its owner.
    #[allow(deprecated)]
    pub fn of<'a>(folders: impl IntoIterator<Item = &'a Path>, events: WatchFlags) -> io::Result<Self> {
        let queue = inotify::init(inotify::CreateFlags::NONBLOCK | inotify::CreateFlags::CLOEXEC)?;
        for folder in folders {
            inotify::add_watch(&queue, folder, events)?;
        }
        Ok(Self(AsyncFd::new(queue)?))
    }

    /// Returns after the next change, or at once if there was one before the call.
    pub async fn changed(&self) -> io::Result<()> {
        let mut ready = self.0.readable().await?;
        let mut buffer = [0u8; 4096];
        // All events mean the same (look again), so they are only drained.
        while rustix::io::read(&self.0, &mut buffer).is_ok_and(|count| count > 0) {}
        ready.clear_ready();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn files_that_are_written_exchanged_or_linked_elsewhere_have_changed() {
        let folder = tempfile::tempdir().expect("a folder");
        let at = |name: &str| folder.path().join(name);
        std::fs::create_dir(at("data")).expect("made");
        std::fs::write(at("data/file"), "1").expect("written");
        symlink(at("data/file"), at("file")).expect("linked");
        let changes: [&dyn Fn(); 3] = [
            &|| std::fs::write(at("data/file"), "2").expect("written"),
            &|| {
                std::fs::write(at("new"), "3").expect("written");
                std::fs::rename(at("new"), at("data/file")).expect("renamed");
            },
            &|| {
                symlink(at("data"), at("link")).expect("linked");
                std::fs::rename(at("link"), at("file")).expect("renamed");
            },
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let watcher = FolderWatcher::of_file(&at("file")).expect("watched");
            assert!(tokio::time::timeout(Duration::from_millis(1), watcher.changed()).await.is_err(), "{number}");
            change();
            tokio::time::timeout(Duration::from_secs(10), watcher.changed()).await.expect("told").expect("read");
        }
    }
}
