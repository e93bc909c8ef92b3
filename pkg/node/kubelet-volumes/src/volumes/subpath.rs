//! Mounts a subPath of a volume. The kernel resolves the path without leaving the volume, so that a container cannot
//! reach the node's files by planting symbolic links.

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Component, Path, PathBuf};

use component_base::cleanup::{Unmount, unmount_below};
use rustix::fs::{AtFlags, CWD, Mode, OFlags, ResolveFlags};

use super::atomic_writer::MOUNT_POINT;
use super::{VolumeError, io_error};

/// Bind-mounts `<source>/<path>` at `target`, creating a missing directory, and returns the path to mount from.
pub fn bind(source: &Path, path: &str, target: &Path) -> Result<PathBuf, VolumeError> {
    let plain = Path::new(path).components().all(|c| matches!(c, Component::Normal(_) | Component::CurDir));
    if !plain {
        return Err(VolumeError::BadPath(path.to_owned()));
    }
    let root = open(CWD, source, OFlags::PATH | OFlags::DIRECTORY, ResolveFlags::empty());
    let root = root.map_err(io_error("opening the volume"))?;
    let part = open_or_make(&root, &without_links(source, path))
        .map_err(io_error(format!("failed to prepare subPath {path:?}")))?;
    // If the container is restarting, the old mount has the disks that were mounted below it meanwhile.
    let identity = |file: rustix::fs::Stat| (file.st_dev, file.st_ino);
    if rustix::fs::lstat(target).is_ok_and(|old| rustix::fs::fstat(&part).map(identity) == Ok(identity(old))) {
        return Ok(target.to_owned());
    }

    // Otherwise it shows a file that has been replaced, or is stale.
    unmount_below(target, Unmount::Lazily).map_err(io_error("unmounting the old subPath"))?;
    make_target(&part, target).map_err(io_error("making the mount point"))?;
    let opened = format!("/proc/self/fd/{}", part.as_raw_fd());
    rustix::mount::mount_bind(opened, target).map_err(|e| io_error("binding the subPath")(e.into()))?;
    Ok(target.to_owned())
}

/// Opens a regular file of a volume for reading. A container may have put a pipe or a device in its place.
pub fn open_file_inside(volume: &Path, path: &str) -> io::Result<std::fs::File> {
    let root = open(CWD, volume, OFlags::PATH | OFlags::DIRECTORY, ResolveFlags::empty())?;
    let found = open(&root, Path::new(&without_links(volume, path)), OFlags::PATH, INSIDE)?;
    if !rustix::fs::FileType::from_raw_mode(rustix::fs::fstat(&found)?.st_mode).is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    std::fs::File::open(format!("/proc/self/fd/{}", found.as_raw_fd()))
}

/// Replaces the links in the existing part of `path` if they end inside the volume, because the kernel refuses all
/// absolute ones. The result is still opened with [`INSIDE`], so a link that changes meanwhile cannot lead out.
fn without_links(volume: &Path, path: &str) -> String {
    let resolve = |head: &Path| {
        let real = volume.join(head).canonicalize().ok()?;
        let rest = Path::new(path).strip_prefix(head).ok()?;
        let inside = Path::new(".").join(real.strip_prefix(volume.canonicalize().ok()?).ok()?);
        Some(inside.components().chain(rest.components()).collect::<PathBuf>().to_str()?.to_owned())
    };
    Path::new(path).ancestors().find_map(resolve).unwrap_or_else(|| path.to_owned())
}

fn open(at: impl std::os::fd::AsFd, path: &Path, flags: OFlags, resolve: ResolveFlags) -> io::Result<OwnedFd> {
    Ok(rustix::fs::openat2(at, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve)?)
}

/// Follows symbolic links only within the volume, because ConfigMap volumes consist of such links.
const INSIDE: ResolveFlags = ResolveFlags::BENEATH.union(ResolveFlags::NO_MAGICLINKS);

fn open_or_make(root: &OwnedFd, path: &str) -> io::Result<OwnedFd> {
    // New directories get the volume's mode, so that whoever may write to the volume may write to them.
    open_or_make_with(root, path, Mode::from_raw_mode(rustix::fs::fstat(root)?.st_mode))
}

fn open_or_make_with(root: &OwnedFd, path: &str, mode: Mode) -> io::Result<OwnedFd> {
    match open(root, Path::new(path), OFlags::PATH, INSIDE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        outcome => return outcome,
    }
    // Opens each component relative to its parent, so that nothing is created outside of the volume.
    let mut at = open(root, Path::new("."), OFlags::PATH | OFlags::DIRECTORY, INSIDE)?;
    for part in Path::new(path).components() {
        let Component::Normal(name) = part else { continue };
        let name = Path::new(name);
        at = match open(&at, name, OFlags::PATH, INSIDE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                make_directory(&at, name, mode)?;
                open(&at, name, OFlags::PATH, INSIDE)?
            }
            outcome => outcome?,
        };
    }
    Ok(at)
}

