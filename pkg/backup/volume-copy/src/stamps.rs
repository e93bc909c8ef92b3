//! The files in `_stamps`. Each describes one directory, and counts only while that very directory is at its place.
//!
//! So a directory's file for its next place is written before the rename, and the old file is removed after it. A crash
//! between these steps leaves a file that does not count.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use apimachinery::json;
use component_base::durable;
use jiff::Timestamp;
use rustix::fs::{AtFlags, CWD, FileType, StatxFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use volume_api::location::{SET_ASIDE, STAMPS, VolumeLocation};
use volume_api::stamp::DataStamp;

use crate::directory::create_private_directory;
use crate::error::{is_full, unless_missing};

/// Turns the errors of a missing directory and of a dead disk into `None`. Others, such as a lack of memory, say nothing
/// about the data.
pub(crate) fn unless_lost<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    const MISSING: [Errno; 4] = [Errno::NOENT, Errno::NOTDIR, Errno::NAMETOOLONG, Errno::LOOP];
    const DEAD: [Errno; 6] = [Errno::IO, Errno::NXIO, Errno::NODEV, Errno::STALE, Errno::UCLEAN, Errno::BADMSG];
    match outcome.as_ref().err().and_then(Errno::from_io_error) {
        Some(errno) if MISSING.contains(&errno) || DEAD.contains(&errno) => Ok(None),
        _ => outcome.map(Some),
    }
}

/// `None` if there is no directory that can be read.
pub(crate) fn emptiness(directory: &Path) -> io::Result<Option<bool>> {
    unless_lost(fs::read_dir(directory).and_then(|mut entries| Ok(entries.next().transpose()?.is_none())))
}

/// Follows a symbolic link. A directory on a dead disk counts as none.
pub(crate) fn is_directory(path: &Path) -> io::Result<bool> {
    Ok(unless_lost(path.metadata())?.is_some_and(|found| found.is_dir()))
}

/// Until the result is dropped, nobody else reads or changes the stamps of this root. `None` if the root is lost.
pub fn lock_root(root: &Path) -> io::Result<Option<File>> {
    unless_lost(File::open(root).and_then(|root| root.lock().map(|()| root)))
}

/// Survives a rename and a reboot, but no copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct DirectoryIdentity {
    inode: u64,
    /// File systems reuse inodes. Seconds and nanoseconds, or zeros if the file system has no such time.
    born: (i64, u32),
}

impl DirectoryIdentity {
    /// Follows a symbolic link, as a mount does.
    fn of(path: &Path) -> io::Result<Option<Self>> {
        let wanted = StatxFlags::TYPE | StatxFlags::INO | StatxFlags::BTIME;
        let found = unless_lost(rustix::fs::statx(CWD, path, AtFlags::empty(), wanted).map_err(io::Error::from))?;
        let directory = found.filter(|it| FileType::from_raw_mode(it.stx_mode.into()) == FileType::Directory);
        Ok(directory.map(|it| Self { inode: it.stx_ino, born: (it.stx_btime.tv_sec, it.stx_btime.tv_nsec) }))
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StampFile {
    pub location: VolumeLocation,
    pub stamp: Option<DataStamp>,
    /// The instant of a copy. For other directories, the time of the write.
    pub time: Timestamp,
    /// The file was written when its directory was set aside. On a full disk it is only renamed.
    pub is_set_aside: bool,
    /// The writer. Nodes may share a file system.
    pub node: String,
    directory: DirectoryIdentity,
    /// The identity of `_stamps` itself.
    stamps: DirectoryIdentity,
    /// Somebody has copied the whole root, so that all identities have changed.
    #[serde(skip)]
    pub is_copied: bool,
}

impl StampFile {
    /// A damaged file counts as none.
    pub fn read(path: &Path) -> io::Result<Option<Self>> {
        Ok(unless_lost(fs::read(path))?.and_then(|text| json::from_slice(&text).ok()))
    }
}

/// A path that a volume's data can have, with the file of its stamp. The caller holds [`lock_root`].
pub(crate) struct DataPlace<'a> {
    location: &'a VolumeLocation,
    pub directory: PathBuf,
    pub file: PathBuf,
}

impl<'a> DataPlace<'a> {
    fn new(location: &'a VolumeLocation, directory: PathBuf, role: &str) -> Self {
        Self { location, directory, file: location.root.join(STAMPS).join(format!("{}_{role}", location.volume)) }
    }

