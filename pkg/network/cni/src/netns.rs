//! Runs code in another network namespace, on a new thread: namespaces are per thread, so no other thread is affected.

use std::fs::File;
use std::path::Path;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::os::fd::AsFd as _;

use crate::Error;

/// Runs `work` in the network namespace at `path`.
pub fn enter<T: Send>(path: &Path, work: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
    let namespace = File::open(path).map_err(Error::io(format!("opening network namespace {}", path.display())))?;
    enter_open(&namespace, work)
}

/// The same for a namespace that is open already.
pub fn enter_open<T: Send>(namespace: &File, work: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
                .map_err(|e| Error::io("entering a network namespace")(e.into()))?;
            work()
        });
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Runs `work` in a new, empty network namespace, which ends with it.
pub fn in_scratch_namespace<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, Error> {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            #[allow(deprecated, reason = "only the flag for the table of files makes this call unsafe")]
            rustix::thread::unshare(rustix::thread::UnshareFlags::NEWNET)
                .map_err(|e| Error::io("creating a network namespace")(e.into()))?;
            Ok(work())
        });
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
