//! A directory of snapshots, one file each, named `<name>-<node>-<Unix time>`.
//!
//! A file gets its name after it was synced to disk and read back. Other files in the directory are left alone.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{BufReader, BufWriter, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use component_base::{durable, files};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::age;
use crate::archive::{self, ArchiveError, SnapshotContents, SnapshotHeader};
use crate::error::Error;
use crate::saving::SaveHandle;

/// The suffix of a snapshot that is being written. A crash may leave one.
const PARTIAL: &str = ".partial";
const NAME_MAX: usize = 200;
/// The beginning of the names of replaced stores.
pub(crate) const REPLACED: &str = "replaced";

/// The directory for snapshots. It is outside of the server's own directory, which a restore or a new join moves aside.
pub fn snapshot_directory(data_dir: &Path, configured: Option<&Path>) -> PathBuf {
    configured.map_or_else(|| data_dir.join("snapshots"), Path::to_owned)
}

/// A snapshot in a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedSnapshot {
    pub name: String,
    /// In bytes.
    pub size: u64,
    #[serde(flatten)]
    pub header: SnapshotHeader,
    /// Why it cannot be used, as far as its header shows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl ListedSnapshot {
    /// Whether it is one of [`crate::replaced`].
    pub fn is_replaced(&self) -> bool {
        let time = self.name.strip_prefix(REPLACED).and_then(|rest| rest.strip_prefix('-'));
        time.is_some_and(|time| time.parse::<u64>().is_ok())
    }

    /// Whether this node saved it as `name`.
    pub fn is_of(&self, name: &str, node: &str) -> bool {
        self.name.strip_prefix(&format!("{name}-{node}-")).is_some_and(|time| time.parse::<u64>().is_ok())
    }
}

/// Checks a snapshot's name, or the beginning of one.
pub fn check_name(name: &str) -> Result<(), Error> {
    let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    let good = !name.is_empty() && name.len() <= NAME_MAX && !name.starts_with('.') && name.bytes().all(plain);
    if good { Ok(()) } else { Err(Error::Name(name.to_owned())) }
}

/// Saves a snapshot as `<name>-<node>-<time>`, with node and time from its header. Creates the directory if it is missing,
/// and leaves nothing behind on an error. `saving` shows the progress and can cancel it.
pub fn save(
    directory: &Path,
    name: &str,
    contents: &SnapshotContents,
    saving: &SaveHandle,
) -> Result<ListedSnapshot, Error> {
    check_name(name)?;
    DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(Error::io(directory))?;
    remove_partial(directory)?;
    let mut at = contents.header.created;
    let named = |at: u64| match contents.header.node.as_str() {
        "" => format!("{name}-{at}"),
        node => format!("{name}-{node}-{at}"),
    };
    while directory.join(named(at)).exists() {
        at += 1;
    }
    let name = named(at);
    let path = directory.join(named(at));
    let partial = directory.join(format!(".{name}{PARTIAL}"));
    let result = write_checked(&partial, contents, saving).and_then(|(header, size)| {
        durable::rename(&partial, &path).map_err(Error::io(&path))?;
        Ok(ListedSnapshot { name, size, header, problem: None })
    });
    if result.is_err() {
        // The file is useless and holds keys.
        let _ = fs::remove_file(&partial);
    }
    result.map_err(|error| if saving.is_cancelled() { Error::Cancelled } else { error })
}

/// Writes a file, syncs it and reads it back.
fn write_checked(
    path: &Path,
    contents: &SnapshotContents,
    saving: &SaveHandle,
) -> Result<(SnapshotHeader, u64), Error> {
    let io = || Error::io(path);
    saving.begin(contents.state.len() as u64).map_err(io())?;
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).map_err(io())?;
    let mut output = BufWriter::with_capacity(1 << 20, file);
    let header = archive::write(&mut output, contents, |records| saving.written(records)).map_err(io())?;
    output.flush().map_err(io())?;
    let file = output.into_inner().map_err(|error| io()(error.into_error()))?;
    file.sync_all().map_err(io())?;
    let size = file.metadata().map_err(io())?.len();
    drop_cached(&file);
    let input = BufReader::with_capacity(1 << 20, File::open(path).map_err(io())?);
    let read = archive::check(input, |records| saving.checked(records));
    let read = read.map_err(Error::archive(path))?;
    if read != header {
        let damage = ArchiveError::Damaged { offset: 0, detail: "the file differs from what was written".to_owned() };
        return Err(Error::archive(path)(damage));
    }
    Ok((header, size))
}

/// Drops the file from the page cache, if possible, so that it is read back from disk.
fn drop_cached(file: &File) {
    let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
}

