//! Decides whether a job's writes fit on a disk. A reserve stays free for the applications.

use std::path::PathBuf;

use bytesize::ByteSize;
use serde::{Deserialize, Serialize};

/// The kernel's own words. A failure that has them is about a full disk, on whichever machine.
pub const NO_SPACE: &str = "No space left on device";
/// Ends a failure that is about the bucket or the directory of the backups, and not about a node's disk.
pub const BACKUPS_FULL: &str = "there is no room for backups: add some, or free it with `coracle backup delete`";
/// The reserve is a twentieth of the disk, within these limits.
const RESERVE_SHARE: u64 = 20;
const RESERVE_MIN: u64 = 4 << 20;
const RESERVE_MAX: u64 = 1 << 30;
const RESERVED_INODES_MAX: u64 = 10_000;

/// A file system that reports no size, or no number of inodes, has no such limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DiskRoom {
    pub size: u64,
    pub free: u64,
    pub inodes: u64,
    pub free_inodes: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoomNeed {
    pub bytes: u64,
    pub inodes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Shortage {
    #[error(
        "{} of {} are free, {} stay in reserve, and the job needs at least {} more",
        ByteSize(.room.free), ByteSize(.room.size), ByteSize(.room.reserve()), ByteSize(*.needed)
    )]
    Bytes { room: DiskRoom, needed: u64 },
    #[error(
        "{} of {} inodes are free, {} stay in reserve, and the job needs at least {needed} more",
        .room.free_inodes, .room.inodes, .room.reserved_inodes()
    )]
    Inodes { room: DiskRoom, needed: u64 },
}

impl DiskRoom {
    pub fn reserve(&self) -> u64 {
        (self.size / RESERVE_SHARE).clamp(RESERVE_MIN, RESERVE_MAX)
    }

    fn reserved_inodes(&self) -> u64 {
        (self.inodes / RESERVE_SHARE).min(RESERVED_INODES_MAX)
    }

    pub fn check(&self, need: RoomNeed) -> Result<(), Shortage> {
        if self.size > 0 && need.bytes > self.free.saturating_sub(self.reserve()) {
            return Err(Shortage::Bytes { room: *self, needed: need.bytes });
        }
        if self.inodes > 0 && need.inodes > self.free_inodes.saturating_sub(self.reserved_inodes()) {
            return Err(Shortage::Inodes { room: *self, needed: need.inodes });
        }
        Ok(())
    }
}

/// The room on the disk that has this directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeasuredDisk {
    pub directory: PathBuf,
    pub room: DiskRoom,
    /// Only for the disk of another node than the job's own.
    pub node: Option<String>,
}

#[derive(Clone, Debug, thiserror::Error)]
#[error("{NO_SPACE}: on the disk of {place}, {shortage}")]
pub struct NoRoom {
    place: String,
    shortage: Shortage,
}

impl MeasuredDisk {
    pub fn check(&self, need: RoomNeed) -> Result<(), NoRoom> {
        self.room.check(need).map_err(|shortage| {
            let node = self.node.as_ref().map_or(String::new(), |node| format!(" on {node}"));
            NoRoom { place: format!("{}{node}", self.directory.display()), shortage }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_job_leaves_the_reserve() {
        let small = DiskRoom { size: 300 * MIB, free: 60 * MIB, inodes: 1000, free_inodes: 100 };
        let large = DiskRoom { size: 1 << 42, free: 2048 * MIB, ..DiskRoom::default() };
        for (room, bytes, inodes, fits) in [
            (small, 45 * MIB, 50, true),
            (small, 45 * MIB + 1, 0, false),
            (small, 0, 51, false),
            (DiskRoom { free: 0, ..small }, 0, 0, true),
            (large, 1024 * MIB, u64::MAX, true),
            (DiskRoom::default(), u64::MAX, u64::MAX, true),
        ] {
            assert_eq!(room.check(RoomNeed { bytes, inodes }).is_ok(), fits, "{room:?} {bytes} {inodes}");
        }

        let disk = MeasuredDisk { directory: "/data".into(), room: small, node: Some("b".into()) };
        assert_eq!(
            disk.check(RoomNeed { bytes: 180 * MIB, inodes: 1 }).unwrap_err().to_string(),
            "No space left on device: on the disk of /data on b, 60.0 MiB of 300.0 MiB are free, 15.0 MiB stay in \
             reserve, and the job needs at least 180.0 MiB more"
        );
    }
}
