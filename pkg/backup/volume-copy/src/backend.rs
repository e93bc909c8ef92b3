//! Connects rustic to the files of a repository.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rustic_core::{BytesList, ErrorKind, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend};
use volume_api::files::{FileAction, FileError, FileKind, FileRequest, FileResult};

/// A read of a pack fetches at least this much, because the next small file is usually beside the last one.
const WINDOW_BYTES: u32 = 1 << 20;
const WINDOWS_MAX: usize = 16;

/// Reaches the files of repositories. Calls block.
pub trait RepositoryFiles: Send + Sync + 'static {
    fn request(&self, request: FileRequest) -> FileResult;
}

/// A part of a pack.
struct PackWindow {
    pack: Id,
    offset: u32,
    contents: Bytes,
}

impl PackWindow {
    fn part(&self, pack: &Id, offset: u32, length: u32) -> Option<Bytes> {
        let start = offset.checked_sub(self.offset).filter(|_| self.pack == *pack)? as usize;
        let end = start + length as usize;
        (end <= self.contents.len()).then(|| self.contents.slice(start..end))
    }
}

pub(crate) struct RepositoryBackend {
    files: Arc<dyn RepositoryFiles>,
    repository: String,
    /// rustic saves a snapshot even if it has skipped files. So snapshots stay here until [`Self::releasing`].
    held: Mutex<Option<HashMap<Id, Bytes>>>,
    windows: Mutex<VecDeque<PackWindow>>,
    /// rustic buries or drops the cause of a failure.
    first_failure: Mutex<Option<FileError>>,
    /// The files that the present copy has added, by their IDs.
    pub written: Mutex<Vec<(FileKind, String)>>,
    /// rustic's threads may still write after it has reported a failure.
    is_closed: RwLock<bool>,
}

impl RepositoryBackend {
    pub fn new(files: Arc<dyn RepositoryFiles>, repository: &str) -> Arc<Self> {
        Arc::new(Self {
            files,
            repository: repository.to_owned(),
            held: Mutex::new(Some(HashMap::new())),
            windows: Mutex::default(),
            first_failure: Mutex::default(),
            written: Mutex::default(),
            is_closed: RwLock::new(false),
        })
    }

    /// Lets the snapshots that `save` writes reach the repository.
    pub fn releasing<T>(&self, save: impl FnOnce() -> T) -> T {
        let held = self.held.lock().take();
        let outcome = save();
        *self.held.lock() = held;
        outcome
    }

    /// Lets rustic read a snapshot that the repository does not have.
    pub fn hold(&self, id: Id, contents: Bytes) {
        self.held.lock().get_or_insert_default().insert(id, contents);
    }

    /// Waits for the writes under way, and refuses all later ones.
    pub fn close(&self) {
        *self.is_closed.write() = true;
    }

    pub fn take_failure(&self) -> Option<FileError> {
        self.first_failure.lock().take()
    }

    fn send(&self, kind: FileType, id: &Id, action: FileAction, contents: Bytes) -> FileResult {
        let kind = match kind {
            FileType::Config => FileKind::Config,
            FileType::Index => FileKind::Index,
            FileType::Key => FileKind::Key,
            FileType::Snapshot => FileKind::Snapshot,
            FileType::Pack => FileKind::Pack,
        };
        let id = id.to_hex().to_string();
        if action == FileAction::Write {
            self.written.lock().push((kind, id.clone()));
        }
        self.files.request(FileRequest { repository: self.repository.clone(), kind, id, action, contents })
    }

    fn failed(&self, error: FileError) -> Box<RusticError> {
        let mut first = self.first_failure.lock();
        // A missing file counts as damage, so it must not hide that the bucket was out of reach.
        if matches!(*first, None | Some(FileError::NotFound(_))) {
            *first = Some(error.clone());
        }
        RusticError::from(ErrorKind::Backend, error)
    }

    fn read(&self, kind: FileType, id: &Id, action: FileAction) -> RusticResult<Bytes> {
        self.send(kind, id, action, Bytes::new()).map(|reply| reply.contents).map_err(|error| self.failed(error))
    }
}

impl ReadBackend for RepositoryBackend {
    fn location(&self) -> String {
        self.repository.clone()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        let nothing = Id::default();
        let action = if kind == FileType::Config { FileAction::Read } else { FileAction::List };
        match self.send(kind, &nothing, action, Bytes::new()) {
            Ok(reply) if kind == FileType::Config => Ok(vec![(nothing, reply.contents.len() as u32)]),
            Ok(reply) => {
                Ok(reply.files.iter().filter_map(|(id, size)| Some((id.parse().ok()?, *size as u32))).collect())
            }
            Err(FileError::NotFound(_)) => Ok(Vec::new()),
            Err(error) => Err(self.failed(error)),
        }
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        let held = self.held.lock().as_ref().and_then(|held| held.get(id).cloned());
        held.filter(|_| kind == FileType::Snapshot).map_or_else(|| self.read(kind, id, FileAction::Read), Ok)
    }

    fn read_partial(&self, kind: FileType, id: &Id, _: bool, offset: u32, length: u32) -> RusticResult<Bytes> {
        let mut windows = self.windows.lock();
        let known = windows.iter().position(|window| window.part(id, offset, length).is_some());
        let window = match known.and_then(|at| windows.remove(at)) {
            Some(window) => window,
            None => {
                // Threads pack the files slightly out of order, so a small read also looks back.
                let is_small = length < WINDOW_BYTES / 4;
                let start = if is_small { offset.saturating_sub(WINDOW_BYTES / 8) } else { offset };
                let range =
                    FileAction::ReadRange { offset: start, length: if is_small { WINDOW_BYTES } else { length } };
                PackWindow { pack: *id, offset: start, contents: self.read(kind, id, range)? }
            }
        };
        let part = window.part(id, offset, length);
        windows.push_front(window);
        windows.truncate(WINDOWS_MAX);
        part.ok_or_else(|| self.failed(FileError::NotFound(format!("the end of the pack {id} of {}", self.repository))))
    }

    fn warmup_path(&self, _: FileType, id: &Id) -> String {
        id.to_hex().to_string()
    }
}

impl WriteBackend for RepositoryBackend {
    fn write_bytes(&self, kind: FileType, id: &Id, _: bool, contents: BytesList) -> RusticResult<()> {
        let contents = Bytes::from(contents.into_vec().concat());
        if let Some(held) = self.held.lock().as_mut().filter(|_| kind == FileType::Snapshot) {
            held.insert(*id, contents);
            return Ok(());
        }

        let is_closed = self.is_closed.read();
        if *is_closed {
            return Err(RusticError::new(ErrorKind::Backend, "the copy was given up"));
        }
        self.send(kind, id, FileAction::Write, contents).map(drop).map_err(|error| self.failed(error))
    }

    fn remove(&self, kind: FileType, id: &Id, _: bool) -> RusticResult<()> {
        self.send(kind, id, FileAction::Remove, Bytes::new()).map(drop).map_err(|error| self.failed(error))
    }
}
