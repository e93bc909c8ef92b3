//! Repositories in directories of this machine.

use std::collections::HashMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use component_base::durable;
use volume_api::files::{FileAction, FileError, FileKind, FileReply, FileRequest, FileResult, is_id};
use volume_api::room::RoomNeed;

use crate::backend::RepositoryFiles;
use crate::error::unless_missing;
use crate::room::measure;

/// A temporary file of this age belongs to a write that was killed.
const ABANDONED: Duration = Duration::from_secs(3600);

/// The directories of repositories, by name.
pub struct DirectoryFiles(pub HashMap<String, PathBuf>);

impl RepositoryFiles for DirectoryFiles {
    fn request(&self, request: FileRequest) -> FileResult {
        let unknown = || FileError::Failed(format!("the job has no repository {:?}", request.repository));
        directory_request(self.0.get(&request.repository).ok_or_else(unknown)?, &request)
    }
}

/// Answers a request for the repository in `directory`. A write is on the disk when it returns.
pub fn directory_request(directory: &Path, request: &FileRequest) -> FileResult {
    let path = directory.join(request.path()?);
    check_room(directory, request)?;
    let outcome = match request.action {
        FileAction::List => {
            let mut files = Vec::new();
            list(&path, &mut files).map(|()| FileReply {
                files,
                disk: Some(measure(directory)),
                contents: Bytes::new(),
            })
        }
        FileAction::Read => fs::read(&path).map(|contents| Bytes::from(contents).into()),
        FileAction::ReadRange { offset, length } => read_range(&path, offset, length).map(Into::into),
        FileAction::Write => write(&path, &request.contents).map(|()| FileReply::default()),
        FileAction::Remove => unless_missing(fs::remove_file(&path)).map(|_| FileReply::default()),
    };
    outcome.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => FileError::NotFound(path.display().to_string()),
        _ => FileError::Failed(format!("{}: {error}", directory.display())),
    })
}

/// Refuses a pack that would take the reserve of the disk. The other files are small, and it takes them to free room.
pub fn check_room(directory: &Path, request: &FileRequest) -> Result<(), FileError> {
    if (request.kind, request.action) != (FileKind::Pack, FileAction::Write) {
        return Ok(());
    }
    let need = RoomNeed { bytes: request.contents.len() as u64, inodes: 1 };
    measure(directory).check(need).map_err(|error| FileError::Failed(error.to_string()))
}

fn list(directory: &Path, files: &mut Vec<(String, u64)>) -> io::Result<()> {
    for entry in unless_missing(fs::read_dir(directory))?.into_iter().flatten() {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let Some(metadata) = unless_missing(entry.metadata())? else { continue };
        if metadata.is_dir() {
            list(&entry.path(), files)?;
        } else if is_id(&name) {
            files.push((name, metadata.len()));
        } else if durable::is_temporary(&name) && metadata.modified()?.elapsed().is_ok_and(|age| age > ABANDONED) {
            // It does no harm if it stays.
            let _ = fs::remove_file(entry.path());
        }
    }
    Ok(())
}

fn read_range(path: &Path, offset: u32, length: u32) -> io::Result<Bytes> {
    let mut file = File::open(path)?;
    let left = file.metadata()?.len().saturating_sub(offset.into()).min(length.into());
    file.seek(SeekFrom::Start(offset.into()))?;
    let mut contents = Vec::with_capacity(left as usize);
    file.take(left).read_to_end(&mut contents)?;
    Ok(contents.into())
}

fn write(path: &Path, contents: &[u8]) -> io::Result<()> {
    create_private_directory(path.parent().unwrap_or(path))?;
    durable::write_private(path, contents).map_err(|error| error.cause)
}

/// Creates a directory and its parents for the owner alone. They survive a power cut.
pub(crate) fn create_private_directory(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| !path.is_dir()) else { return Ok(()) };
    create_private_directory(parent)?;
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    durable::sync(parent)
}

/// Creates a directory, and waits until no other worker uses it. The worker of a killed Coracle may live for a moment.
pub(crate) fn lock_directory(path: &Path) -> io::Result<File> {
    loop {
        create_private_directory(path)?;
        let Some(directory) = unless_missing(File::open(path))? else { continue };
        directory.lock()?;
        // The other worker may have removed it.
        if is_linked(&directory)? {
            return Ok(directory);
        }
    }
}

pub(crate) fn is_linked(directory: &File) -> io::Result<bool> {
    Ok(directory.metadata()?.nlink() > 0)
}
