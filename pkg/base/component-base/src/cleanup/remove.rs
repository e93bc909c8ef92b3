//! Removes a directory without walking into a mount.

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use super::{resolve, table};
use crate::mountinfo::mounts;

/// Removes a file, or a directory with its contents. It follows no link. If there is a mount inside, it fails and removes
/// nothing, because the mounted files belong to somebody else.
///
/// Nested directories are moved to the top before their parent is removed, so the depth is unlimited.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    let Some(path) = resolve(path)? else { return Ok(()) };
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => {}
        outcome => return outcome,
    }
    if let Some(mount) = mounts(&table()?).find(|mount| mount.at.starts_with(&path)) {
        return Err(io::Error::new(io::ErrorKind::ResourceBusy, format!("{} is mounted", mount.at.display())));
    }

    let top = rustix::fs::openat(CWD, &path, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
    loop {
        let names = names(&top)?;
        if names.is_empty() {
            break;
        }
        for name in names {
            remove(&top, &name)?;
        }
    }
    std::fs::remove_dir(path)
}

/// Removes one entry of `top`. If it is a directory, its subdirectories become entries of `top`.
fn remove(top: &OwnedFd, name: &CStr) -> io::Result<()> {
    if unlink(top, name)? {
        return Ok(());
    }
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let here = ResolveFlags::BENEATH | ResolveFlags::NO_XDEV;
    let directory = match rustix::fs::openat2(top, name, flags, Mode::empty(), here) {
        // Before Linux 5.6, only the table of mounts protects.
        Err(Errno::NOSYS) => rustix::fs::openat(top, name, flags, Mode::empty())?,
        opened => opened?,
    };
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
