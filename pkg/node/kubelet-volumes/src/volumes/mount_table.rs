//! Reads the mount table, and removes directories without ever touching mounted data.

use std::collections::HashSet;
use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use component_base::mountinfo::{self, Mount, mounts};
use rustix::fs::{AtFlags, CWD, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use rustix::mount::MountPropagationFlags;
use sorting::Sort as _;

/// The mount points at and below `directory`, deepest first. A directory with two mounts appears twice.
pub fn mounts_below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut below = parse(&mountinfo::read()?, directory);
    below.sort_stable_by_key(|path| std::cmp::Reverse(path.components().count()));
    Ok(below)
}

fn parse(table: &str, directory: &Path) -> Vec<PathBuf> {
    mounts(table).map(|mount| mount.at).filter(|path| path.starts_with(directory)).collect()
}

pub fn is_mounted(path: &Path) -> bool {
    mountinfo::read().is_ok_and(|table| parse(&table, path).iter().any(|at| at == path))
}

/// The mount that contains `path`, and the path within its file system.
fn place<'t>(table: &'t str, path: &Path) -> io::Result<(Mount<'t>, PathBuf)> {
    // If two mounts have the same mount point, the later one hides the other.
    let holding = mounts(table).filter(|mount| path.starts_with(&mount.at));
    let mount = holding.max_by_key(|mount| mount.at.components().count());
    let mount = mount.ok_or_else(|| io::Error::other("the directory is on no file system"))?;
    let place = mount.root.join(path.strip_prefix(&mount.at).map_err(io::Error::other)?);
    Ok((mount, place))
}

/// The mount points below `directory` that show the same files as `path`.
pub fn binds_of(path: &Path, directory: &Path) -> io::Result<Vec<PathBuf>> {
    let path = path.canonicalize()?;
    let table = mountinfo::read()?;
    let (mount, place) = place(&table, &path)?;
    let same = |one: &Mount<'_>| one.device == mount.device && one.root == place && one.at.starts_with(directory);
    Ok(mounts(&table).filter(same).map(|one| one.at).collect())
}

/// Makes mounts below `directory` visible on the whole node, wherever they are created. systemd configures machines like
/// that by default.
pub fn share(directory: &Path) -> io::Result<()> {
    let table = mountinfo::read()?;
    let (mount, _) = place(&table, directory)?;
    if mount.is_shared {
        return Ok(());
    }
    tracing::info!(mount = %mount.at.display(), "sharing mount, because a container requires it");
    Ok(rustix::mount::mount_change(&mount.at, MountPropagationFlags::SHARED)?)
}

/// Whether a directory, or anything in it, is mounted anywhere, including in containers, or contains a mount.
pub fn is_mounted_anywhere(directory: &Path) -> io::Result<bool> {
    let own = mountinfo::read()?;
    let (below, place) = place(&own, directory)?;
    let uses = |table: &str| mounts(table).any(|one| one.device == below.device && one.root.starts_with(&place));
    if uses(&own) || mounts(&own).any(|mount| mount.at.starts_with(directory)) {
        return Ok(true);
    }
    // Each container has its own mount table.
    let mut seen = HashSet::new();
    for process in std::fs::read_dir("/proc")?.flatten() {
        let process = process.path();
        let Ok(namespace) = std::fs::read_link(process.join("ns/mnt")) else { continue };
        if seen.insert(namespace) && mountinfo::read_of(&process).is_ok_and(|table| uses(&table)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Unmounts everything at and below `directory`, without waiting for servers that do not respond.
pub fn unmount_below(directory: &Path) -> io::Result<()> {
    for path in mounts_below(directory)? {
        rustix::mount::unmount(&path, rustix::mount::UnmountFlags::DETACH)?;
    }
    Ok(())
}

/// Removes a directory with its contents. Fails if there is a mount inside, and never touches the mounted files, which may
/// belong to a claim.
///
/// Nested directories are moved to the top before their parent is removed, so the depth is unlimited.
pub fn remove_tree(directory: &Path) -> io::Result<()> {
    if is_mounted(directory) {
        return Err(Errno::BUSY.into());
    }
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let top = match rustix::fs::openat(CWD, directory, flags, Mode::empty()) {
        Err(Errno::NOENT) => return Ok(()),
        // A symbolic link or a file.
        Err(Errno::NOTDIR | Errno::LOOP) => return std::fs::remove_file(directory),
        opened => opened?,
    };
    loop {
        let names = names(&top)?;
        if names.is_empty() {
            break;
        }
        for name in names {
            remove(&top, &name)?;
        }
    }
    std::fs::remove_dir(directory)
}

/// Removes one entry of `top`. If it is a directory, its subdirectories become entries of `top`.
fn remove(top: &OwnedFd, name: &CStr) -> io::Result<()> {
    if unlink(top, name)? {
        return Ok(());
    }
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let here = ResolveFlags::BENEATH | ResolveFlags::NO_XDEV;
    let directory = rustix::fs::openat2(top, name, flags, Mode::empty(), here)?;
    for entry in names(&directory)? {
        if !unlink(&directory, &entry)? {
            let fresh = format!(".removed-{:016x}", rand::random::<u64>());
            rustix::fs::renameat(&directory, &entry, top, fresh)?;
        }
    }
    Ok(rustix::fs::unlinkat(top, name, AtFlags::REMOVEDIR)?)
}

/// Returns false for a directory.
fn unlink(directory: &OwnedFd, name: &CStr) -> io::Result<bool> {
    match rustix::fs::unlinkat(directory, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(true),
        Err(Errno::ISDIR) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn names(directory: &OwnedFd) -> io::Result<Vec<CString>> {
    let mut names = Vec::new();
    for entry in rustix::fs::Dir::read_from(directory)? {
        let name = entry?.file_name().to_owned();
        if !matches!(name.to_bytes(), b"." | b"..") {
            names.push(name);
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_are_read_as_the_kernel_writes_them() {
        let table = "29 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
                     30 29 0:5 / /pods/u/a\\040b rw - tmpfs tmpfs rw\n\
                     31 29 0:6 / /pods/under rw - tmpfs tmpfs rw\n";
        assert_eq!(parse(table, Path::new("/pods/u")), [PathBuf::from("/pods/u/a b")]);
    }

    #[test]
    fn mounted_directories_are_told_from_others() {
        let root = tempfile::tempdir().expect("a directory");
        assert!(!is_mounted_anywhere(root.path()).expect("read"));
        assert!(is_mounted_anywhere(Path::new("/proc")).expect("read"));
    }

    #[test]
    fn trees_of_any_depth_go_and_links_lead_nowhere() {
        let root = tempfile::tempdir().expect("a directory");
        let outside = root.path().join("outside");
        let tree = root.path().join("tree");
        std::fs::create_dir_all(&outside).expect("a directory");
        std::fs::write(outside.join("kept"), "x").expect("written");
        let deep = (0..300).fold(tree.clone(), |path, _| path.join("deeper"));
        std::fs::create_dir_all(&deep).expect("folders");
        std::fs::write(deep.join("file"), "x").expect("written");
        std::os::unix::fs::symlink(&outside, tree.join("deeper/link")).expect("a link");
        remove_tree(&tree).expect("removed");
        assert!(!tree.exists() && outside.join("kept").exists());
        remove_tree(&tree).expect("gone already");
        let link = root.path().join("link");
        std::os::unix::fs::symlink(&outside, &link).expect("a link");
        remove_tree(&link).expect("removed");
        assert!(!link.is_symlink() && outside.join("kept").exists());
    }
}
