//! The directory of a hand-written volume. A restore renames it like any other, unless it is fixed: a mount point or a
//! link. A fixed one is only filled, if it is empty, from a copy that is unpacked inside it while no pod has it.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use component_base::cleanup::remove_tree;
use component_base::durable;
use jiff::Timestamp;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags};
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

/// `None` for anything but a directory that can be read. Every node is asked, and has its own use for that path.
pub(crate) fn held(location: &VolumeLocation) -> Option<HeldData> {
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

pub(crate) fn remove_inner_copy(location: &VolumeLocation) -> Result<()> {
    let root = inside(location).root;
    remove_tree(&root).at("remove", &root)
}

/// The task for a fixed directory. `None` for the first pass, during which a pod could still plant links there.
pub(crate) fn unpack_inside(task: &UnpackTask) -> Result<Option<UnpackTask>> {
    require_fillable(&task.location)?;
    if !task.is_urgent {
        return Ok(None);
    }

    remove_inner_copy(&task.location)?;
    Ok(Some(UnpackTask { location: inside(&task.location), ..task.clone() }))
}

/// Moves the entries of the inner copy up. `mark` tells a repetition that the operation `id` has begun with that.
pub(crate) fn fill(location: &VolumeLocation, time: Timestamp, mark: &Path, id: &str) -> Result<()> {
    let has_begun = fs::read(mark).is_ok_and(|marked| marked == id.as_bytes());
    let inner = inside(location);
    if UnpackedState::read(&inner).complete == Some(time) {
        if !has_begun {
            require_fillable(location)?;
            durable::write_private(mark, id.as_bytes()).map_err(|error| error.cause).at("write", mark)?;
        }
        move_entries(&inner.unpacked(), &location.path()).at("fill", &location.path())?;
    } else if !has_begun {
        return Err(Error::NoCopy(time));
    }
    remove_inner_copy(location)
}

fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        let is_there = (name == LOST_AND_FOUND || name == ROOT) && to.join(&name).exists();
        if !is_there {
            fs::rename(from.join(&name), to.join(&name))?;
        }
    }

    let top = from.metadata()?;
    std::os::unix::fs::chown(to, Some(top.uid()), Some(top.gid()))?;
    fs::set_permissions(to, top.permissions())?;
    durable::sync(to)
}
