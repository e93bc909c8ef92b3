//! The system calls that rustix lacks in our build.
#![allow(unsafe_code)]

use std::ffi::c_long;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd as _, OwnedFd};

use libc::pollfd;

pub(crate) fn checked(result: impl Into<c_long>) -> io::Result<c_long> {
    let result = result.into();
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

pub(crate) fn interest(file: &impl AsRawFd, events: i16) -> pollfd {
    pollfd { fd: file.as_raw_fd(), events, revents: 0 }
}

/// Returns whether any file is ready.
pub(crate) fn poll(files: &mut [pollfd], millis: i32) -> io::Result<bool> {
    // SAFETY: the pointer and the length are those of one slice.
    Ok(checked(unsafe { libc::poll(files.as_mut_ptr(), files.len() as libc::nfds_t, millis) })? > 0)
}

pub(crate) fn thread_exists(process: i32, thread: i32) -> bool {
    // SAFETY: the signal 0 has no effect.
    unsafe { libc::syscall(libc::SYS_tgkill, process, thread, 0) == 0 }
}

/// Gives all later programs the same addresses in each run. Some hash tables take their seeds from addresses.
pub(crate) fn fix_addresses() -> io::Result<()> {
    // SAFETY: it takes no pointer.
    checked(unsafe { libc::personality(libc::ADDR_NO_RANDOMIZE as libc::c_ulong) }).map(drop)
}

/// Tells which files have got data, or were closed, since the last look.
pub(crate) struct ChangedFiles(OwnedFd);

impl ChangedFiles {
    pub fn new() -> io::Result<Self> {
        // SAFETY: nothing else owns the new descriptor.
        Ok(Self(unsafe { OwnedFd::from_raw_fd(checked(libc::epoll_create1(libc::EPOLL_CLOEXEC))? as i32) }))
    }

    pub fn add(&self, file: &impl AsRawFd, key: usize) -> io::Result<()> {
        let mut event = libc::epoll_event { events: (libc::EPOLLIN | libc::EPOLLET) as u32, u64: key as u64 };
        // SAFETY: the event lives during the call.
        checked(unsafe { libc::epoll_ctl(self.0.as_raw_fd(), libc::EPOLL_CTL_ADD, file.as_raw_fd(), &raw mut event) })
            .map(drop)
    }

    /// The keys, in ascending order.
    pub fn take(&self) -> io::Result<Vec<usize>> {
        const AT_ONCE: usize = 32;
        let mut keys = Vec::new();
        loop {
            let mut events = [libc::epoll_event { events: 0, u64: 0 }; AT_ONCE];
            // SAFETY: the array has the stated length.
            let count =
                checked(unsafe { libc::epoll_wait(self.0.as_raw_fd(), events.as_mut_ptr(), AT_ONCE as i32, 0) })?;
            keys.extend(events[..count as usize].iter().map(|event| event.u64 as usize));
            if (count as usize) < AT_ONCE {
                keys.sort_unstable();
                return Ok(keys);
            }
        }
    }
}
