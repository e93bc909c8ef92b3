//! Replaces the contents of a server's directory that cannot be renamed, because it has a mount point or files of the user.
//!
//! The new directory first gets the name `NAME.ready`. From then on the replacement counts: after a crash, the next start
//! of the server, restore or reset copies it again.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use component_base::cleanup::remove_tree;
use component_base::{durable, files};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

use crate::Error;
use crate::server_files::{is_empty_directory, is_of_user};

/// The store's lock stays in its place, so that it keeps servers out during a replacement.
const LOCK: &str = "LOCK";
const LOST_AND_FOUND: &str = "lost+found";

fn is_mount(directory: &Path) -> bool {
    let status = statx(CWD, directory, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
    match status.ok().filter(|status| status.stx_attributes_mask.contains(StatxAttributes::MOUNT_ROOT)) {
        Some(status) => status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT),
        // Linux before 5.8.
        None => {
            let device = |path: &Path| fs::symlink_metadata(path).ok().map(|metadata| metadata.dev());
            device(directory) != device(&directory.join(".."))
        }
    }
}

fn has_mount(directory: &Path) -> bool {
    is_mount(directory) || is_mount(&directory.join("db"))
}

/// The user's files and directories in a server's directory.
pub fn user_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let paths = files::entries(directory)?.into_iter().map(|entry| entry.path());
    Ok(paths.filter(|path| is_of_user(path) && (is_mount(path) || !is_empty_directory(path))).collect())
}

/// Whether only the contents of the directory can be replaced.
pub fn stays_in_place(directory: &Path) -> io::Result<bool> {
    Ok(has_mount(directory) || !user_files(directory)?.is_empty() || is_vacant(directory))
}

/// Whether the directory exists only for the user's files, or for a mount point without data.
pub fn is_vacant(directory: &Path) -> bool {
    fn has_no_files(directory: &Path) -> bool {
        let is_empty =
            |entry: fs::DirEntry| entry.file_name() == LOCK || is_of_user(&entry.path()) || has_no_files(&entry.path());
        fs::read_dir(directory).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(is_empty)))
    }
    (has_mount(directory) || directory.ends_with("server")) && has_no_files(directory)
}

/// The store takes a new file system for another program's directory, because of its empty `lost+found`.
pub(crate) fn prepare_new_disk(db: &Path) -> io::Result<()> {
    let found = db.join(LOST_AND_FOUND);
    if is_vacant(db) && found.exists() { fs::remove_dir(found) } else { Ok(()) }
}

/// Gives `current` the contents of `new`, which must be on disk, and removes `new`.
pub fn replace(new: &Path, current: &Path) -> io::Result<()> {
    durable::rename(new, &current.with_extension("ready"))?;
    finish(current)
}

/// Removes everything but the mount points and the user's files.
pub fn vacate(current: &Path) -> io::Result<()> {
    fs::create_dir(current.with_extension("ready"))?;
    durable::sync(current.parent().unwrap_or(current))?;
    finish(current)?;

    let db = current.join("db");
    if is_mount(&db) { Ok(()) } else { remove_tree(&db) }
}

/// Completes a replacement that was interrupted.
pub fn resume(data_dir: &Path) -> Result<(), Error> {
    let db = data_dir.join("server/db");
    for current in [&db, &data_dir.join("server")] {
        let ready = current.with_extension("ready");
        if !ready.try_exists().map_err(Error::io(&ready))? {
            continue;
        }

        let lock = db.join(LOCK);
        let lock = files::optional(&lock, File::open(&lock)).map_err(Error::io(&db))?;
        if lock.as_ref().is_some_and(|lock| lock.try_lock().is_err()) {
            return Err(raft::OpenError::Locked { path: db.clone(), owner: "another process".to_owned() }.into());
        }
        finish(current).map_err(Error::io(current))?;
    }
    Ok(())
}

fn finish(current: &Path) -> io::Result<()> {
    let ready = current.with_extension("ready");
    clear(current)?;
    copy_tree(&ready, current)?;

    // A directory that is half removed must not be copied again.
    let used = current.with_extension("used");
    remove_tree(&used)?;
    durable::rename(&ready, &used)?;
    remove_tree(&used)
}

fn clear(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        match (entry.file_name().to_str(), entry.file_type()?.is_dir()) {
            _ if is_of_user(&entry.path()) => {}
            (Some(LOCK), _) => {}
            (Some("db"), true) => clear(&entry.path())?,
            _ => remove_tree(&entry.path())?,
        }
    }
    durable::sync(directory)
}

/// The copy lacks the user's files, and is on disk afterwards.
pub(crate) fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if is_of_user(&entry.path()) {
            continue;
        }

        let kind = entry.file_type()?;
        let target = to.join(entry.file_name());
        if kind.is_dir() {
            copy_tree(&entry.path(), &target)?;
        } else if kind.is_symlink() {
            std::os::unix::fs::symlink(fs::read_link(entry.path())?, &target)?;
        } else if kind.is_file() && entry.file_name() != LOCK {
            fs::copy(entry.path(), &target)?;
            durable::sync(&target)?;
        }
    }
    durable::sync(to)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_is_recognized() {
        let root = tempfile::tempdir().unwrap();
        assert!(!has_mount(root.path()) && !has_mount(&root.path().join("missing")));
        assert!(has_mount(Path::new("/proc")));
    }

    #[test]
    fn an_interrupted_replacement_is_completed_under_the_lock() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        for file in ["server/db/LOCK", "server/db/old", "server/db/half", "server.ready/db/half", "server.used/x"] {
            fs::create_dir_all(at(file).parent().unwrap()).unwrap();
            fs::write(at(file), file).unwrap();
        }

        let lock = File::open(at("server/db/LOCK")).unwrap();
        lock.lock().unwrap();
        assert!(resume(root.path()).is_err() && at("server/db/old").exists());

        lock.unlock().unwrap();
        resume(root.path()).unwrap();
        assert_eq!(fs::read_to_string(at("server/db/half")).unwrap(), "server.ready/db/half");
        assert!(!at("server/db/old").exists());
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
    }
}
