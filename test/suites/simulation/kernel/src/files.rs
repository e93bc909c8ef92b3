//! The system calls that change a disk. The files are real; what a power cut would take from them is noted beside them.

use std::ffi::c_long;
use std::io::Seek as _;
use std::os::unix::fs::MetadataExt as _;

use rand::RngExt as _;
use rustix::fs::{OFlags, RenameFlags};
use rustix::io::Errno;

use crate::disk::SyncScope;
use crate::error::Result;
use crate::kernel::Kernel;
use crate::machine::{Defect, MachineId, Mishap, ROOT};
use crate::network::around;
use crate::scheduler::Wait;
use crate::seccomp::{Call, Reply};
use crate::system_calls::{Outcome, REAL};

/// Only x86-64 has this older form.
#[cfg(target_arch = "x86_64")]
pub(crate) const RENAME: c_long = libc::SYS_rename;
#[cfg(not(target_arch = "x86_64"))]
pub(crate) const RENAME: c_long = -4;
/// The share of the calls that a failing disk refuses.
const ERROR_RATE: f64 = 0.3;

fn refusal(error: Errno) -> Outcome {
    Outcome::Answer(Reply::Error(error))
}

impl Kernel {
    /// `write` or `pwrite`.
    pub(crate) fn write(&mut self, process: i32, call: &Call) -> Result<Outcome> {
        let [_, address, length, given_offset, ..] = call.arguments;
        let machine = self.processes[&process].machine;
        let Ok(mut file) = self.processes[&process].file(call.int(0)) else { return Ok(REAL) };
        let metadata = file.metadata()?;
        if !metadata.is_file() || metadata.dev() != self.device || machine == MachineId(0) {
            return Ok(REAL);
        }

        let offset = match call.number {
            libc::SYS_pwrite64 => given_offset,
            _ if rustix::fs::fcntl_getfl(&file)?.contains(OFlags::APPEND) => metadata.len(),
            _ => file.stream_position()?,
        };
        if self.machine(machine).hardware.is_disk_full && offset + length > metadata.len() {
            return Ok(refusal(Errno::NOSPC));
        }
        if self.draw_io_error(machine) {
            return Ok(refusal(Errno::IO));
        }

        self.machine(machine).unsynced.add(&file, offset, length as usize)?;
        self.journal.note(self.now, "write", offset, &self.processes[&process].read_bytes(address, length)?);
        Ok(REAL)
    }

    /// Any of its three forms. Servers give whole paths; a rename with another path always survives.
    pub(crate) fn rename(&mut self, process: i32, call: &Call) -> Result<Outcome> {
        let process = &self.processes[&process];
        let [from, to] = if call.number == RENAME { [0, 1] } else { [1, 3] };
        let (from, to) = (process.read_path(call.arguments[from])?, process.read_path(call.arguments[to])?);
        let flags = if call.number == libc::SYS_renameat2 { call.arguments[4] as u32 } else { 0 };
        let machine = process.machine;
        if !from.starts_with(ROOT) || !to.starts_with(ROOT) {
            return Ok(REAL);
        }
        if self.draw_io_error(machine) {
            return Ok(refusal(Errno::IO));
        }

        let machine = self.machine(machine);
        let number = machine.unsynced.next_number();
        Ok(match machine.renames.rename(number, from, to, RenameFlags::from_bits_retain(flags)) {
            Ok(()) => Outcome::Answer(Reply::Value(0)),
            Err(error) => refusal(Errno::from_io_error(&error).ok_or(error)?),
        })
    }

    pub(crate) fn sync(&mut self, process: i32, call: &Call) -> Result<Outcome> {
        let id = self.processes[&process].machine;
        let file = self.processes[&process].file(call.int(0))?;
        if let Some(trap) = self.machine(id).approach_trap() {
            return Ok(Outcome::Trapped { cuts_power: trap.cuts_power });
        }
        if self.draw_io_error(id) {
            return Ok(refusal(Errno::IO));
        }

        let machine = &self.machines[usize::from(id.0)];
        // Servers tell each other the age of their key files, so that must come from the simulated clock.
        file.set_modified(std::time::UNIX_EPOCH + machine.time(self.now, true))?;
        let is_ignored = match machine.hardware.defect {
            Some(Defect::IgnoresDataSyncs) => call.number == libc::SYS_fdatasync,
            Some(Defect::IgnoresDirectorySyncs) => file.metadata()?.is_dir(),
            _ => false,
        };

        let scope = if is_ignored { SyncScope::default() } else { machine.unsynced.begin_sync(&file)? };
        Ok(Outcome::Wait(Wait::Sync(scope), Some(self.now + around(machine.hardware.sync_time, &mut self.random))))
    }

    fn draw_io_error(&mut self, machine: MachineId) -> bool {
        let fails = self.machine(machine).hardware.is_disk_failing && self.random.random_bool(ERROR_RATE);
        self.mishaps.extend(fails.then_some(Mishap::IoError));
        fails
    }
}
