//! Measures disks, and stops a job's writes at the reserve.

use std::cell::Cell;
use std::path::{Path, PathBuf};

use volume_api::room::{DiskRoom, MeasuredDisk, RoomNeed};

use crate::error::Result;

/// Others write too, so the disk is measured again after this much.
const STEP: RoomNeed = RoomNeed { bytes: 1 << 20, inodes: 16 };
/// Memory takes more only as far as the full disk would.
const MEMORY_BYTES_MAX: u64 = 48 << 20;
pub(crate) const PAGE_BYTES: u64 = 4096;

/// The directory need not exist yet.
pub(crate) fn measure(directory: &Path) -> MeasuredDisk {
    let disk = directory.ancestors().find_map(|path| rustix::fs::statvfs(path).ok());
    let room = disk.map(|disk| DiskRoom {
        size: disk.f_blocks.saturating_mul(disk.f_frsize),
        free: disk.f_bavail.saturating_mul(disk.f_frsize),
        inodes: disk.f_files,
        free_inodes: disk.f_favail,
    });
    MeasuredDisk { directory: directory.to_owned(), room: room.unwrap_or_default(), node: None }
}

pub(crate) struct RoomGuard {
    directory: PathBuf,
    /// What may be written before the next measurement.
    credit: Cell<RoomNeed>,
    /// The directory is in memory, and stands in for this one on a full disk.
    full: Option<PathBuf>,
    taken: Cell<u64>,
}

impl RoomGuard {
    pub fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), credit: Cell::default(), full: None, taken: Cell::new(0) }
    }

    pub fn in_memory(directory: &Path, full: &Path) -> Self {
        Self { full: Some(full.to_owned()), ..Self::new(directory) }
    }

    /// The caller has removed all that it wrote.
    pub fn reset(&self) {
        self.taken.set(0);
    }

    /// Fails unless this much fits.
    pub fn check(&self, need: RoomNeed) -> Result<()> {
        let credit = self.credit.get();
        if need.bytes <= credit.bytes && need.inodes <= credit.inodes {
            return Ok(());
        }

        let disk = measure(&self.directory);
        let total = RoomNeed { bytes: self.taken.get() + need.bytes, ..need };
        if let Some(full) = self.full.as_ref().filter(|_| total.bytes > MEMORY_BYTES_MAX) {
            measure(full).check(total)?;
        }
        self.credit.set(if disk.room.check(STEP).is_ok() { STEP } else { RoomNeed::default() });
        Ok(disk.check(need)?)
    }

    /// Call it before each write.
    pub fn take(&self, need: RoomNeed) -> Result<()> {
        self.check(need)?;

        let RoomNeed { bytes, inodes } = self.credit.get();
        self.credit
            .set(RoomNeed { bytes: bytes.saturating_sub(need.bytes), inodes: inodes.saturating_sub(need.inodes) });
        self.taken.set(self.taken.get() + need.bytes);
        Ok(())
    }

    pub fn take_bytes(&self, bytes: usize) -> Result<()> {
        self.take(RoomNeed { bytes: bytes as u64, inodes: 0 })
    }

    pub fn take_file(&self) -> Result<()> {
        self.take(RoomNeed { bytes: PAGE_BYTES, inodes: 1 })
    }
}
