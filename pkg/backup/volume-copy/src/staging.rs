//! A job's directory for the files in use. Each copy is named after its inode, so a rename or a hard link costs nothing.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Instant;

use component_base::cleanup::remove_tree;
use rustix::fs::SeekFrom;
use rustix::io::Errno;
use volume_api::job::Task;
use volume_api::location::{COPIES, VolumeLocation};
use volume_api::room::RoomNeed;

use crate::directory::{is_linked, lock_directory};
use crate::entry::FileStamp;
use crate::error::{AtPath as _, Result};
use crate::fingerprint::BLOCK_BYTES;
use crate::freezer;
use crate::room::{RoomGuard, measure};

/// Small enough for the CPU's cache.
pub(crate) const READ_BYTES: usize = 128 << 10;
/// Enough for the list of a few hundred thousand files.
const ROOM_MIN: RoomNeed = RoomNeed { bytes: 64 << 20, inodes: 16 };
const PREFIX: &str = "_stage-";
const MEMORY: &str = "/dev/shm";
const PREFIX_IN_MEMORY: &str = "coracle-stage-";

/// A file of the volume, as a walk has found it.
pub(crate) struct FileInUse {
    pub file: File,
    pub stamp: FileStamp,
    /// For messages.
    pub path: PathBuf,
}

impl FileInUse {
    /// Fills the buffer, with zeros after the end.
    pub fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<()> {
        let wanted = self.stamp.size.saturating_sub(offset).min(buffer.len() as u64) as usize;
        let mut done = 0;
        while done < wanted {
            match self.file.read_at(&mut buffer[done..wanted], offset + done as u64) {
                // A running pod has truncated it.
                Ok(0) => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                count => done += count.at("read", &self.path)?,
            }
        }
        buffer[done..].fill(0);
        Ok(())
    }
}

/// Dropping it removes the copies.
pub(crate) struct Stage {
    pub path: PathBuf,
    pub room: RoomGuard,
    _lock: File,
}

/// Nothing is written beside a hand-written volume.
fn root_for<'a>(location: &'a VolumeLocation, scratch: &'a Path) -> &'a Path {
    if location.is_hand_written() { scratch } else { &location.root }
}

impl Stage {
    /// A full disk is when people need a backup or a move most, so its stage is in memory.
    pub fn new(location: &VolumeLocation, purpose: &str, scratch: &Path) -> Result<Self> {
        let root = root_for(location, scratch);
        let disk = measure(root).room;
        let (room, path) = if disk.check(RoomNeed { bytes: ROOM_MIN.bytes.min(disk.reserve()), ..ROOM_MIN }).is_ok() {
            let parent = root.join(COPIES);
            (RoomGuard::new(&parent), parent.join(format!("{PREFIX}{purpose}-{:.200}", location.volume)))
        } else {
            let memory = Path::new(MEMORY);
            let directory = tempfile::TempDir::with_prefix_in(PREFIX_IN_MEMORY, memory).at("write to", memory)?;
            (RoomGuard::in_memory(memory, root), directory.keep())
        };

        let stage = Self { _lock: lock_directory(&path).at("create", &path)?, room, path };
        stage.clear()?;
        Ok(stage)
    }

    pub fn clear(&self) -> Result<()> {
        self.room.reset();
        let mut entries = fs::read_dir(&self.path).at("clear", &self.path)?;
        entries.try_for_each(|entry| remove_tree(&entry?.path())).at("clear", &self.path)
    }

    /// Whether a copy would share its blocks with the file, as on XFS and btrfs.
    pub fn can_share(&self, file: &File) -> bool {
        tempfile::tempfile_in(&self.path).is_ok_and(|copy| rustix::fs::ioctl_ficlone(&copy, file).is_ok())
    }

    /// Makes the copy equal to the file.
    pub fn update(&self, source: &FileInUse, deadline: Option<Instant>) -> Result<()> {
        const ACTION: &str = "stage a copy of";
        let FileInUse { file, stamp, path } = source;
        self.room.take_file()?;
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let copy = options.open(staged_path(&self.path, stamp)).at(ACTION, path)?;
        copy.set_len(stamp.size).at(ACTION, path)?;
        if rustix::fs::ioctl_ficlone(&copy, file).is_ok() {
            return Ok(());
        }

        if stamp.size > READ_BYTES as u64 {
            let allocated = |file: &File| file.metadata().map(|it| it.blocks() * 512).at(ACTION, path);
            self.room.check(RoomNeed { bytes: allocated(file)?.saturating_sub(allocated(&copy)?), inodes: 0 })?;
        }

        let size = (stamp.size as usize).min(READ_BYTES);
        let mut wanted = vec![0; size];
        let mut present = vec![0; size];
        let mut offset = 0;
        while offset < stamp.size {
            freezer::check_deadline(deadline)?;
            let length = size.min((stamp.size - offset) as usize);
            let count = file.read_at(&mut wanted[..length], offset).at(ACTION, path)?;
            if count == 0 {
                // A running pod has truncated it.
                break;
            }

            copy.read_exact_at(&mut present[..count], offset).at(ACTION, path)?;
            self.write_differences(&copy, offset, &wanted[..count], &present[..count])?;
            offset += count as u64;
            if is_zero(&wanted[..count]) {
                offset = next_data(file, offset).at(ACTION, path)?.min(next_data(&copy, offset).at(ACTION, path)?);
            }
        }
        Ok(())
    }

    /// Writes each run of differing blocks with one call.
    fn write_differences(&self, copy: &File, offset: u64, wanted: &[u8], present: &[u8]) -> Result<()> {
        let pairs = wanted.chunks(BLOCK_BYTES).zip(present.chunks(BLOCK_BYTES));
        let differs: Vec<bool> = pairs.map(|(a, b)| a != b).collect();
        let mut start = 0;
        for run in differs.chunk_by(|a, b| a == b) {
            let end = wanted.len().min(start + run.len() * BLOCK_BYTES);
            if run[0] {
                self.room.take_bytes(end - start)?;
                copy.write_all_at(&wanted[start..end], offset + start as u64).at("write to", &self.path)?;
            }
            start = end;
        }
        Ok(())
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        // The next job tries again.
        let _ = remove_tree(&self.path);
    }
}

/// Removes the stages of workers that were killed. The next job tries again.
pub fn remove_abandoned_stages(task: &Task, scratch: &Path) {
    for location in task.locations().into_iter().filter(|location| location.is_valid()) {
        remove_unlocked(&root_for(location, scratch).join(COPIES), PREFIX);
    }
    remove_unlocked(Path::new(MEMORY), PREFIX_IN_MEMORY);
}

fn remove_unlocked(parent: &Path, prefix: &str) {
    let is_own = |found: fs::Metadata| found.is_dir() && found.uid() == rustix::process::geteuid().as_raw();
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(prefix)
            && entry.metadata().is_ok_and(is_own)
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

/// The end of the hole at `offset`.
pub(crate) fn next_data(file: &File, offset: u64) -> io::Result<u64> {
    match rustix::fs::seek(file, SeekFrom::Data(offset)) {
        Err(Errno::NXIO) => Ok(u64::MAX),
        found => Ok(found?),
    }
}
