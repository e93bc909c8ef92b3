//! Files that have either their old or their new contents after a crash or a power cut.
//!
//! These functions wait for the disk, so async code calls them in `spawn_blocking`.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// The mode of a file that only its owner may read.
pub const PRIVATE: u32 = 0o600;
const TEMPORARY_SUFFIX: &str = ".tmp";

#[derive(Debug, thiserror::Error)]
#[error("cannot write {}: {cause}", path.display())]
pub struct WriteError {
    pub path: PathBuf,
    pub cause: io::Error,
}

impl From<WriteError> for io::Error {
    fn from(error: WriteError) -> Self {
        Self::new(error.cause.kind(), error)
    }
}

/// Replaces or creates a file with mode 0600.
pub fn write_private(path: &Path, contents: &[u8]) -> Result<(), WriteError> {
    write(path, PRIVATE, contents)
}

/// Replaces or creates a file. It gets `mode` whatever the umask is.
pub fn write(path: &Path, mode: u32, contents: &[u8]) -> Result<(), WriteError> {
    write_with(path, mode, |file| file.write_all(contents))
}

/// Like [`write()`], for contents that do not fit in memory. If `fill` fails, the old file stays.
pub fn write_with(path: &Path, mode: u32, fill: impl FnOnce(&mut File) -> io::Result<()>) -> Result<(), WriteError> {
    through_temporary(path, |file| {
        // Some file systems, such as FAT, refuse every change of a mode.
        if mode != PRIVATE {
            file.set_permissions(Permissions::from_mode(mode))?;
        }
        fill(file)?;
        file.sync_all()
    })?;
    sync(directory_of(path)).map_err(|cause| WriteError { path: path.to_owned(), cause })
}

/// Like [`write_private`], but only safe against a power cut after the caller has called [`sync`] for the file and its
/// directory. It is for callers that sync many files in one batch.
pub fn write_unsynced(path: &Path, contents: &[u8]) -> Result<(), WriteError> {
    through_temporary(path, |file| file.write_all(contents))
}

/// Whether a crash during a write leaves a file with such a name.
pub fn is_temporary(name: &str) -> bool {
    name.starts_with('.') && name.ends_with(TEMPORARY_SUFFIX)
}

/// The temporary file has the mode [`PRIVATE`], and is removed after a failure.
fn through_temporary(path: &Path, fill: impl FnOnce(&mut File) -> io::Result<()>) -> Result<(), WriteError> {
    // The whole name may be as long as the file system allows.
    let prefix = format!(".{:.50}.", path.file_name().unwrap_or_default().to_string_lossy());
    let created = tempfile::Builder::new().prefix(&prefix).suffix(TEMPORARY_SUFFIX).tempfile_in(directory_of(path));
    let written = created.and_then(|mut temporary| {
        fill(temporary.as_file_mut())?;
        Ok(temporary.persist(path).map(drop)?)
    });
    written.map_err(|cause| WriteError { path: path.to_owned(), cause })
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Renames a file or a directory whose contents are on the disk already.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync(directory_of(to))
}

/// Waits until the contents of a file, or the entries of a directory, are on the disk.
pub fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_replaces_contents_and_mode() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("x".repeat(255));
        for (mode, contents) in [(0o666, "the first"), (PRIVATE, "next")] {
            write(&path, mode, contents.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), contents);
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, mode);
        }
    }

    #[test]
    fn a_failed_write_leaves_only_the_old_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        write_private(&path, b"old").unwrap();
        let fail = |file: &mut File| file.write_all(b"half").and(Err(io::Error::other("full")));
        let error = write_with(&path, PRIVATE, fail).unwrap_err();
        assert_eq!(error.to_string(), format!("cannot write {}: full", path.display()));
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }
}
