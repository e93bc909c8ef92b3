//! Stores the files of a manifest in a repository.
//!
//! rustic logs a file that it cannot read, skips it, and reports success. So this module opens and reads the files itself,
//! remembers the first failure, and compares the number of files.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use parking_lot::Mutex;
use rustic_core::repofile::SnapshotFile;
use rustic_core::{
    BackupOptions, ErrorKind, ParentOptions, ReadSource, ReadSourceEntry, ReadSourceOpen, RusticError, RusticResult,
};

use crate::entry::FileEntry;
use crate::error::{AtPath as _, Error, Result};
use crate::manifest::{Manifest, ManifestReader};
use crate::meter::Meter;
use crate::repository::{TOP, VolumeRepository};
use crate::staging::staged_path;
use crate::walk::SourceTree;

/// Where the contents of files come from, unless the parent snapshot has them.
#[derive(Clone)]
pub(crate) enum ContentSource {
    /// The volume. Files that vanish are left out.
    Volume,
    /// The same, without the hot files.
    ColdFiles,
    /// This stage, for the hot files. The parent has all others.
    Stage(PathBuf),
}

pub(crate) struct ArchiveRun {
    pub tree: Arc<SourceTree>,
    pub manifest: Manifest,
    pub contents: ContentSource,
    pub time: Timestamp,
    pub meter: Meter,
}

struct ArchiveState {
    run: ArchiveRun,
    failure: Mutex<Option<Error>>,
    /// The entries that rustic must count: all but directories and vanished files.
    expected: AtomicU64,
}

impl ArchiveState {
    fn fail(&self, error: Error) {
        self.failure.lock().get_or_insert(error);
    }

    fn open(&self, entry: &FileEntry) -> Result<Option<File>> {
        match &self.run.contents {
            ContentSource::Volume | ContentSource::ColdFiles => self.run.tree.open_file(entry),
            ContentSource::Stage(stage) if entry.is_hot => {
                File::open(staged_path(stage, &entry.stamp)).map(Some).at("read from", stage)
            }
            ContentSource::Stage(_) => Err(Error::Changed(self.run.tree.path.join(entry.path()))),
        }
    }
}

impl ArchiveRun {
    /// The snapshot is not in the repository until it is committed. It reads the files that no `earlier` one has.
    pub fn store(self, repository: &VolumeRepository, host: &str, earlier: &[&SnapshotFile]) -> Result<SnapshotFile> {
        let mut parents = ParentOptions::default();
        parents.force = earlier.is_empty();
        parents.parents.extend(earlier.iter().map(|parent| parent.id.to_hex().to_string()));
        let options = BackupOptions::default().parent_opts(parents).no_scan(true);
        let snapshot = SnapshotFile {
            time: self.time.to_zoned(TimeZone::UTC),
            hostname: host.to_owned(),
            ..SnapshotFile::default()
        };
        let indexed = repository.indexed_for_writing()?;
        let state = Arc::new(ArchiveState { run: self, failure: Mutex::default(), expected: AtomicU64::new(0) });
        let stored = indexed.archive(&options, &ManifestSource(state.clone()), snapshot, &[Path::new("/").join(TOP)]);
        // A parent that cannot be read makes rustic ask for files that are not staged.
        if let Some(error) = repository.take_failure().or(state.failure.lock().take()) {
            return Err(error);
        }
        let stored = stored?;
        let expected = state.expected.load(Ordering::Relaxed);
        match stored.summary.as_ref().map_or(0, |summary| summary.total_files_processed) {
            count if count == expected => Ok(stored),
            count => Err(Error::Damaged(format!("it has {count} of {expected} files"))),
        }
    }
}

struct ManifestSource(Arc<ArchiveState>);

impl ReadSource for ManifestSource {
    type Open = FileOpener;
    type Iter = ManifestEntries;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> ManifestEntries {
        ManifestEntries { state: self.0.clone(), reader: self.0.run.manifest.read() }
    }
}

struct ManifestEntries {
    state: Arc<ArchiveState>,
    reader: ManifestReader,
}

impl ManifestEntries {
    fn try_next(&mut self) -> Result<Option<ReadSourceEntry<FileOpener>>> {
        let run = &self.state.run;
        while let Some(entry) = self.reader.next_entry()? {
            if entry.is_hot && matches!(run.contents, ContentSource::ColdFiles) {
                continue;
            }
            let node = entry.node(run.time).at("describe", entry.path())?;
            self.state.expected.fetch_add(u64::from(!node.is_dir()), Ordering::Relaxed);
            let path = [Path::new("/"), Path::new(TOP)].into_iter().chain(entry.path().iter().map(Path::new)).collect();
            return Ok(Some(ReadSourceEntry {
                path,
                node,
                open: Some(FileOpener { state: self.state.clone(), entry }),
            }));
        }
        Ok(None)
    }
}

impl Iterator for ManifestEntries {
    type Item = RusticResult<ReadSourceEntry<FileOpener>>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.state.failure.lock().is_some() {
            return None;
        }
        self.try_next().map_err(|error| self.state.fail(error)).ok()?.map(Ok)
    }
}

struct FileOpener {
    state: Arc<ArchiveState>,
    entry: FileEntry,
}

impl ReadSourceOpen for FileOpener {
    type Reader = FileReader;

    fn open(self) -> RusticResult<FileReader> {
        match self.state.open(&self.entry) {
            Ok(Some(file)) => return Ok(FileReader { file: file.take(self.entry.stamp.size), opener: self }),
            Ok(None) => _ = self.state.expected.fetch_sub(1, Ordering::Relaxed),
            Err(error) => self.state.fail(error),
        }
        Err(RusticError::new(ErrorKind::InputOutput, "skipped"))
    }
}

struct FileReader {
    file: io::Take<File>,
    opener: FileOpener,
}

impl Read for FileReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let FileOpener { state, entry } = &self.opener;
        match self.file.read(buffer) {
            Ok(count) => {
                state.run.meter.throttle(count);
                Ok(count)
            }
            Err(cause) if cause.kind() == io::ErrorKind::Interrupted => Err(cause),
            Err(cause) => {
                state.fail(Error::Io { action: "read", path: state.run.tree.path.join(entry.path()), cause });
                Err(io::ErrorKind::Other.into())
            }
        }
    }
}
