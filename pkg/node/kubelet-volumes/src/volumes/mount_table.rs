//! Answers questions about the mount table.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};

use component_base::mountinfo::{self, Mount, mounts};
use rustix::mount::MountPropagationFlags;

pub fn is_mounted(path: &Path) -> bool {
    mountinfo::read().is_ok_and(|table| mounts(&table).any(|mount| mount.at == path))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounted_directories_are_told_from_others() {
        let root = tempfile::tempdir().expect("a directory");
        assert!(!is_mounted_anywhere(root.path()).expect("read"));
        assert!(is_mounted_anywhere(Path::new("/proc")).expect("read"));
    }
}