    pub fn live(location: &'a VolumeLocation) -> Self {
        Self::new(location, location.path(), "live")
    }

    /// The repository has the copy also while the next one is being unpacked.
    pub fn copy(location: &'a VolumeLocation) -> Self {
        Self::new(location, location.repository(), "copy")
    }

    pub fn set_aside(location: &'a VolumeLocation, id: &str) -> Self {
        Self::new(location, location.set_aside(id), &format!("aside-{}", id.replace('/', "-")))
    }

    fn stamps(&self) -> PathBuf {
        self.location.root.join(STAMPS)
    }

    /// Whether there is a file, even if it is damaged or describes another directory.
    pub fn has_file(&self) -> io::Result<bool> {
        Ok(unless_lost(self.file.metadata())?.is_some())
    }

    pub fn read(&self) -> io::Result<Option<StampFile>> {
        self.read_for(&self.directory)
    }

    fn read_for(&self, directory: &Path) -> io::Result<Option<StampFile>> {
        let (Some(mut file), Some(found)) = (StampFile::read(&self.file)?, DirectoryIdentity::of(directory)?) else {
            return Ok(None);
        };
        file.is_copied = DirectoryIdentity::of(&self.stamps())? != Some(file.stamps);
        Ok((file.directory == found || file.is_copied).then_some(file))
    }

    /// Describes `directory`, which is at this place or about to be renamed to it.
    pub fn write(&self, directory: &Path, node: &str, stamp: Option<&DataStamp>, time: Timestamp) -> io::Result<()> {
        create_private_directory(&self.stamps())?;
        // A full disk has no room for it when the volume is to leave.
        create_private_directory(&self.location.root.join(SET_ASIDE))?;

        let identity = |path: &Path| DirectoryIdentity::of(path)?.ok_or(io::Error::from(io::ErrorKind::NotFound));
        let text = serde_json::to_vec(&StampFile {
            location: self.location.clone(),
            stamp: stamp.cloned(),
            time,
            is_set_aside: self.directory.starts_with(self.location.root.join(SET_ASIDE)),
            node: node.to_owned(),
            directory: identity(directory)?,
            stamps: identity(&self.stamps())?,
            is_copied: false,
        })?;
        match durable::write_private(&self.file, &text).map_err(|error| error.cause) {
            Err(error) if is_full(&error) && self.file.exists() => overwrite(&self.file, text),
            written => written,
        }
    }

    /// Prepares the rename of this place's directory. On a full disk the file itself goes ahead, and a repetition finds it
    /// there.
    pub fn pass_to(&self, next: &Self, node: &str) -> io::Result<()> {
        let own = self.read()?;
        if own.is_none() && next.read_for(&self.directory)?.is_some_and(|file| !file.is_copied) {
            return Ok(());
        }

        let stamp = own.as_ref().and_then(|file| file.stamp.as_ref());
        let passed = match next.write(&self.directory, node, stamp, Timestamp::now()) {
            Err(error) if is_full(&error) && own.is_some() => durable::rename(&self.file, &next.file),
            written => written,
        };
        match passed {
            Err(error) if is_full(&error) => next.forget(),
            passed => passed,
        }
    }

    /// Undoes [`Self::pass_to`] for a directory that was not renamed.
    pub fn take_back(&self, next: &Self) -> io::Result<()> {
        if self.read()?.is_none() && next.read_for(&self.directory)?.is_some_and(|file| !file.is_copied) {
            return durable::rename(&next.file, &self.file);
        }
        next.forget()
    }

    pub fn forget(&self) -> io::Result<()> {
        match unless_missing(fs::remove_file(&self.file))? {
            Some(()) => durable::sync(&self.stamps()),
            None => Ok(()),
        }
    }
}

/// Needs no new block. Spaces cover the rest of the old text.
fn overwrite(path: &Path, mut text: Vec<u8>) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    text.resize(text.len().max(file.metadata()?.len() as usize), b' ');
    file.write_all_at(&text, 0)?;
    file.sync_all()
}