fn make_directory(parent: &OwnedFd, name: &Path, mode: Mode) -> io::Result<()> {
    match rustix::fs::mkdirat(parent, name, mode) {
        Err(rustix::io::Errno::EXIST) => return Ok(()),
        outcome => outcome?,
    }
    // The umask has taken bits away.
    let made = open(parent, name, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW, INSIDE)?;
    Ok(rustix::fs::fchmod(made, mode)?)
}

/// Creates a directory or an empty file at `path` in a volume, for another volume to be mounted on.
pub fn make_mount_point(volume: &Path, path: &Path, is_file: bool) -> io::Result<()> {
    let root = open(CWD, volume, OFlags::PATH | OFlags::DIRECTORY, ResolveFlags::empty())?;
    let mode = Mode::from_raw_mode(rustix::fs::fstat(&root)?.st_mode & 0o2755);
    let Some((parent, name)) = path.parent().zip(path.file_name()).filter(|_| is_file) else {
        return open_or_make_with(&root, &path.to_string_lossy(), mode).map(drop);
    };
    let parent = open_or_make_with(&root, &parent.to_string_lossy(), mode)?;
    let flags = OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    match rustix::fs::openat(parent, name, flags, Mode::from_raw_mode(MOUNT_POINT)) {
        Ok(_) | Err(rustix::io::Errno::EXIST) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn make_target(part: &OwnedFd, target: &Path) -> io::Result<()> {
    if let Some(parent) = target.parent() {
        std::fs::create_dir_all(parent)?;
    }
    let stat = rustix::fs::statat(part, "", AtFlags::EMPTY_PATH)?;
    let directory = rustix::fs::FileType::from_raw_mode(stat.st_mode) == rustix::fs::FileType::Directory;
    match std::fs::symlink_metadata(target) {
        Ok(old) if old.is_dir() && !directory => std::fs::remove_dir(target)?,
        Ok(old) if !old.is_dir() && directory => std::fs::remove_file(target)?,
        _ => {}
    }
    if directory {
        std::fs::create_dir_all(target)
    } else if target.exists() {
        Ok(())
    } else {
        std::fs::write(target, "")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symlinks_do_not_lead_out() {
        let directory = std::env::temp_dir().join(format!("coracle-subpath-{}", rand::random::<u64>()));
        std::fs::create_dir_all(directory.join("real")).expect("a directory");
        std::os::unix::fs::symlink("/etc", directory.join("out")).expect("a link");
        std::os::unix::fs::symlink("real", directory.join("in")).expect("a link");
        let root = open(CWD, &directory, OFlags::PATH, ResolveFlags::empty()).expect("the root");
        assert!(open_or_make(&root, "out/passwd").is_err());
        assert!(open_or_make(&root, "out/new").is_err());
        assert!(open_or_make(&root, "in").is_ok());
        assert!(open_or_make(&root, "made/below").is_ok() && directory.join("made/below").is_dir());
        std::fs::remove_dir_all(directory).expect("removed");
    }

    #[test]
    fn new_directories_get_the_mode_of_their_volume() {
        let directory = tempfile::tempdir().expect("a directory");
        let root = open(CWD, directory.path(), OFlags::RDONLY, ResolveFlags::empty()).expect("the root");
        rustix::fs::fchmod(&root, Mode::from_raw_mode(0o2777)).expect("changed");
        for path in ["a/b", "a"] {
            let made = open_or_make(&root, path).expect("made");
            assert_eq!(rustix::fs::fstat(made).expect("it is there").st_mode & 0o7777, 0o2777, "{path}");
        }
    }

    #[test]
    fn absolute_links_work_if_they_stay_inside() {
        let directory = tempfile::tempdir().expect("a directory");
        let at = |path: &str| directory.path().join(path);
        std::fs::create_dir(at("run")).and_then(|()| std::fs::write(at("run/file"), "")).expect("written");
        std::os::unix::fs::symlink(at("run"), at("in")).expect("a link");
        std::os::unix::fs::symlink("/etc", at("out")).expect("a link");
        assert_eq!(without_links(directory.path(), "in/new/below"), "./run/new/below");
        assert!(open_file_inside(directory.path(), "in/file").is_ok());
        assert!(open_file_inside(directory.path(), "out/passwd").is_err());
    }

    #[test]
    fn the_mount_point_follows_a_part_that_was_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("target");
        std::fs::write(directory.path().join("file"), "").unwrap();
        for name in ["file", ".", "file"] {
            let part = open(CWD, &directory.path().join(name), OFlags::PATH, ResolveFlags::empty()).unwrap();
            make_target(&part, &target).unwrap();
            assert_eq!(target.is_dir(), name == ".");
        }
    }
}
