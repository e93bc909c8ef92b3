//! Verifies the checksums of all files of a stopped server, without changing anything.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use mvcc::{HistoryLimits, Store};

use crate::checkpoint::{self, CheckpointError, LoadedCheckpoint};
use crate::config::Config;
use crate::directory::{LOCK, MARKER, OpenError, owner, read_marker};
use crate::disk::Disk;
use crate::log::{SegmentContents, inspect, segment_id};
use crate::overlay::OverlayDisk;
use crate::start::load;

/// Further problems of a file are only counted.
const PROBLEMS_MAX: usize = 100;

/// The findings for one file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerifiedFile {
    /// Its name in the directory, or the directory's for problems that concern several files.
    pub file: String,
    pub bytes: u64,
    /// A description of its contents.
    pub contents: String,
    /// What is wrong.
    pub problems: Vec<FileProblem>,
}

/// A problem with a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileProblem {
    /// Where in the file, if known.
    pub offset: Option<u64>,
    pub detail: String,
}

impl VerifiedFile {
    fn problem(&mut self, offset: Option<u64>, detail: impl ToString) {
        if self.problems.len() < PROBLEMS_MAX {
            self.problems.push(FileProblem { offset, detail: detail.to_string() });
        }
    }
}

/// Reads every frame of the log and every record of the checkpoint in `path`, then checks whether a start would accept
/// them. The server must not be running.
pub fn verify(path: &Path) -> Result<Vec<VerifiedFile>, OpenError> {
    let io = |source| OpenError::io(path, source);
    if !fs::exists(path.join(MARKER)).map_err(io)? {
        return Err(OpenError::Foreign { path: path.to_owned(), found: format!("there is no {MARKER}") });
    }
    let _lock = take_lock(path)?;
    let mut found = vec![marker(path)];
    let disk: Arc<dyn Disk> = Arc::new(OverlayDisk::new(path.to_owned()));
    found.extend(segments(&*disk).map_err(io)?);
    if LoadedCheckpoint::exists(&*disk).map_err(io)? {
        found.push(records(&*disk).map_err(io)?);
    }
    if found.iter().all(|file| file.problems.is_empty()) {
        found.extend(together(path, &disk));
    }
    Ok(found)
}

/// Keeps a server from starting meanwhile.
fn take_lock(path: &Path) -> Result<Option<File>, OpenError> {
    let name = path.join(LOCK);
    let mut lock = match File::open(&name) {
        Ok(lock) => lock,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(OpenError::io(&name, error)),
    };
    match lock.try_lock() {
        Ok(()) => Ok(Some(lock)),
        Err(TryLockError::WouldBlock) => Err(OpenError::Locked { path: path.to_owned(), owner: owner(&mut lock) }),
        Err(TryLockError::Error(error)) => Err(OpenError::io(&name, error)),
    }
}

fn marker(path: &Path) -> VerifiedFile {
    let bytes = fs::metadata(path.join(MARKER)).map_or(0, |file| file.len());
    let mut file = VerifiedFile { file: MARKER.to_owned(), bytes, ..VerifiedFile::default() };
    match read_marker(path) {
        Ok(Some(marker)) => file.contents = format!("member {:016x}", marker.node_id),
        Ok(None) => file.problem(None, "it is gone"),
        Err(error) => file.problem(None, error),
    }
    file
}

fn segments(disk: &dyn Disk) -> io::Result<Vec<VerifiedFile>> {
    let mut names: Vec<_> = disk.list()?.into_iter().filter(|name| segment_id(name).is_some()).collect();
    names.sort();
    let mut found = Vec::new();
    let mut next = None;
    let count = names.len();
    for (at, name) in names.into_iter().enumerate() {
        let file = disk.open(&name, false)?;
        let mut content = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
        let mut verified = VerifiedFile { bytes: content.len() as u64, ..VerifiedFile::default() };
        match file.read_at(0, &mut content) {
            Ok(()) => {
                let SegmentContents { frames, entries, torn, next: number, problem } =
                    inspect(&name, &Bytes::from(content), next, at + 1 == count);
                next = number;
                verified.contents = format!("{frames} frames, {entries} entries");
                if torn {
                    verified.contents += ", and an interrupted last write that was never acknowledged";
                }
                if let Some((offset, detail)) = problem {
                    verified.problem(Some(offset), detail);
                }
            }
            Err(error) => verified.problem(None, error),
        }
        verified.file = name;
        found.push(verified);
    }
    Ok(found)
}

fn records(disk: &dyn Disk) -> io::Result<VerifiedFile> {
    let mut file = VerifiedFile { file: checkpoint::FILE.to_owned(), ..VerifiedFile::default() };
    file.bytes = disk.open(checkpoint::FILE, false)?.len()?;
    let mut records = 0_u64;
    let read = checkpoint::inspect(disk, |record| {
        records += 1;
        if let Err(detail) = record {
            file.problem(None, detail);
        }
    });
    file.contents = format!("{records} records");
    match read {
        Ok(meta) => {
            let applied = meta.applied.map_or(0, |log_id| log_id.index());
            file.contents = format!("{records} records at revision {}, applied to entry {applied}", meta.revision);
        }
        Err(CheckpointError::Io(error)) => return Err(error),
        // Already reported: a bad record also spoils the sum of all records.
        Err(CheckpointError::Damaged(_)) if !file.problems.is_empty() => {}
        Err(CheckpointError::Damaged(detail)) => file.problem(None, detail),
    }
    Ok(file)
}

/// Checks whether a start would accept the files, each of which is valid by itself.
fn together(path: &Path, disk: &Arc<dyn Disk>) -> Option<VerifiedFile> {
    match load(&Config::new(path), disk, Store::new(HistoryLimits::default())) {
        Ok((log, machine)) => {
            machine.close();
            log.close();
            None
        }
        Err(error) => {
            let mut all = VerifiedFile {
                file: ".".to_owned(),
                contents: "all files together".to_owned(),
                ..VerifiedFile::default()
            };
            let detail = match error {
                OpenError::Corrupt { path: damaged, detail } => {
                    if let Some(name) = damaged.file_name().filter(|_| damaged != path) {
                        all.file = name.to_string_lossy().into_owned();
                    }
                    detail
                }
                other => other.to_string(),
            };
            all.problem(None, detail);
            Some(all)
        }
    }
}
