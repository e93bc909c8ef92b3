//! Watches the content behind paths. inotify watches inodes, but users replace files and redirect symbolic links, as
//! git-sync, Nix and ConfigMap volumes do. So every name on the way to the content is watched too.

use std::collections::{HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use parking_lot::Mutex;
use rustix::fs::inotify::{Event, ReadFlags, WatchFlags};
use rustix::io::Errno;

use super::queue::InotifyQueue;

/// The kernel's limit of symbolic links in one path.
const LINKS_MAX: usize = 40;
const NAME_EVENTS: WatchFlags = WatchFlags::CREATE.union(WatchFlags::DELETE).union(WatchFlags::MOVE);
const CONTENT_EVENTS: WatchFlags = NAME_EVENTS.union(WatchFlags::CLOSE_WRITE);

/// Reports changes of files, and of the entries of directories. A path need not exist yet.
pub struct PathWatcher {
    queue: InotifyQueue,
    paths: Vec<PathBuf>,
    watches: Mutex<Watches>,
}

/// By watch descriptor.
type Watches = HashMap<i32, InodeWatch>;

#[derive(Default)]
struct InodeWatch {
    path: PathBuf,
    /// Every event counts, not only those about `names`.
    is_whole: bool,
    names: HashSet<OsString>,
}

impl PathWatcher {
    pub fn new(paths: impl IntoIterator<Item = impl AsRef<Path>>) -> io::Result<Self> {
        let paths = paths.into_iter().map(std::path::absolute).collect::<io::Result<_>>()?;
        let watcher = Self { queue: InotifyQueue::new()?, paths, watches: Mutex::default() };
        watcher.renew()?;
        Ok(watcher)
    }

    /// Returns after the next change, or at once if there was one before the call.
    pub async fn changed(&self) -> io::Result<()> {
        self.queue.wait_for(|event| self.matters(event)).await?;
        self.renew()
    }

    fn matters(&self, event: &Event<'_>) -> bool {
        let watches = self.watches.lock();
        let Some(watch) = watches.get(&event.wd()) else { return event.events().contains(ReadFlags::QUEUE_OVERFLOW) };
        let Some(name) = event.file_name().map(|name| OsStr::from_bytes(name.to_bytes())) else { return true };
        // A new file counts when its writer closes it. Links and directories have no such event.
        let is_incomplete = || {
            event.events().contains(ReadFlags::CREATE)
                && fs::symlink_metadata(watch.path.join(name)).is_ok_and(|new| new.is_file() && new.nlink() == 1)
        };
        (watch.is_whole || watch.names.contains(name)) && !is_incomplete()
    }

    /// Moves the watches to the inodes to which the paths lead now.
    fn renew(&self) -> io::Result<()> {
        let mut watches = Watches::new();
        for path in &self.paths {
            self.follow(&mut watches, path)?;
            for entry in fs::read_dir(path).into_iter().flatten().flatten() {
                self.follow(&mut watches, &entry.path())?;
            }
        }
        let mut current = self.watches.lock();
        current.keys().filter(|old| !watches.contains_key(old)).for_each(|old| self.queue.unwatch(*old));
        *current = watches;
        Ok(())
    }

    fn follow(&self, watches: &mut Watches, path: &Path) -> io::Result<()> {
        let mut path = path.to_owned();
        for _ in 0..LINKS_MAX {
            let Some(next) = self.watch_up_to_link(watches, &path)? else { break };
            path = next;
        }
        Ok(())
    }

    /// Watches each name of `path` before reading it. At a symbolic link, returns the path with that link resolved.
    fn watch_up_to_link(&self, watches: &mut Watches, path: &Path) -> io::Result<Option<PathBuf>> {
        let mut reached = PathBuf::new();
        let mut rest = path.components();
        while let Some(component) = rest.next() {
            if let Component::Normal(name) = component {
                let is_device = || fs::symlink_metadata(reached.join(name)).is_ok_and(|file| file.rdev() != 0);
                let has_content = rest.clone().next().is_none() && !is_device();
                self.add(watches, &reached, if has_content { CONTENT_EVENTS } else { NAME_EVENTS }, Some(name))?;
                if let Ok(target) = fs::read_link(reached.join(name)) {
                    return Ok(Some(reached.join(target).join(rest)));
                }
            }
            reached.push(component);
        }
        // This also sees writes through a hard link or a bind mount. Devices such as /dev/null have no content.
        if reached.is_file() || reached.is_dir() {
            self.add(watches, &reached, CONTENT_EVENTS, None)?;
        }
        Ok(None)
    }

    fn add(&self, watches: &mut Watches, path: &Path, events: WatchFlags, name: Option<&OsStr>) -> io::Result<()> {
        let descriptor = match self.queue.watch(path, events) {
            // The watch of the parent reports when the path appears.
            Err(Errno::NOENT | Errno::NOTDIR | Errno::ACCESS | Errno::NAMETOOLONG) => return Ok(()),
            outcome => outcome?,
        };
        let watch = watches.entry(descriptor).or_default();
        path.clone_into(&mut watch.path);
        watch.is_whole |= name.is_none();
        watch.names.extend(name.map(OsStr::to_owned));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Duration;

    use super::*;

    /// Runs each command, and checks whether one watcher of `path` reports it.
    async fn check(path: &str, setup: &str, steps: &[(&str, bool)]) {
        let root = tempfile::tempdir().unwrap();
        let run = |line| assert!(Command::new("sh").args(["-ec", line]).current_dir(&root).status().unwrap().success());
        run(setup);
        let watcher = PathWatcher::new([root.path().join(path)]).unwrap();
        for (line, is_change) in steps {
            run(line);
            let limit = Duration::from_millis(if *is_change { 10_000 } else { 5 });
            let reported = tokio::time::timeout(limit, watcher.changed()).await.map(Result::unwrap);
            assert_eq!(reported.is_ok(), *is_change, "{line}");
        }
    }

    #[tokio::test]
    async fn a_file_is_followed_through_every_link() {
        let steps = [
            ("echo >other; echo >v1/other", false),
            ("echo >v1/file", true),
            ("echo >new; mv new v1/file", true),
            ("ln -sfn v2 current", true),
            ("echo >v1/file", false),
            ("echo >v2/file", true),
            ("rm -r v2", true),
            ("mkdir v2", true),
            ("ln other v2/file", true),
            ("echo >other", true),
            ("rm current; ln -s current current", true),
        ];
        check("file", "mkdir v1 v2; echo >v1/file; ln -s v1 current; ln -s current/file file", &steps).await;
    }

    #[tokio::test]
    async fn a_directory_is_followed_with_its_linked_entries() {
        let steps = [
            ("mkdir manifests", true),
            ("echo >manifests/plain", true),
            ("ln -s ../elsewhere/late manifests/linked; ln -s /dev/null manifests/masked", true),
            ("echo >elsewhere/other; echo >/dev/null", false),
            ("echo >elsewhere/late", true),
            ("mv manifests old; mkdir manifests", true),
            ("echo >old/plain; echo >elsewhere/late", false),
            ("echo >manifests/plain", true),
        ];
        check("manifests", "mkdir elsewhere", &steps).await;
    }
}
