//! Decides which directory has the path of a volume. Directories are only renamed, and each function can be repeated after
//! a crash at any point.

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use component_base::cleanup::remove_tree;
use component_base::durable;
use jiff::Timestamp;
use rustix::fs::{AtFlags, CWD, FileType, Mode, RenameFlags};
use rustix::io::Errno;
use volume_api::location::{DISPLACED, VolumeLocation};
use volume_api::stamp::DataStamp;

use crate::directory::{create_private_directory, lock_directory};
use crate::error::{AtPath as _, Error, Result, unless_missing};
use crate::hand_written;
use crate::stamps::{DataPlace, emptiness, is_directory, lock_root, unless_lost};
use crate::unpack::UnpackedState;
use crate::walk::{DIRECTORY, NO_LINKS};

/// The start of the file that takes the place of a directory.
const LEFT: &str = "This volume has left the node.";

/// The place of a volume in its parent directory, which was opened without following a link below the root.
struct VolumeSlot<'a> {
    location: &'a VolumeLocation,
    parent: OwnedFd,
    name: &'a Path,
    path: PathBuf,
}

impl<'a> VolumeSlot<'a> {
    fn open(location: &'a VolumeLocation, creates: bool) -> io::Result<Self> {
        let (between, name) = location.split();
        if location.is_hand_written() {
            if creates {
                fs::create_dir_all(between)?;
            }
            let parent = rustix::fs::open(between, DIRECTORY, Mode::empty())?;
            return Ok(Self { location, parent, name, path: location.path() });
        }

        if creates {
            create_private_directory(&location.root)?;
        }

        let mut parent = rustix::fs::open(&location.root, DIRECTORY, Mode::empty())?;
        for part in between {
            if creates {
                make_directory(&parent, part.as_ref(), 0o755)?;
            }
            parent = rustix::fs::openat2(&parent, part, DIRECTORY, Mode::empty(), NO_LINKS)?;
        }
        Ok(Self { location, parent, name, path: location.path() })
    }

    fn create(location: &'a VolumeLocation) -> Result<Self> {
        Self::open(location, true).at("open the parent of", &location.path())
    }

    /// `None` if the parent is missing, or its disk is dead.
    fn find(location: &'a VolumeLocation) -> Result<Option<Self>> {
        unless_lost(Self::open(location, false)).at("open the parent of", &location.path())
    }

    fn kind(&self) -> Result<Option<FileType>> {
        let stat = rustix::fs::statat(&self.parent, self.name, AtFlags::SYMLINK_NOFOLLOW).map_err(io::Error::from);
        Ok(unless_lost(stat).at("read", &self.path)?.map(|stat| FileType::from_raw_mode(stat.st_mode)))
    }

    /// A symbolic link or another file is the work of a person, and nothing here touches it.
    fn has_directory(&self) -> Result<bool> {
        match self.kind()? {
            Some(FileType::Directory) => Ok(true),
            None | Some(FileType::RegularFile) => Ok(false),
            Some(_) => Err(Error::NoDirectory(self.path.clone())),
        }
    }

    fn remove_placeholder(&self) -> Result<()> {
        if self.kind()? == Some(FileType::RegularFile) {
            // The user may have a file of this name. The text is missing if the disk was full.
            let start_of = |file: File| io::read_to_string(io::Read::take(file, LEFT.len() as u64));
            if self.location.is_hand_written()
                && !File::open(&self.path).and_then(start_of).is_ok_and(|start| LEFT.starts_with(&start))
            {
                return Err(Error::Occupied(self.path.clone()));
            }
            rustix::fs::unlinkat(&self.parent, self.name, AtFlags::empty()).at("remove", &self.path)?;
        }
        Ok(())
    }

    fn sync_with(&self, other: &Path) -> io::Result<()> {
        rustix::fs::fsync(&self.parent)?;
        durable::sync(other.parent().unwrap_or(other))
    }

    /// Swaps the directory for a file at one stroke. A `hostPath` volume would otherwise get a new, empty directory.
    fn move_to(&self, node: &str, id: &str) -> Result<()> {
        let live = DataPlace::live(self.location);
        let place = DataPlace::set_aside(self.location, id);
        let aside = &place.directory;
        let text = format!("{LEFT} Its directory was renamed to {}\n", aside.display());
        let swap = || -> io::Result<()> {
            create_private_directory(aside.parent().unwrap_or(aside))?;
            live.pass_to(&place, node)?;
            // People move volumes away from full disks, so the text is optional.
            if durable::write_private(aside, text.as_bytes()).is_err() {
                File::create(aside)?;
            }
            match rustix::fs::renameat_with(&self.parent, self.name, CWD, aside, RenameFlags::EXCHANGE) {
                // The file system cannot swap.
                Err(Errno::INVAL) => {
                    fs::remove_file(aside)?;
                    rustix::fs::renameat(&self.parent, self.name, CWD, aside)?;
                    durable::write_private(&self.path, text.as_bytes())?;
                }
                swapped => swapped?,
            }
            self.sync_with(aside)?;
            live.forget()
        };
        swap().at("set aside", &self.path)
    }