/// Removes the files of interrupted saves.
fn remove_partial(directory: &Path) -> Result<(), Error> {
    for name in names(directory)? {
        if name.starts_with('.') && name.ends_with(PARTIAL) {
            let path = directory.join(name);
            fs::remove_file(&path).map_err(Error::io(&path))?;
        }
    }
    Ok(())
}

pub(crate) fn names(directory: &Path) -> Result<Vec<String>, Error> {
    Ok(files::entries(directory)?.iter().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect())
}

/// Lists the snapshots that servers have saved in a directory, oldest first. Reads only their headers.
pub fn list(directory: &Path) -> Result<Vec<ListedSnapshot>, Error> {
    let mut all = list_all(directory)?;
    all.retain(|listed| !listed.is_replaced());
    Ok(all)
}

/// Also lists the snapshots of replaced stores, which are no part of the cluster's present history.
pub(crate) fn list_all(directory: &Path) -> Result<Vec<ListedSnapshot>, Error> {
    let mut all = Vec::new();
    for name in names(directory)? {
        if !name.starts_with('.') && is_file(&directory.join(&name))? {
            all.extend(look(directory, name)?);
        }
    }
    sort_snapshots(&mut all, Timestamp::now().as_second());
    Ok(all)
}

/// A snapshot that cannot be read must not vanish from the list, or an older one would count as the newest.
fn is_file(path: &Path) -> Result<bool, Error> {
    Ok(files::optional(path, path.metadata())?.is_some_and(|found| found.is_file()))
}

fn look(directory: &Path, name: String) -> Result<Option<ListedSnapshot>, Error> {
    let path = directory.join(&name);
    let file = File::open(&path).map_err(Error::io(&path))?;
    let size = file.metadata().map_err(Error::io(&path))?.len();
    match archive::read_header(BufReader::new(file)) {
        Ok(header) => Ok(Some(ListedSnapshot { name, size, header, problem: None })),
        Err(ArchiveError::Foreign) => Ok(None),
        Err(ArchiveError::Io(error)) => Err(Error::io(&path)(error)),
        Err(error) => {
            let header = SnapshotHeader { created: time_of(&name).unwrap_or(0), ..SnapshotHeader::default() };
            Ok(Some(ListedSnapshot { name, size, header, problem: Some(error.to_string()) }))
        }
    }
}

/// The time in a snapshot's name.
pub fn time_of(name: &str) -> Option<u64> {
    name.rsplit_once('-').and_then(|(_, time)| time.parse().ok())
}

/// Deletes a snapshot.
pub fn delete(directory: &Path, name: &str) -> Result<(), Error> {
    check_name(name)?;
    if !list_all(directory)?.iter().any(|listed| listed.name == name) {
        return Err(Error::NotFound { name: name.to_owned(), directory: directory.to_owned() });
    }
    let path = directory.join(name);
    fs::remove_file(&path).map_err(Error::io(&path))
}

/// Deletes the oldest snapshots that this node saved as `name` until `keep` are left. Returns the deleted ones.
pub fn prune(directory: &Path, name: &str, node: &str, keep: usize) -> Result<Vec<String>, Error> {
    check_name(name)?;
    let listed = list(directory)?.into_iter().filter(|listed| listed.is_of(name, node));
    let mut ours: Vec<String> = listed.map(|listed| listed.name).collect();
    ours.truncate(ours.len().saturating_sub(keep));
    for name in &ours {
        let path = directory.join(name);
        fs::remove_file(&path).map_err(Error::io(&path))?;
    }
    Ok(ours)
}

