//! The memory and files of a simulated process.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::{OwnedFd, RawFd};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, Signal, pidfd_getfd, pidfd_open, pidfd_send_signal};

use crate::error::{KernelError, Result};
use crate::machine::MachineId;
use crate::sys;

pub(crate) struct Process {
    pub id: i32,
    pub machine: MachineId,
    /// Becomes readable when the process has ended, and its files are closed.
    pub handle: OwnedFd,
    memory: File,
}

impl Process {
    /// Call it again after an `exec`.
    pub fn open(id: i32) -> Result<Self> {
        let environment = std::fs::read_to_string(format!("/proc/{id}/environ"))?;
        let lost = || KernelError::Escape(format!("process {id} lacks the variables of a machine"));
        Ok(Self {
            id,
            machine: MachineId::named_in(&environment).ok_or_else(lost)?,
            handle: pidfd_open(Pid::from_raw(id).ok_or(Errno::SRCH)?, PidfdFlags::empty())?,
            memory: File::options().read(true).write(true).open(format!("/proc/{id}/mem"))?,
        })
    }

    pub fn read<const LENGTH: usize>(&self, address: u64) -> io::Result<[u8; LENGTH]> {
        let mut bytes = [0; LENGTH];
        self.memory.read_exact_at(&mut bytes, address)?;
        Ok(bytes)
    }

    pub fn read_bytes(&self, address: u64, length: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length as usize];
        self.memory.read_exact_at(&mut bytes, address)?;
        Ok(bytes)
    }

    pub fn read_path(&self, address: u64) -> io::Result<PathBuf> {
        let mut bytes = vec![0; libc::PATH_MAX as usize];
        // The memory may end soon after the path.
        let length = self.memory.read_at(&mut bytes, address)?;
        bytes.truncate(bytes.iter().position(|byte| *byte == 0).unwrap_or(length));
        Ok(OsString::from_vec(bytes).into())
    }

    pub fn read_int(&self, address: u64) -> io::Result<i32> {
        self.read(address).map(i32::from_ne_bytes)
    }

    /// Reads a `timespec`, unless the address is null.
    pub fn read_time(&self, address: u64) -> io::Result<Option<Duration>> {
        if address == 0 {
            return Ok(None);
        }

        let (seconds, nanos) = (u64::from_ne_bytes(self.read(address)?), u64::from_ne_bytes(self.read(address + 8)?));
        // Some programs wait until the end of time.
        Ok(Some(Duration::from_secs(seconds.min(1 << 40)) + Duration::from_nanos(nanos)))
    }

    pub fn write(&self, address: u64, bytes: &[u8]) -> io::Result<()> {
        self.memory.write_all_at(bytes, address)
    }

    /// A copy of one of its descriptors.
    pub fn file(&self, number: RawFd) -> rustix::io::Result<File> {
        pidfd_getfd(&self.handle, number, PidfdGetfdFlags::empty()).map(File::from)
    }

    pub fn signal(&self, signal: Signal) -> rustix::io::Result<()> {
        pidfd_send_signal(&self.handle, signal)
    }

    pub fn wait_for_end(&self) -> io::Result<()> {
        sys::poll(&mut [sys::interest(&self.handle, libc::POLLIN)], -1).map(drop)
    }
}
