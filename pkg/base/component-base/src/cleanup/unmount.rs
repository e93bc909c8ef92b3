//! The only code that unmounts.
//!
//! The kernel repeats an unmount on every peer of the mount's parent. A bind mount is a peer of its source, so a disk that
//! the machine mounts below the source appears in the bind mount too, and to unmount that copy would unmount the disk.
//! Therefore only the unmount of a topmost mount may travel: its parent is the file system of our own directory, and it
//! reaches only copies of itself, such as those in the container of a CSI driver.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use rustix::mount::{MountPropagationFlags as Propagation, UnmountFlags, mount_bind, mount_change};
use rustix::thread::UnshareFlags;

use super::{resolve, table};
use crate::mountinfo::{Mount, mounts};

/// Each round uncovers the mounts that those of the last one have hidden.
const ROUNDS: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unmount {
    /// Waits neither for open files nor for a server that is silent.
    Lazily,
    /// Fails while files are open, and returns after the last write.
    Completely,
}

/// Unmounts everything at and below `directory`, and the copies of these mounts. All other mounts stay, provided that
/// `directory` is not inside of a bind mount of somebody else's files.
pub fn unmount_below(directory: &Path, how: Unmount) -> io::Result<()> {
    let Some(directory) = resolve(directory)? else { return Ok(()) };
    for _ in 0..ROUNDS {
        let tops = topmost(&table()?, &directory);
        if tops.is_empty() {
            return Ok(());
        }

        // This comes before the look at the table, so that mounts which arrive later are harmless. The table shows a failure.
        for top in &tops {
            let _ = mount_change(top, Propagation::DOWNSTREAM | Propagation::REC);
        }
        let table = table()?;
        let mut outcome = Ok(());
        for top in &tops {
            let done = carry_out(&plan(&table, top, how), top, how);
            outcome =
                outcome.and(done.map_err(|cause| io::Error::new(cause.kind(), format!("{}: {cause}", top.display()))));
        }
        outcome?;
    }
    Err(io::Error::new(io::ErrorKind::ResourceBusy, format!("{} is still mounted", directory.display())))
}

/// The mount points at and below `directory` that are not below another one of them.
fn topmost(table: &str, directory: &Path) -> Vec<PathBuf> {
    let mut all: Vec<_> = mounts(table).map(|mount| mount.at).filter(|at| at.starts_with(directory)).collect();
    all.sort_by_key(Clone::clone);
    all.dedup_by(|later, top| later.starts_with(top));
    all
}

#[derive(Debug)]
struct Plan {
    unmounts: Vec<PathBuf>,
    replaces_mount_point: bool,
}

/// What to do with the mounts at and below `top`, after the attempt to stop them from sending events.
fn plan(table: &str, top: &Path, how: Unmount) -> Plan {
    let tree: Vec<_> = mounts(table).filter(|mount| mount.at.starts_with(top)).collect();
    let parent = |mount: &Mount<'_>| tree.iter().find(|other| other.id == mount.parent);

    // No path leads to a mount that another one covers, so it may still be a peer of the machine's.
    let is_cut_off = tree.iter().any(|mount| mount.at == top && !mount.is_shared)
        && tree.iter().filter_map(parent).all(|parent| !parent.is_shared);
    if !is_cut_off {
        return Plan { unmounts: Vec::new(), replaces_mount_point: !tree.is_empty() };
    }

    let mut inner: Vec<_> = tree.iter().filter(|mount| parent(mount).is_some()).map(|mount| mount.at.clone()).collect();
    // The copies keep their inner mounts now, and the kernel unmounts no copy that has some.
    let replaces_mount_point = !inner.is_empty();
    inner.retain(|at| how == Unmount::Completely && at != top);
    inner.sort_by_key(|at| std::cmp::Reverse(at.components().count()));
    inner.push(top.to_owned());
    Plan { unmounts: inner, replaces_mount_point }
}

fn carry_out(plan: &Plan, top: &Path, how: Unmount) -> io::Result<()> {
    for at in &plan.unmounts {
        // The path of a hidden mount may have a link on the mount that hides it.
        if resolve(at)?.as_ref() != Some(at) {
            continue;
        }
        match unmount(at, how) {
            // It is hidden or gone. If it is still there, its parent is busy.
            Err(error)
                if at != top && matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidInput) => {}
            outcome => outcome?,
        }
    }
    if plan.replaces_mount_point { replace_mount_point(top) } else { Ok(()) }
}

#[expect(clippy::disallowed_methods, reason = "this is the one place")]
fn unmount(at: &Path, how: Unmount) -> io::Result<()> {
    let laziness = if how == Unmount::Lazily { UnmountFlags::DETACH } else { UnmountFlags::empty() };
    Ok(rustix::mount::unmount(at, laziness | UnmountFlags::NOFOLLOW)?)
}

/// When a mount point is removed, the kernel detaches its mounts in all namespaces and tells no peer. It allows that only
/// from a namespace in which nothing is mounted there, so a thread makes one that has the parent directory alone.
fn replace_mount_point(at: &Path) -> io::Result<()> {
    let (parent, name) = at.parent().zip(at.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let work = || {
        #[expect(deprecated, reason = "it is unsafe only for the table of file descriptors")]
        rustix::thread::unshare(UnshareFlags::NEWNS)?;
        mount_change("/", Propagation::PRIVATE | Propagation::REC)?;

        mount_bind(parent, parent)?;
        rustix::process::chdir(parent)?;
        rustix::process::pivot_root(".", ".")?;
        unmount(Path::new("."), Unmount::Lazily)?;

        replace(&Path::new("/").join(name))
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, work)?;
        thread.join().unwrap_or_else(|_| Err(io::Error::other("the thread that unmounts has panicked")))
    })
}

/// Puts an equal file or directory in the place of `path`.
fn replace(path: &Path) -> io::Result<()> {
    let old = path.symlink_metadata()?;
    let twin = path.with_file_name(format!(".unmounted-{}", old.ino()));
    if old.is_dir() {
        fs::create_dir_all(&twin)?;
        chown(&twin, Some(old.uid()), Some(old.gid()))?;
        fs::set_permissions(&twin, old.permissions())?;
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            fs::rename(entry.path(), twin.join(entry.file_name()))?;
        }
    } else {
        // A rename between two links to one file does nothing.
        fs::hard_link(path, &twin)?;
        fs::remove_file(path)?;
    }
    fs::rename(twin, path)
}
