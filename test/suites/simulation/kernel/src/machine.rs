//! The machines that processes run on.

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::disk::UnsyncedWrites;
use crate::renames::UnsyncedRenames;

/// The directory of a run. It must have `libpreload.so`. Equal paths give equal addresses in memory.
pub const ROOT: &str = "/run/simulation";
pub(crate) const MACHINES: u8 = 16;
const CLOCK_VARIABLE: &str = "CORACLE_FAULTS";
/// What the monotonic clock shows at the start. Programs compute earlier moments from it.
const UPTIME: Duration = Duration::from_hours(1);
/// The same for the time of day: January 2030.
const DATE: Duration = Duration::from_hours(526_000);

/// The first process runs on machine 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MachineId(pub u8);

impl MachineId {
    pub fn address(self) -> Ipv4Addr {
        Ipv4Addr::new(198, 51, 100, 100 + self.0)
    }

    /// The hardware address that its interface must have.
    pub fn mac(self) -> [u8; 6] {
        [2, 0, 0, 0, 0, self.0]
    }

    /// The variables that put a new process on this machine.
    pub fn variables(self) -> [(&'static str, PathBuf); 2] {
        [("LD_PRELOAD", format!("{ROOT}/libpreload.so").into()), (CLOCK_VARIABLE, self.clock_file())]
    }

    pub(crate) fn all() -> impl Iterator<Item = Self> {
        (0..MACHINES).map(Self)
    }

    pub(crate) fn named_in(environment: &str) -> Option<Self> {
        let file = environment.split('\0').find_map(|one| one.strip_prefix(CLOCK_VARIABLE)?.strip_prefix('='))?;
        Self::all().find(|machine| machine.clock_file().as_os_str() == file)
    }

    fn clock_file(self) -> PathBuf {
        format!("{ROOT}/clock-{}", self.0).into()
    }
}

/// The state of a machine's parts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Hardware {
    /// A change to `true` is a power cut.
    pub is_off: bool,
    /// No thread runs, but the clocks and TCP go on.
    pub is_paused: bool,
    /// No file can grow through a write.
    pub is_disk_full: bool,
    /// Some writes, renames and syncs end with an I/O error.
    pub is_disk_failing: bool,
    /// The usual time of a sync.
    pub sync_time: Duration,
    /// The usual time that a packet takes from here.
    pub latency: Duration,
    /// How far the time of day is ahead, in seconds.
    pub clock_error: i32,
    pub defect: Option<Defect>,
}

/// What no program can cope with. It has the effect of a bug in the program, and so shows that the rules would find one.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Defect {
    /// `fdatasync` takes its time, and saves nothing.
    IgnoresDataSyncs,
    /// The same for the sync of a directory.
    IgnoresDirectorySyncs,
}

/// Kills a process just before a sync, when it has the most to lose.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Trap {
    /// So many syncs of the machine pass first.
    pub syncs: u32,
    /// The machine also loses its power for a moment.
    pub cuts_power: bool,
}

/// What a fault of a disk has really done.
#[derive(Clone, Copy, Debug)]
pub enum Mishap {
    IoError,
    LostWrite,
    LostRename,
}

impl Mishap {
    pub const ALL: [Self; 3] = [Self::IoError, Self::LostWrite, Self::LostRename];
}

pub(crate) struct Machine {
    pub hardware: Hardware,
    pub unsynced: UnsyncedWrites,
    pub renames: UnsyncedRenames,
    pub trap: Option<Trap>,
    clock: File,
}

impl Machine {
    pub fn new(id: MachineId) -> io::Result<Self> {
        let clock = File::create(id.clock_file())?;
        let renames = UnsyncedRenames::new(format!("{ROOT}/replaced-{}", id.0).into())?;
        let machine =
            Self { hardware: Hardware::default(), unsynced: UnsyncedWrites::default(), renames, trap: None, clock };
        machine.show_time(Duration::ZERO)?;
        Ok(machine)
    }

    /// Counts a sync, and returns the trap if it springs now.
    pub fn approach_trap(&mut self) -> Option<Trap> {
        let sprung = self.trap.take_if(|trap| trap.syncs == 0);
        if let Some(trap) = &mut self.trap {
            trap.syncs -= 1;
        }
        sprung
    }

    /// What a clock shows when the run has lasted for `now`.
    pub fn time(&self, now: Duration, is_time_of_day: bool) -> Duration {
        let error = Duration::from_secs(self.hardware.clock_error.unsigned_abs().into());
        match is_time_of_day {
            false => UPTIME + now,
            true if self.hardware.clock_error < 0 => DATE + now - error,
            true => DATE + now + error,
        }
    }

    /// Writes the file that `test/suites/chaos/preload` describes.
    pub fn show_time(&self, now: Duration) -> io::Result<()> {
        let monotonic = self.time(now, false);
        let numbers = [self.time(now, true) - monotonic, Duration::ZERO, Duration::ZERO, monotonic];
        self.clock.write_all_at(numbers.map(|time| (time.as_nanos() as u64).to_ne_bytes()).as_flattened(), 0)
    }
}
