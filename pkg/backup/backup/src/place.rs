//! Replaces a directory and keeps the old one. Only the newest old directory is kept, readable by root alone, since it holds
//! keys.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use component_base::cleanup::remove_tree;
use component_base::durable::{self, sync};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

use crate::{Error, mounted};

/// An old directory that was moved aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplacedDataDir {
    /// Its new location.
    pub path: PathBuf,
    /// Older directories that were removed, as only the newest is kept.
    pub removed: Vec<PathBuf>,
}

/// Moves `new` to `current`. If `current` exists, it moves to `current-old-<now>`, and older directories of that kind are
/// removed. If it is `unused`, it is removed instead. After a power failure, `current` is either the old or the new
/// directory.
///
/// On file systems that cannot exchange two directories, `current` may be missing after a power failure while `new` is
/// complete.
pub(crate) fn take_place(new: &Path, current: &Path, now: u64, unused: bool) -> Result<Option<ReplacedDataDir>, Error> {
    let parent = current.parent().unwrap_or(Path::new("/"));
    sync_tree(new).map_err(Error::io(new))?;
    if !current.exists() {
        fs::rename(new, current).map_err(Error::io(new))?;
        sync(parent).map_err(Error::io(parent))?;
        return Ok(None);
    }
    if mounted::stays_in_place(current).map_err(Error::io(current))? {
        let aside = if unused || mounted::is_vacant(current) { None } else { Some(copy_aside(current, now)?) };
        mounted::replace(new, current).map_err(Error::io(current))?;
        return aside.map(|aside| keep_alone(current, aside)).transpose();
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
    if unused {
        remove_tree(&aside).map_err(Error::io(&aside))?;
        return Ok(None);
    }
    keep_alone(current, aside).map(Some)
}

/// Moves a directory to a free name beside it, and removes older ones that were kept.
pub(crate) fn move_aside(current: &Path, now: u64) -> Result<ReplacedDataDir, Error> {
    if mounted::stays_in_place(current).map_err(Error::io(current))? {
        let aside = copy_aside(current, now)?;
        mounted::vacate(current).map_err(Error::io(current))?;
        return keep_alone(current, aside);
    }

    let aside = free_name(current, now);
    fs::rename(current, &aside).map_err(Error::io(current))?;
    let parent = current.parent().unwrap_or(Path::new("/"));
    sync(parent).map_err(Error::io(parent))?;
    keep_alone(current, aside)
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

/// The old directories of `current`, oldest first.
pub(crate) fn kept(current: &Path) -> Vec<PathBuf> {
    let prefix = format!("{}-old-", name(current));
    let number = |path: &PathBuf| name(path).strip_prefix(&prefix)?.parse::<u64>().ok();
    let entries = current.parent().and_then(|parent| fs::read_dir(parent).ok()).into_iter().flatten().flatten();
    let mut kept: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(|path| number(path).is_some()).collect();
    kept.sort_by_key(number);
    kept
}

fn keep_alone(current: &Path, path: PathBuf) -> Result<ReplacedDataDir, Error> {
    fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).map_err(Error::io(&path))?;
    let mut removed = kept(current);
    removed.retain(|other| *other != path);
    // The replacement is done, so a failure here is no error. Directories that remain are logged at the next start.
    removed.retain(|other| remove_tree(other).is_ok());
    Ok(ReplacedDataDir { path, removed })
}

fn name(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

fn free_name(current: &Path, now: u64) -> PathBuf {
    let named = |at: u64| current.with_file_name(format!("{}-old-{at}", name(current)));
    let mut at = now;
    while named(at).exists() {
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

        take_place(&at("server.new"), &at("server"), 1, false).unwrap();
        assert!(at("server/db/new").exists() && at("server-old-1/db/old").exists() && !at("server/db/old").exists());

        fs::write(at("server/db/LOCK"), "").unwrap();
        move_aside(&at("server"), 2).unwrap();
        assert!(at("server-old-2/db/new").exists() && mounted::is_vacant(&at("server")));
        assert!(users.iter().all(|file| at(file).exists()));
    }

    #[test]
    fn only_the_newest_old_directory_is_kept() {
        let root = tempfile::tempdir().unwrap();
        let new = root.path().join("server.new");
        let current = root.path().join("server");
        let put = |text: &str| {
            fs::create_dir(&new).unwrap();
            fs::write(new.join("token"), text).unwrap();
        };
        put("1");
        assert_eq!(take_place(&new, &current, 7, false).unwrap(), None);
        let aside = |path: &str, removed: &[&str]| ReplacedDataDir {
            path: root.path().join(path),
            removed: removed.iter().map(|removed| root.path().join(removed)).collect(),
        };
        for (text, expected) in [("2", aside("server-old-7", &[])), ("3", aside("server-old-8", &["server-old-7"]))] {
            put(text);
            assert_eq!(take_place(&new, &current, 7, false).unwrap(), Some(expected));
            assert_eq!(fs::read_to_string(current.join("token")).unwrap(), text);
        }
        assert_eq!(fs::read_to_string(root.path().join("server-old-8/token")).unwrap(), "2");
        put("4");
        assert_eq!(take_place(&new, &current, 8, true).unwrap(), None, "nobody has used what was there");
        assert_eq!(fs::read_to_string(root.path().join("server-old-8/token")).unwrap(), "2");
        for mine in ["server-old-", "server-old-x", "server-older", "db-old-1"] {
            fs::create_dir(root.path().join(mine)).unwrap();
        }
        assert_eq!(move_aside(&current, 8).unwrap(), aside("server-old-9", &["server-old-8"]));
        assert!(!new.exists() && !current.exists());
        let mode = fs::metadata(root.path().join("server-old-9")).unwrap().permissions().mode();
        assert_eq!((mode & 0o777, fs::read_dir(root.path()).unwrap().count()), (0o700, 5));
        assert_eq!(kept(&current), [root.path().join("server-old-9")]);
    }
}
