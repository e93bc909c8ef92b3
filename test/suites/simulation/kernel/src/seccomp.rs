//! Stops threads at their system calls, and answers for the real kernel. See `seccomp_unotify(2)`.
#![allow(unsafe_code)]

use std::ffi::c_long;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd as _, OwnedFd, RawFd};

use libc::sock_filter;
use rustix::io::Errno;

use crate::sys::checked;

/// A system call whose thread waits for an answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    id: u64,
    pub thread: i32,
    pub number: c_long,
    pub arguments: [u64; 6],
}

impl Call {
    /// An argument of the type `int`, whose upper bits are arbitrary.
    pub fn int(&self, position: usize) -> i32 {
        self.arguments[position] as i32
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Reply {
    Value(i64),
    Error(Errno),
    /// The real kernel does it.
    Real,
}

/// A call that goes straight to the real kernel if one of its arguments has this value.
pub(crate) struct Exemption {
    pub number: c_long,
    pub argument: u32,
    pub value: u32,
}

/// Makes these calls of this thread, and of all that it starts, go to the returned file.
pub(crate) fn install_filter(numbers: &[c_long], exemptions: &[Exemption]) -> io::Result<OwnedFd> {
    let statement = |code: u32, k: u32| sock_filter { code: code as u16, jt: 0, jf: 0, k };
    let rule = |number: c_long, action: u32| {
        let unless_equal = sock_filter { jf: 1, ..statement(libc::BPF_JMP | libc::BPF_JEQ, number as u32) };
        [unless_equal, statement(libc::BPF_RET, action)]
    };

    let load = |offset: u32| statement(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset);

    let mut rules = Vec::new();
    for Exemption { number, argument, value } in exemptions {
        let unless_that_call = sock_filter { jf: 3, ..statement(libc::BPF_JMP | libc::BPF_JEQ, *number as u32) };
        let place = std::mem::offset_of!(libc::seccomp_data, args) as u32 + 8 * argument;
        rules.extend([load(0), unless_that_call, load(place)]);
        rules.extend(rule((*value).into(), libc::SECCOMP_RET_ALLOW));
    }
    rules.push(load(0));
    rules.extend(numbers.iter().flat_map(|number| rule(*number, libc::SECCOMP_RET_USER_NOTIF)));
    // The C library then takes `clone`.
    rules.extend(rule(libc::SYS_clone3, libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32));
    rules.push(statement(libc::BPF_RET, libc::SECCOMP_RET_ALLOW));

    rustix::thread::set_no_new_privs(true)?;
    let program = libc::sock_fprog { len: rules.len() as u16, filter: rules.as_mut_ptr() };
    // SAFETY: the program lives during the call, and nothing else owns the new descriptor.
    unsafe {
        let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER;
        let file = checked(libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program))?;
        Ok(OwnedFd::from_raw_fd(file as RawFd))
    }
}

pub(crate) struct CallListener(pub OwnedFd);

impl CallListener {
    /// `argument` must have the type that `request` takes.
    unsafe fn ioctl<T>(&self, request: libc::Ioctl, argument: &mut T) -> io::Result<c_long> {
        // SAFETY: the caller guarantees the type.
        checked(unsafe { libc::ioctl(self.0.as_raw_fd(), request, std::ptr::from_mut(argument)) })
    }

    pub fn receive(&self) -> io::Result<Call> {
        let data = libc::seccomp_data { nr: 0, arch: 0, instruction_pointer: 0, args: [0; 6] };
        let mut notice = libc::seccomp_notif { id: 0, pid: 0, flags: 0, data };
        // SAFETY: the type fits.
        unsafe { self.ioctl(libc::SECCOMP_IOCTL_NOTIF_RECV, &mut notice) }?;
        Ok(Call {
            id: notice.id,
            thread: notice.pid as i32,
            number: notice.data.nr.into(),
            arguments: notice.data.args,
        })
    }

    pub fn answer(&self, call: &Call, reply: Reply) -> io::Result<()> {
        let mut response = libc::seccomp_notif_resp { id: call.id, val: 0, error: 0, flags: 0 };
        match reply {
            Reply::Value(value) => response.val = value,
            Reply::Error(error) => response.error = -error.raw_os_error(),
            Reply::Real => response.flags = libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32,
        }
        // SAFETY: the type fits.
        unsafe { self.ioctl(libc::SECCOMP_IOCTL_NOTIF_SEND, &mut response) }.map(drop)
    }

    /// Gives the caller's process a copy of the file, and returns its number there.
    pub fn give(&self, call: &Call, file: &OwnedFd) -> io::Result<RawFd> {
        let (srcfd, newfd_flags) = (file.as_raw_fd() as u32, libc::O_CLOEXEC as u32);
        let mut request = libc::seccomp_notif_addfd { id: call.id, flags: 0, srcfd, newfd: 0, newfd_flags };
        // SAFETY: the type fits.
        Ok(unsafe { self.ioctl(libc::SECCOMP_IOCTL_NOTIF_ADDFD, &mut request) }? as RawFd)
    }
}
