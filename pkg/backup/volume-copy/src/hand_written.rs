//! The directory of a hand-written volume. A restore renames it like any other, unless it is fixed: a mount point or a
//! link. A fixed one is only filled, if it is empty, from a copy that is unpacked inside it while no pod has it.

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use component_base::cleanup::remove_tree;
use component_base::durable;
use jiff::Timestamp;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags};
use serde::{Deserialize, Serialize};
use volume_api::inventory::{DataRole, HeldData};
use volume_api::job::UnpackTask;
use volume_api::location::{ROOT, VolumeLocation, is_for_data};

use crate::error::{AtPath as _, Error, Result, unless_missing};
use crate::unpack::UnpackedState;
use crate::walk::SourceTree;

/// A new file system has it.
const LOST_AND_FOUND: &str = "lost+found";

/// Follows links, as the mount of a pod does.
pub(crate) fn open(location: &VolumeLocation) -> Result<SourceTree> {
    let real = location.path().canonicalize().ok().filter(|path| is_for_data(path));
    let mut tree = SourceTree::open(&real.ok_or_else(|| Error::NoDirectory(location.path()))?, Path::new("."))?;
    tree.path = location.path();
    Ok(tree)
}

/// `None` for anything but a whole directory that can be read. Every node is asked, and has its own use for that path.
pub(crate) fn held(location: &VolumeLocation) -> Option<HeldData> {
    if FillRecord::read(location).ok()?.is_some_and(|fill| !fill.is_whole) {
        return None;
    }

    let born = open(location).ok()?.born();
    let is_empty = !has_data(location).ok()?;
    Some(HeldData { location: location.clone(), role: DataRole::Live, stamp: None, is_empty, born })
}

pub(crate) fn has_data(location: &VolumeLocation) -> Result<bool> {
    let path = location.path();
    for entry in unless_missing(fs::read_dir(&path)).at("read", &path)?.into_iter().flatten() {
        let name = entry.at("read", &path)?.file_name();
        if name != LOST_AND_FOUND && name != ROOT {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(crate) fn is_fixed(location: &VolumeLocation) -> bool {
    let path = &location.directory;
    let device = |path: &Path| path.metadata().map(|found| found.dev()).ok();
    let is_mount = || {
        let Ok(found) = rustix::fs::statx(CWD, path, AtFlags::empty(), StatxFlags::empty()) else { return false };
        found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT) || device(path) != path.parent().and_then(device)
    };
    location.is_hand_written() && (path.is_symlink() || is_mount())
}

pub(crate) fn require_fillable(location: &VolumeLocation) -> Result<()> {
    open(location)?;
    if has_data(location)? { Err(Error::Immovable(location.path())) } else { Ok(()) }
}

fn inside(location: &VolumeLocation) -> VolumeLocation {
    VolumeLocation { root: location.path().join(ROOT), ..location.clone() }
}

fn remove_inner_copy(location: &VolumeLocation) -> Result<()> {
    let root = inside(location).root;
    remove_tree(&root).at("remove", &root)
}

/// The task for a fixed directory. `None` for the first pass, during which a pod could still plant links there.
pub(crate) fn unpack_inside(task: &UnpackTask) -> Result<Option<UnpackTask>> {
    undo_unfinished_fill(&task.location)?;
    require_fillable(&task.location)?;
    if !task.is_urgent {
        return Ok(None);
    }

    remove_inner_copy(&task.location)?;
    Ok(Some(UnpackTask { location: inside(&task.location), ..task.clone() }))
}

/// What an operation moves into a fixed directory, so that a repetition can go on and a rollback can take it out again.
/// It is kept outside, where no pod can write.
#[derive(Serialize, Deserialize)]
struct FillRecord {
    id: String,
    /// With their inodes, which tell them from later files of the same names.
    entries: Vec<(OsString, u64)>,
    /// The owner, the group and the mode that the directory had.
    access: (u32, u32, u32),
    is_whole: bool,
}

impl FillRecord {
    fn path(location: &VolumeLocation) -> PathBuf {
        location.copies().join("filled")
    }

    fn read(location: &VolumeLocation) -> Result<Option<Self>> {
        let path = Self::path(location);
        let saved = crate::stamps::unless_lost(fs::read(&path)).at("read", &path)?;
        saved.map(|json| serde_json::from_slice(&json)).transpose().at("read", &path)
    }

    fn write(&self, location: &VolumeLocation) -> Result<()> {
        let path = Self::path(location);
        let json = serde_json::to_vec(self).at("write", &path)?;
        durable::write_private(&path, &json).map_err(|error| error.cause).at("write", &path)
    }

    fn of(id: &str, from: &Path, to: &Path) -> io::Result<Self> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            let name = entry.file_name();
            if unless_missing(to.join(&name).symlink_metadata())?.is_none() {
                entries.push((name, entry.metadata()?.ino()));
            }
        }
        Ok(Self { id: id.to_owned(), entries, access: access_of(to)?, is_whole: false })
    }

    fn move_in(&self, from: &Path, to: &Path) -> io::Result<()> {
        for (name, _) in &self.entries {
            if unless_missing(from.join(name).symlink_metadata())?.is_some() {
                fs::rename(from.join(name), to.join(name))?;
            }
        }
        set_access(to, access_of(from)?)
    }

    fn take_out(&self, directory: &Path) -> io::Result<()> {
        for (name, inode) in &self.entries {
            let path = directory.join(name);
            if unless_missing(path.symlink_metadata())?.is_some_and(|found| found.ino() == *inode) {
                remove_tree(&path)?;
            }
        }
        set_access(directory, self.access)
    }

    fn undo(mut self, location: &VolumeLocation) -> Result<()> {
        if std::mem::take(&mut self.is_whole) {
            self.write(location)?;
        }
        self.take_out(&location.path()).at("empty", &location.path())?;
        remove_inner_copy(location)?;

        let path = Self::path(location);
        fs::remove_file(&path).and_then(|()| durable::sync(&location.copies())).at("remove", &path)
    }
}

