//! Decides which directory has the path of a volume. Directories are only renamed, and each function can be repeated after
//! a crash at any point.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use component_base::durable;
use jiff::Timestamp;
use rustix::fs::{AtFlags, CWD, FileType, Mode, RenameFlags};
use rustix::io::Errno;
use volume_api::location::VolumeLocation;

use crate::directory::{create_private_directory, lock_directory, remove_any};
use crate::error::{AtPath as _, Error, Result, unless_missing};
use crate::unpack::UnpackedState;
use crate::walk::{DIRECTORY, NO_LINKS};

/// The place of a volume in its parent directory, which was opened without following a link below the root.
struct VolumeSlot<'a> {
    parent: OwnedFd,
    name: &'a Path,
    path: PathBuf,
}

impl<'a> VolumeSlot<'a> {
    fn open(location: &'a VolumeLocation) -> Result<Self> {
        let (between, name) = location.split();
        let open = || -> io::Result<OwnedFd> {
            create_private_directory(&location.root)?;
            let mut parent = rustix::fs::open(&location.root, DIRECTORY, Mode::empty())?;
            for part in between {
                match rustix::fs::mkdirat(&parent, part, Mode::from_raw_mode(0o755)) {
                    Err(Errno::EXIST) => {}
                    made => made.and_then(|()| rustix::fs::fsync(&parent))?,
                }
                parent = rustix::fs::openat2(&parent, part, DIRECTORY, Mode::empty(), NO_LINKS)?;
            }
            Ok(parent)
        };
        Ok(Self { parent: open().at("open the parent of", &location.path())?, name, path: location.path() })
    }

    fn kind(&self) -> Result<Option<FileType>> {
        let stat = rustix::fs::statat(&self.parent, self.name, AtFlags::SYMLINK_NOFOLLOW).map_err(io::Error::from);
        Ok(unless_missing(stat).at("read", &self.path)?.map(|stat| FileType::from_raw_mode(stat.st_mode)))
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
            rustix::fs::unlinkat(&self.parent, self.name, AtFlags::empty()).at("remove", &self.path)?;
        }
        Ok(())
    }

    fn sync_with(&self, other: &Path) -> io::Result<()> {
        rustix::fs::fsync(&self.parent)?;
        durable::sync(other.parent().unwrap_or(other))
    }

    /// Swaps the directory for a file at one stroke. A `hostPath` volume would otherwise get a new, empty directory.
    fn move_to(&self, aside: &Path) -> Result<()> {
        let text = format!("This volume has left the node. Its directory was renamed to {}\n", aside.display());
        let swap = || -> io::Result<()> {
            create_private_directory(aside.parent().unwrap_or(aside))?;
            // People move volumes away from full disks, so the text is optional.
            if durable::write_private(aside, text.as_bytes()).is_err() {
                fs::File::create(aside)?;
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
            self.sync_with(aside)
        };
        swap().at("set aside", &self.path)
    }

    /// Gives `from` the volume's path. Sets a directory there aside.
    fn take(&self, from: &Path, displaced: &Path) -> Result<()> {
        if self.has_directory()? {
            self.move_to(displaced)?;
        }
        self.remove_placeholder()?;
        rustix::fs::renameat(CWD, from, &self.parent, self.name).at("rename", from)?;
        self.sync_with(from).at("sync", &self.path)
    }
}

pub(crate) fn has_data(location: &VolumeLocation) -> Result<bool> {
    let path = location.path();
    Ok(VolumeSlot::open(location)?.has_directory()? && fs::read_dir(&path).at("read", &path)?.next().is_some())
}

/// Returns the new path, unless the volume has no directory here. Running pods keep their mounts; no other can get one.
pub(crate) fn set_aside(location: &VolumeLocation, id: &str) -> Result<Option<PathBuf>> {
    let aside = location.set_aside(id);
    let slot = VolumeSlot::open(location)?;
    if !aside.is_dir() && slot.has_directory()? {
        slot.move_to(&aside)?;
    }
    aside.is_dir().then(|| aside.canonicalize().at("read", &aside)).transpose()
}

pub(crate) fn put_back(location: &VolumeLocation, id: &str) -> Result<()> {
    let aside = location.set_aside(id);
    if aside.is_dir() {
        return VolumeSlot::open(location)?.take(&aside, &location.set_aside(&format!("{id}-undone")));
    }
    // The placeholder of a swap that did not happen.
    unless_missing(fs::remove_file(&aside)).map(drop).at("remove", &aside)
}

/// Returns whether a directory was set aside under `id`.
pub(crate) fn activate(location: &VolumeLocation, id: &str, time: Timestamp) -> Result<bool> {
    let _lock = lock_directory(&location.copies()).at("open", &location.copies())?;
    let slot = VolumeSlot::open(location)?;
    // Tells a repetition that the directory in the slot is this copy.
    let mark = location.copies().join("activated");
    if UnpackedState::read(location).complete == Some(time) {
        durable::write_private(&mark, id.as_bytes()).map_err(|error| error.cause).at("write", &mark)?;
        slot.take(&location.unpacked(), &location.set_aside(id))?;
    } else if !fs::read(&mark).is_ok_and(|marked| marked == id.as_bytes()) || !slot.has_directory()? {
        return Err(Error::NoCopy(time));
    }
    Ok(location.set_aside(id).is_dir())
}

pub(crate) fn remove_copies(location: &VolumeLocation) -> Result<()> {
    let copies = location.copies();
    // First, so that a half-removed directory never counts as whole.
    let forgotten = remove_any(&copies.join("copy.json"));
    forgotten.and_then(|()| remove_any(&copies)).at("remove", &copies)
}

pub(crate) fn remove_set_aside(location: &VolumeLocation, id: &str) -> Result<()> {
    let aside = location.set_aside(id);
    remove_any(&aside).at("remove", &aside)?;
    VolumeSlot::open(location)?.remove_placeholder()
}
