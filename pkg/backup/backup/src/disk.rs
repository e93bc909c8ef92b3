//! Tells whether the disk of a directory with backups is mounted.
//!
//! Without its disk, a mount point is an empty directory on the system disk. Backups there would look healthy, and would
//! be lost with the machine. So the server leaves a mark in the directory, and notes in its data directory that it has.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use component_base::{durable, files};
use serde::{Deserialize, Serialize};

use crate::{Error, directory};

/// An empty file in the snapshot directory.
const MARK: &str = ".coracle-backups";
/// A file in the data directory. It is outside of the server's own directory, which a restore replaces.
const NOTE: &str = "snapshot-dir.json";

/// The directory that the server has marked last.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct MarkedDirectory {
    path: PathBuf,
    is_on_system_disk: bool,
}

/// The directory of `coracle backup setup DIR` or of the setting `snapshot-dir`, as one server sees it.
#[derive(Clone, Debug)]
pub struct SnapshotDisk {
    directory: PathBuf,
    data_dir: PathBuf,
}

/// Whether a server has saved snapshots in this directory.
pub fn has_backups(directory: &Path) -> bool {
    directory.join(MARK).exists() || is_encrypted(directory) || has_snapshots(directory)
}

/// Whether the directory has snapshots that need a recovery key.
pub fn is_encrypted(directory: &Path) -> bool {
    let is_snapshot = |name: &String| name.strip_suffix(".age").and_then(directory::time_of).is_some();
    directory::names(directory).is_ok_and(|all| all.iter().any(is_snapshot))
}

fn has_snapshots(directory: &Path) -> bool {
    directory::list(directory).is_ok_and(|all| all.iter().any(|listed| listed.problem.is_none()))
}

/// The file system that has this path, or would have it.
fn device_of(path: &Path) -> Option<u64> {
    path.ancestors().find_map(|existing| fs::metadata(existing).ok()).map(|metadata| metadata.dev())
}

/// Decides about a directory that the server has marked before.
fn is_mounted(was_on_system_disk: bool, is_on_system_disk: bool, has_mark: bool, has_snapshots: bool) -> bool {
    match (was_on_system_disk, is_on_system_disk) {
        // A mark below the mount point is left from a time without the disk.
        (false, true) => false,
        (true, false) => true,
        // Disks may take turns, and one that has snapshots may lack the mark.
        (false, false) => has_mark || has_snapshots,
        (true, true) => has_mark,
    }
}

impl SnapshotDisk {
    pub fn new(directory: &Path, data_dir: &Path) -> Self {
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        Self { directory: absolute(directory), data_dir: absolute(data_dir) }
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Whether the directory shares its file system with `/` or with the data directory.
    pub fn is_on_system_disk(&self) -> bool {
        [Path::new("/"), self.data_dir.as_path()].map(device_of).contains(&device_of(&self.directory))
    }

    /// Whether a file is in the directory, or would leave the machine with its disk. Neither path may have links.
    pub fn holds(&self, file: &Path) -> bool {
        file.starts_with(&self.directory)
            || (!self.is_on_system_disk() && device_of(file) == device_of(&self.directory))
    }

    /// Whether this is the directory that the server has used last.
    pub fn is_known(&self) -> Result<bool, Error> {
        Ok(self.marked()?.is_some_and(|marked| marked.path == self.directory))
    }

    fn marked(&self) -> Result<Option<MarkedDirectory>, Error> {
        let file = self.data_dir.join(NOTE);
        let Some(text) = files::read(&file)? else { return Ok(None) };
        apimachinery::json::from_slice(&text).map(Some).map_err(|error| Error::io(&file)(error.into()))
    }

    /// Fails if the server has used the directory, and its disk is gone. Changes nothing.
    pub fn check(&self) -> Result<(), Error> {
        let Some(marked) = self.marked()?.filter(|marked| marked.path == self.directory) else { return Ok(()) };
        let has_mark = self.directory.join(MARK).exists();
        let has_snapshots = !has_mark && has_backups(&self.directory);
        match is_mounted(marked.is_on_system_disk, self.is_on_system_disk(), has_mark, has_snapshots) {
            true => Ok(()),
            false => Err(Error::NotMounted(self.directory.clone())),
        }
    }

    /// Whether the directory had a disk of its own, and is only a mount point now.
    pub fn has_lost_its_disk(&self) -> Result<bool, Error> {
        let had_disk = self.marked()?.is_some_and(|marked| marked.path == self.directory && !marked.is_on_system_disk);
        Ok(had_disk && self.is_on_system_disk())
    }

    /// Call it before each write to the directory.
    pub fn prepare(&self) -> Result<(), Error> {
        self.check()?;
        self.mark()
    }

    /// Creates the directory if necessary, and takes the present disk for the right one.
    pub fn mark(&self) -> Result<(), Error> {
        let mark = self.directory.join(MARK);
        if !mark.exists() {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&self.directory)
                .map_err(Error::io(&self.directory))?;
            File::create(&mark).and_then(|_| durable::sync(&self.directory)).map_err(Error::io(&mark))?;
        }
        self.note()
    }

    fn note(&self) -> Result<(), Error> {
        let marked = MarkedDirectory { path: self.directory.clone(), is_on_system_disk: self.is_on_system_disk() };
        if self.marked()?.as_ref() == Some(&marked) {
            return Ok(());
        }

        let file = self.data_dir.join(NOTE);
        let text = serde_json::to_vec(&marked).map_err(|error| Error::io(&file)(error.into()))?;
        Ok(durable::write_private(&file, &text)?)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // A failed expectation is what a test is for.
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_has_lost_its_mark_is_not_created_again() {
        let root = tempfile::tempdir().unwrap();
        let [usb, away] = ["usb", "away"].map(|name| root.path().join(name));
        let disk = SnapshotDisk::new(&usb.join("coracle"), root.path());
        disk.prepare().unwrap();
        assert!(disk.is_on_system_disk() && has_backups(disk.directory()));

        fs::rename(&usb, &away).unwrap();
        assert!(matches!(disk.prepare(), Err(Error::NotMounted(_))) && !usb.exists());
        fs::rename(&away, &usb).unwrap();
        disk.prepare().unwrap();

        SnapshotDisk::new(&away, root.path()).prepare().expect("another setting names a new directory");
    }

    #[test]
    fn a_note_that_cannot_be_read_allows_no_new_directory() {
        let root = tempfile::tempdir().unwrap();
        let disk = SnapshotDisk::new(&root.path().join("usb"), root.path());
        fs::write(root.path().join(NOTE), "{").unwrap();
        assert!(disk.prepare().unwrap_err().to_string().contains(NOTE) && !disk.directory().exists());
    }

    #[test]
    fn a_change_of_the_file_system_counts_more_than_the_mark() {
        assert!(!is_mounted(false, true, true, true), "the mount point has old backups");
        assert!(is_mounted(true, false, false, false), "the disk has arrived");
        assert!(is_mounted(false, false, false, true), "a second disk");
        assert!(!is_mounted(false, false, false, false), "an empty mount point on a disk of its own");
    }
}