fn access_of(directory: &Path) -> io::Result<(u32, u32, u32)> {
    directory.metadata().map(|found| (found.uid(), found.gid(), found.mode()))
}

fn set_access(directory: &Path, (owner, group, mode): (u32, u32, u32)) -> io::Result<()> {
    std::os::unix::fs::chown(directory, Some(owner), Some(group))?;
    fs::set_permissions(directory, Permissions::from_mode(mode))?;
    durable::sync(directory)
}

/// Moves the entries of the inner copy up.
pub(crate) fn fill(location: &VolumeLocation, time: Timestamp, id: &str) -> Result<()> {
    let (from, to) = (inside(location).unpacked(), location.path());
    let mut fill = match FillRecord::read(location)?.filter(|fill| fill.id == id) {
        Some(fill) if fill.is_whole => return remove_inner_copy(location),
        _ if UnpackedState::complete_in(&inside(location))? != Some(time) => return Err(Error::NoCopy(time)),
        Some(begun) => begun,
        None => {
            require_fillable(location)?;
            FillRecord::of(id, &from, &to).at("read", &from)?
        }
    };

    fill.write(location)?;
    fill.move_in(&from, &to).at("fill", &to)?;
    fill.is_whole = true;
    fill.write(location)?;
    remove_inner_copy(location)
}

/// Empties the directory again after [`fill`] with this ID. No pod has got it since.
pub(crate) fn undo_fill(location: &VolumeLocation, id: &str) -> Result<()> {
    FillRecord::read(location)?.filter(|fill| fill.id == id).map_or(Ok(()), |fill| fill.undo(location))
}

fn undo_unfinished_fill(location: &VolumeLocation) -> Result<()> {
    FillRecord::read(location)?.filter(|fill| !fill.is_whole).map_or(Ok(()), |fill| fill.undo(location))
}

/// Removes what a failed restore has left in a fixed directory.
pub(crate) fn remove_remains(location: &VolumeLocation) -> Result<()> {
    undo_unfinished_fill(location)?;
    remove_inner_copy(location)
}