    /// Sets a directory in the slot aside under `id`. If that is taken, a number goes in front: the end has a meaning.
    fn vacate(&self, node: &str, id: &str) -> Result<()> {
        if !self.has_directory()? {
            return Ok(());
        }
        let mut free = id.to_owned();
        let mut number = 1;
        while self.location.set_aside(&free).is_dir() {
            number += 1;
            free = format!("{number}-{id}");
        }
        self.move_to(node, &free)
    }

    /// Gives `from` the path of the vacant slot.
    fn take(&self, from: &Path) -> Result<()> {
        self.remove_placeholder()?;
        rustix::fs::renameat(CWD, from, &self.parent, self.name).at("rename", from)?;
        self.sync_with(from).at("sync", &self.path)
    }
}

/// Leaves an existing directory as it is, and fails for any other file.
fn make_directory(parent: &OwnedFd, name: &Path, mode: u32) -> io::Result<()> {
    let mode = Mode::from_raw_mode(mode);
    let open = || rustix::fs::openat2(parent, name, DIRECTORY, Mode::empty(), NO_LINKS);
    match rustix::fs::mkdirat(parent, name, mode) {
        Err(Errno::EXIST) => return Ok(open().map(drop)?),
        made => made?,
    }
    // The umask may have removed permissions.
    rustix::fs::fchmod(open()?, mode)?;
    Ok(rustix::fs::fsync(parent)?)
}

fn lock(location: &VolumeLocation) -> Result<Option<File>> {
    lock_root(&location.root).at("lock", &location.root)
}

/// Creates the volume's directory, writable for everyone.
pub fn create_directory(location: &VolumeLocation) -> Result<()> {
    let slot = VolumeSlot::create(location)?;
    make_directory(&slot.parent, slot.name, 0o777).at("create", &slot.path)
}

/// Removes the file that says that the volume has left.
pub fn remove_placeholder(location: &VolumeLocation) -> Result<()> {
    VolumeSlot::find(location)?.map_or(Ok(()), |slot| slot.remove_placeholder())
}

pub(crate) fn has_data(location: &VolumeLocation) -> Result<bool> {
    if location.is_hand_written() {
        return hand_written::has_data(location);
    }

    let Some(slot) = VolumeSlot::find(location)? else { return Ok(false) };
    Ok(slot.has_directory()? && emptiness(&slot.path).at("read", &slot.path)? == Some(false))
}

pub(crate) fn stamp(location: &VolumeLocation, node: &str, stamp: &DataStamp, creates: bool) -> Result<()> {
    // Only a restore writes beside a hand-written volume, for the directory that it sets aside.
    if location.is_hand_written() && !creates {
        return Ok(());
    }

    let _root = lock(location)?;
    let live = DataPlace::live(location);
    if !is_directory(&live.directory).at("read", &live.directory)? {
        if !creates {
            return Err(Error::NoDirectory(live.directory));
        }
        live.forget().at("remove", &live.file)?;
        remove_placeholder(location)?;
        create_directory(location)?;
    }

    let earlier = live.read().at("read", &live.file)?.and_then(|file| file.stamp);
    let stamp = earlier.map_or_else(|| stamp.clone(), |earlier| stamp.following(&earlier));
    live.write(&live.directory, node, Some(&stamp), Timestamp::now()).at("write", &live.file)
}

/// Notes that the node's repository has a complete standby copy of this instant.
pub(crate) fn stamp_copy(location: &VolumeLocation, node: &str, stamp: &DataStamp, time: Timestamp) -> Result<()> {
    let _root = lock(location)?;
    let copy = DataPlace::copy(location);
    copy.write(&copy.directory, node, Some(stamp), time).at("write", &copy.file)
}

/// The instant of the standby copy that the node reports.
pub(crate) fn stamped_copy(location: &VolumeLocation) -> Result<Option<Timestamp>> {
    let copy = DataPlace::copy(location);
    Ok(copy.read().at("read", &copy.file)?.map(|file| file.time))
}

