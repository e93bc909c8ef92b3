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

/// `epoll_wait` without waiting.
pub(crate) fn take_events(epoll: &impl AsRawFd, most: usize) -> io::Result<Vec<libc::epoll_event>> {
    let mut events = Vec::with_capacity(most);
    // SAFETY: the vector has room for `most`, and the kernel has written as many as it returns.
    unsafe {
        let count = checked(libc::epoll_wait(epoll.as_raw_fd(), events.as_mut_ptr(), most as i32, 0))?;
        events.set_len(count as usize);
    }
    Ok(events)
}

/// An event as it lies in a process' memory.
pub(crate) fn event_bytes(event: &libc::epoll_event) -> [u8; size_of::<libc::epoll_event>()] {
    let mut bytes = [0; size_of::<libc::epoll_event>()];
    bytes[..4].copy_from_slice(&{ event.events }.to_ne_bytes());
    bytes[std::mem::offset_of!(libc::epoll_event, u64)..].copy_from_slice(&{ event.u64 }.to_ne_bytes());
    bytes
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
            let events = take_events(&self.0, AT_ONCE)?;
            keys.extend(events.iter().map(|event| event.u64 as usize));
            if events.len() < AT_ONCE {
                keys.sort_unstable();
                return Ok(keys);
            }
        }
    }
}
