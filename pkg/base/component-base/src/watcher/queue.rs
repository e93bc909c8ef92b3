//! An inotify instance for async code.

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::inotify::{self, CreateFlags, Event, WatchFlags};
use rustix::io::Errno;
use tokio::io::unix::AsyncFd;

pub struct InotifyQueue(AsyncFd<OwnedFd>);

impl InotifyQueue {
    // `AsyncFd::new` is deprecated in favour of an `unsafe` constructor. Its condition holds here: an `OwnedFd` stays
    // open as long as its owner.
    #[allow(deprecated)]
    pub fn new() -> io::Result<Self> {
        Ok(Self(AsyncFd::new(inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?)?))
    }

    /// Adds `events` to those that are watched at `path`, and returns the watch descriptor.
    pub fn watch(&self, path: &Path, events: WatchFlags) -> Result<i32, Errno> {
        inotify::add_watch(&self.0, path, events | WatchFlags::MASK_ADD)
    }

    pub fn unwatch(&self, descriptor: i32) {
        // The kernel has removed the watch of a deleted file already.
        let _ = inotify::remove_watch(&self.0, descriptor);
    }

    /// Waits for an event that `matters`, and empties the queue.
    pub async fn wait_for(&self, matters: impl Fn(&Event<'_>) -> bool) -> io::Result<()> {
        let mut is_found = false;
        while !is_found {
            let mut ready = self.0.readable().await?;
            let mut buffer = [MaybeUninit::uninit(); 4096];
            let mut events = inotify::Reader::new(&self.0, &mut buffer);
            loop {
                match events.next() {
                    Ok(event) => is_found = is_found || matters(&event),
                    Err(Errno::AGAIN) => break,
                    Err(error) => return Err(error.into()),
                }
            }
            ready.clear_ready();
        }
        Ok(())
    }
}