/// Sorts snapshots, oldest first. One from the future comes right after those whose history it continues.
pub(crate) fn sort_snapshots(all: &mut [ListedSnapshot], now: i64) {
    let headers: Vec<SnapshotHeader> = all.iter().map(|listed| listed.header.clone()).collect();
    all.sort_by_cached_key(|ListedSnapshot { name, header, .. }| {
        (age::credible_time(header, &headers, now), header.revision, header.created, name.clone())
    });
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // A failed expectation is what a test is for.
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::archive::tests::state;
    use crate::saving::SaveProgress;

    fn save(directory: &Path, name: &str, contents: &SnapshotContents) -> Result<ListedSnapshot, Error> {
        super::save(directory, name, contents, &SaveHandle::default())
    }

    fn contents(node: &str, created: u64) -> SnapshotContents {
        let header = SnapshotHeader { node: node.to_owned(), created, ..SnapshotHeader::default() };
        SnapshotContents { header, files: Vec::new(), state: state(5, 10) }
    }

    fn names_of(directory: &Path) -> Vec<String> {
        list(directory).unwrap().into_iter().map(|listed| listed.name).collect()
    }

    #[test]
    fn saved_snapshots_are_private_and_listed_by_age() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("snapshots");
        assert_eq!(names_of(&directory), Vec::<String>::new());
        save(&directory, "on-demand", &contents("n", 20)).unwrap();
        // An interrupted save, and a file that is not ours.
        fs::write(directory.join(".on-demand-n-1.partial"), "secret").unwrap();
        fs::write(directory.join("notes.txt"), "mine, and long enough for a header").unwrap();
        let saved = save(&directory, "snapshot", &contents("n", 10)).unwrap();
        assert_eq!((saved.header.objects, saved.problem.clone()), (5, None));
        assert_eq!(names_of(&directory), ["snapshot-n-10", "on-demand-n-20"]);
        assert_eq!(list(&directory).unwrap()[0], saved);
        assert!(!directory.join(".on-demand-n-1.partial").exists() && directory.join("notes.txt").exists());
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&directory), mode(&directory.join("snapshot-n-10"))), (0o700, 0o600));
        // A second one within the same second.
        assert_eq!(save(&directory, "snapshot", &contents("n", 10)).unwrap().name, "snapshot-n-11");
    }

    #[test]
    fn only_the_oldest_of_the_same_name_and_node_go() {
        let root = tempfile::tempdir().unwrap();
        for (name, node, at) in
            [("snapshot", "a", 9), ("snapshot", "a", 10), ("snapshot", "a", 8), ("snapshot", "b", 1), ("x", "a", 1)]
        {
            save(root.path(), name, &contents(node, at)).unwrap();
        }
        // Another node whose name has the same beginning.
        save(root.path(), "snapshot", &contents("a-b", 2)).unwrap();
        assert_eq!(prune(root.path(), "snapshot", "a", 3).unwrap(), Vec::<String>::new());
        assert_eq!(prune(root.path(), "snapshot", "a", 1).unwrap(), ["snapshot-a-8", "snapshot-a-9"]);
        assert_eq!(names_of(root.path()), ["snapshot-b-1", "x-a-1", "snapshot-a-b-2", "snapshot-a-10"]);
    }

    #[test]
    fn snapshots_from_the_future_displace_no_new_one() {
        let root = tempfile::tempdir().unwrap();
        for (at, records) in [(90_000_000_000, 1), (90_000_000_060, 2), (7, 3)] {
            save(root.path(), "x", &SnapshotContents { state: state(records, 10), ..contents("n", at) }).unwrap();
        }
        assert_eq!(prune(root.path(), "x", "n", 2).unwrap(), ["x-n-90000000000"]);
    }

    #[test]
    fn only_snapshots_are_deleted() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("snapshots");
        let name = save(&directory, "x", &contents("n", 1)).unwrap().name;
        fs::write(directory.join("notes.txt"), "mine").unwrap();
        fs::write(root.path().join("outside"), "mine").unwrap();
        for bad in ["../outside", "", ".", "..", "a/b", ".hidden"] {
            assert!(matches!(delete(&directory, bad), Err(Error::Name(_))), "{bad}");
        }
        for missing in ["notes.txt", "x-n-2"] {
            assert!(matches!(delete(&directory, missing), Err(Error::NotFound { .. })), "{missing}");
        }
        delete(&directory, &name).unwrap();
        assert_eq!(names_of(&directory), Vec::<String>::new());
    }

    #[test]
    fn a_damaged_snapshot_is_listed_with_its_problem() {
        let root = tempfile::tempdir().unwrap();
        let name = save(root.path(), "x", &contents("n", 5)).unwrap().name;
        let mut bytes = fs::read(root.path().join(&name)).unwrap();
        bytes[40] ^= 1;
        fs::write(root.path().join(&name), bytes).unwrap();
        let listed = list(root.path()).unwrap();
        assert!(listed[0].problem.as_ref().unwrap().contains("damaged"), "{listed:?}");
        assert_eq!(listed[0].header.created, 5);
    }

    #[test]
    fn a_save_reports_progress_and_can_be_cancelled() {
        let root = tempfile::tempdir().unwrap();
        let saving = SaveHandle::default();
        super::save(root.path(), "x", &contents("n", 5), &saving).unwrap();
        assert_eq!(saving.progress(), SaveProgress { objects: 5, written: 5, checked: 5 });
        saving.cancel();
        let error = super::save(root.path(), "y", &contents("n", 5), &saving).unwrap_err();
        assert_eq!(error.to_string(), "cancelled: no snapshot was saved");
        assert_eq!(names(root.path()).unwrap(), ["x-n-5"]);
    }

    #[test]
    fn a_failed_save_leaves_no_file() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("file"), "").unwrap();
        assert!(save(&root.path().join("file"), "x", &contents("n", 5)).is_err());
        assert!(save(root.path(), "a/b", &contents("n", 5)).is_err());
        assert!(save(root.path(), "x", &contents("no/such", 5)).is_err());
        assert_eq!(names(root.path()).unwrap(), ["file"]);
    }
}
