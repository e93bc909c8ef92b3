//! Replaces a directory, and moves the old one aside. Only root can read that, since it holds keys.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use component_base::cleanup::remove_tree;
use component_base::durable::{self, sync};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

use crate::{Error, mounted};

/// The extension of a directory that stays for good, because a snapshot cannot have all of it.
pub(crate) const KEPT: &str = "kept";

/// Moves `new` to `current`. If `current` exists, it moves to `current-old-<now>`, which is returned. After a power failure,
/// `current` is either the old or the new directory.
///
/// On file systems that cannot exchange two directories, `current` may be missing after a power failure while `new` is
/// complete.
pub(crate) fn take_place(new: &Path, current: &Path, now: u64) -> Result<Option<PathBuf>, Error> {
    let parent = current.parent().unwrap_or(Path::new("/"));
    sync_tree(new).map_err(Error::io(new))?;
    if !current.exists() {
        fs::rename(new, current).map_err(Error::io(new))?;
        sync(parent).map_err(Error::io(parent))?;
        return Ok(None);
    }
    if mounted::stays_in_place(current).map_err(Error::io(current))? {
        let aside = if mounted::is_vacant(current) { None } else { Some(copy_aside(current, now)?) };
        mounted::replace(new, current).map_err(Error::io(current))?;
        return aside.map(make_private).transpose();
    }

    let aside = free_name(current, now);
    // The new directory takes the name for old ones first, so that the exchange is the last step.
    fs::rename(new, &aside).map_err(Error::io(new))?;
    match renameat_with(CWD, &aside, CWD, current, RenameFlags::EXCHANGE) {
        Ok(()) => {}
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {
            fs::rename(&aside, new).map_err(Error::io(&aside))?;
            fs::rename(current, &aside).map_err(Error::io(current))?;
            fs::rename(new, current).map_err(Error::io(new))?;
        }
        Err(error) => {
            let _ = fs::rename(&aside, new);
            return Err(Error::Io { path: current.to_owned(), why: error.into() });
        }
    }
    sync(parent).map_err(Error::io(parent))?;
    make_private(aside).map(Some)
}

/// Moves a directory to a free name beside it.
pub(crate) fn move_aside(current: &Path, now: u64) -> Result<PathBuf, Error> {
    if mounted::stays_in_place(current).map_err(Error::io(current))? {
        let aside = copy_aside(current, now)?;
        mounted::vacate(current).map_err(Error::io(current))?;
        return make_private(aside);
    }

    let aside = free_name(current, now);
    fs::rename(current, &aside).map_err(Error::io(current))?;
    let parent = current.parent().unwrap_or(Path::new("/"));
    sync(parent).map_err(Error::io(parent))?;
    make_private(aside)
}

/// Only a complete copy gets the name of an old directory.
fn copy_aside(current: &Path, now: u64) -> Result<PathBuf, Error> {
    let partial = current.with_extension("partial");
    let aside = free_name(current, now);
    remove_tree(&partial).map_err(Error::io(&partial))?;

    let copied = mounted::copy_tree(current, &partial).and_then(|()| durable::rename(&partial, &aside));
    copied.and(remove_tree(&partial)).map_err(Error::io(&partial))?;
    Ok(aside)
}

fn make_private(path: PathBuf) -> Result<PathBuf, Error> {
    fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).map_err(Error::io(&path))?;
    Ok(path)
}

fn name(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

fn free_name(current: &Path, now: u64) -> PathBuf {
    let named = |at: u64| current.with_file_name(format!("{}-old-{at}", name(current)));
    let mut at = now;
    // A directory that stays for good gets an extension, and must not meet an older one there.
    while named(at).exists() || named(at).with_extension(KEPT).exists() {
        at += 1;
    }
    named(at)
}

/// Syncs all files and directories of a tree.
fn sync_tree(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            sync_tree(&entry.path())?;
        } else {
            sync(&entry.path())?;
        }
    }
    sync(directory)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // A failed expectation is what a test is for.
mod tests {
    use super::*;

    #[test]
    fn the_users_files_stay_in_their_place() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        let users = ["server/manifests/shop.yaml", "server/audit.yaml"];
        for file in users.into_iter().chain(["server/db/old", "server.new/db/new"]) {
            fs::create_dir_all(at(file).parent().unwrap()).unwrap();
            fs::write(at(file), file).unwrap();
        }

        take_place(&at("server.new"), &at("server"), 1).unwrap();
        assert!(at("server/db/new").exists() && at("server-old-1/db/old").exists() && !at("server/db/old").exists());

        fs::write(at("server/db/LOCK"), "").unwrap();
        move_aside(&at("server"), 2).unwrap();
        assert!(at("server-old-2/db/new").exists() && mounted::is_vacant(&at("server")));
        assert!(users.iter().all(|file| at(file).exists()));
    }

    #[test]
    fn every_old_directory_gets_a_name_of_its_own() {
        let root = tempfile::tempdir().unwrap();
        let new = root.path().join("server.new");
        let current = root.path().join("server");
        let put = |text: &str| {
            fs::create_dir(&new).unwrap();
            fs::write(new.join("token"), text).unwrap();
        };
        put("1");
        assert_eq!(take_place(&new, &current, 7).unwrap(), None);
        put("2");
        assert_eq!(take_place(&new, &current, 7).unwrap(), Some(root.path().join("server-old-7")));
        assert_eq!(move_aside(&current, 7).unwrap(), root.path().join("server-old-8"));
        assert!(!new.exists() && !current.exists());
        for (aside, text) in [("server-old-7", "1"), ("server-old-8", "2")] {
            let aside = root.path().join(aside);
            assert_eq!(fs::read_to_string(aside.join("token")).unwrap(), text);
            assert_eq!(fs::metadata(aside).unwrap().permissions().mode() & 0o777, 0o700);
        }
    }
}