/// Returns the new path, unless the volume has no directory here. Running pods keep their mounts; no other can get one.
pub(crate) fn set_aside(location: &VolumeLocation, node: &str, id: &str) -> Result<Option<PathBuf>> {
    if hand_written::is_fixed(location) {
        return hand_written::require_fillable(location).map(|()| None);
    }

    let _root = lock(location)?;
    let aside = location.set_aside(id);
    if !is_directory(&aside).at("read", &aside)?
        && let Some(slot) = VolumeSlot::find(location)?
        && slot.has_directory()?
        // The kernel may still know a directory of a dead disk.
        && emptiness(&slot.path).at("read", &slot.path)?.is_some()
    {
        slot.move_to(node, id)?;
    }
    is_directory(&aside).at("read", &aside)?.then(|| aside.canonicalize().at("read", &aside)).transpose()
}

pub(crate) fn put_back(location: &VolumeLocation, node: &str, id: &str) -> Result<()> {
    let _root = lock(location)?;
    if hand_written::is_fixed(location) {
        hand_written::undo_fill(location, &format!("{id}{DISPLACED}"))?;
    }

    let live = DataPlace::live(location);
    let aside = DataPlace::set_aside(location, id);
    if is_directory(&aside.directory).at("read", &aside.directory)? {
        let slot = VolumeSlot::create(location)?;
        slot.vacate(node, &format!("{id}-undone"))?;
        aside.pass_to(&live, node).at("write", &live.file)?;
        slot.take(&aside.directory)?;
    } else {
        // The placeholder of a swap that did not happen.
        unless_missing(fs::remove_file(&aside.directory)).at("remove", &aside.directory)?;
    }
    live.take_back(&aside).at("remove", &aside.file)
}

/// Returns whether a directory was set aside under `id`.
pub(crate) fn activate(
    location: &VolumeLocation,
    node: &str,
    id: &str,
    time: Timestamp,
    stamp: Option<&DataStamp>,
) -> Result<bool> {
    let _copies = lock_directory(&location.copies()).at("open", &location.copies())?;
    let _root = lock(location)?;
    let slot = VolumeSlot::create(location)?;
    let live = DataPlace::live(location);
    let stamp_as_live = |directory: &Path| live.write(directory, node, stamp, Timestamp::now()).at("write", &live.file);

    // Tells a repetition that the directory in the slot is this copy.
    let mark = location.copies().join("activated");
    if hand_written::is_fixed(location) {
        hand_written::fill(location, time, id)?;
    } else if UnpackedState::complete_in(location)? == Some(time) {
        // The volume's own data is set aside by now.
        if location.is_hand_written() && slot.has_directory()? && hand_written::has_data(location)? {
            return Err(Error::Occupied(slot.path));
        }
        durable::write_private(&mark, id.as_bytes()).map_err(|error| error.cause).at("write", &mark)?;
        slot.vacate(node, id)?;
        stamp_as_live(&location.unpacked())?;
        slot.take(&location.unpacked())?;
    } else if unless_lost(fs::read(&mark)).at("read", &mark)?.is_some_and(|marked| marked == id.as_bytes())
        && slot.has_directory()?
    {
        stamp_as_live(&slot.path)?;
    } else {
        return Err(Error::NoCopy(time));
    }
    let aside = location.set_aside(id);
    is_directory(&aside).at("read", &aside)
}

pub(crate) fn remove_copies(location: &VolumeLocation) -> Result<()> {
    if hand_written::is_fixed(location) {
        hand_written::remove_remains(location)?;
    }

    let copies = location.copies();
    // First, so that a half-removed directory never counts as whole.
    let forgotten = remove_tree(&copies.join("copy.json")).and_then(|()| DataPlace::copy(location).forget());
    forgotten.and_then(|()| remove_tree(&copies)).at("remove", &copies)
}

pub(crate) fn remove_set_aside(location: &VolumeLocation, id: &str) -> Result<()> {
    let aside = DataPlace::set_aside(location, id);
    let name = aside.directory.file_name().unwrap_or_default().to_string_lossy();
    let hidden = aside.directory.with_file_name(format!(".{name}"));
    let remove = || {
        let root = lock_root(&location.root)?;
        // No report lists a half-removed directory under this name. If the disk is too full for it, the old one has to do.
        let _ = durable::rename(&aside.directory, &hidden);
        aside.forget()?;
        drop(root);
        remove_tree(&hidden).and_then(|()| remove_tree(&aside.directory))
    };
    remove().at("remove", &aside.directory)?;
    remove_placeholder(location)
}
