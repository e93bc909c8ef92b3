//! Copies of the files that pods are writing to. Each is named after its inode, so a rename or a hard link costs nothing.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Instant;

use component_base::cleanup::remove_tree;
use rustix::fs::SeekFrom;
use rustix::io::Errno;
use volume_api::job::Task;

use crate::directory::{is_linked, lock_directory};
use crate::entry::FileStamp;
use crate::error::{AtPath as _, Result};

/// Small enough for the CPU's cache.
const BLOCK_BYTES: usize = 128 << 10;
/// Differences are written in pieces of this size.
const PIECE_BYTES: usize = 16 << 10;
/// Enough for the list of a few hundred thousand files.
const ROOM_MIN: u64 = 64 << 20;

/// Dropping it removes the copies.
pub(crate) struct Stage {
    pub path: PathBuf,
    _lock: File,
}

impl Stage {
    pub fn new(path: PathBuf) -> Result<Self> {
        let stage = Self { _lock: lock_directory(&path).at("create", &path)?, path };
        stage.clear().at("clear", &stage.path)?;
        Ok(stage)
    }

    pub fn lacks_room(root: &Path) -> bool {
        rustix::fs::statvfs(root).is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < ROOM_MIN)
    }

    /// For a move away from a full disk. A move stages only its list of files.
    pub fn in_memory() -> Result<Self> {
        let memory = Path::new("/dev/shm");
        Self::new(tempfile::TempDir::with_prefix_in("coracle-stage-", memory).at("write to", memory)?.keep())
    }

    fn clear(&self) -> io::Result<()> {
        fs::read_dir(&self.path)?.try_for_each(|entry| remove_tree(&entry?.path()))
    }

    /// Makes the copy equal to the file. Returns false if the deadline came first.
    pub fn update(&self, source: &File, stamp: &FileStamp, deadline: Option<Instant>) -> io::Result<bool> {
        let path = staged_path(&self.path, stamp);
        let copy = File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        copy.set_len(stamp.size)?;
        // On XFS and btrfs, both files then share their blocks.
        if rustix::fs::ioctl_ficlone(&copy, source).is_ok() {
            return Ok(true);
        }
        let size = (stamp.size as usize).min(BLOCK_BYTES);
        let mut wanted = vec![0; size];
        let mut present = vec![0; size];
        let mut offset = 0;
        while offset < stamp.size {
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Ok(false);
            }
            let count = source.read_at(&mut wanted[..size.min((stamp.size - offset) as usize)], offset)?;
            if count == 0 {
                // A running pod has truncated it.
                break;
            }
            copy.read_exact_at(&mut present[..count], offset)?;
            write_differences(&copy, offset, &wanted[..count], &present[..count])?;
            offset += count as u64;
            if is_zero(&wanted[..count]) {
                offset = next_data(source, offset)?.min(next_data(&copy, offset)?);
            }
        }
        Ok(true)
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        // The next job tries again.
        let _ = remove_tree(&self.path);
    }
}

/// Removes the stages of workers that were killed. The next job tries again.
pub fn remove_abandoned_stages(task: &Task) {
    let locations = task.locations().into_iter().filter(|location| location.is_valid());
    for entry in locations.flat_map(|location| fs::read_dir(location.all_copies())).flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with("_stage-")
            && let Ok(directory) = File::open(entry.path())
            && directory.try_lock().is_ok()
            && is_linked(&directory).unwrap_or(false)
        {
            let _ = remove_tree(&entry.path());
        }
    }
}

pub(crate) fn staged_path(stage: &Path, stamp: &FileStamp) -> PathBuf {
    stage.join(format!("{}-{}", stamp.device, stamp.inode))
}

pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(4096).all(|page| page == &[0; 4096][..page.len()])
}

/// Writes each run of differing pieces with one call.
fn write_differences(copy: &File, offset: u64, wanted: &[u8], present: &[u8]) -> io::Result<()> {
    let differs: Vec<bool> = wanted.chunks(PIECE_BYTES).zip(present.chunks(PIECE_BYTES)).map(|(a, b)| a != b).collect();
    let mut start = 0;
    for run in differs.chunk_by(|a, b| a == b) {
        let end = wanted.len().min(start + run.len() * PIECE_BYTES);
        if run[0] {
            copy.write_all_at(&wanted[start..end], offset + start as u64)?;
        }
        start = end;
    }
    Ok(())
}

/// The end of the hole at `offset`.
fn next_data(file: &File, offset: u64) -> io::Result<u64> {
    match rustix::fs::seek(file, SeekFrom::Data(offset)) {
        Err(Errno::NXIO) => Ok(u64::MAX),
        found => Ok(found?),
    }
}
