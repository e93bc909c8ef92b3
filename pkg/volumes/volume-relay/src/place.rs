//! The place of all volumes' backups.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use component_base::task::spawn_blocking;
use futures::future::BoxFuture;
use offsite::VolumeFolder;
use sorting::Sort as _;
use tokio::runtime::Handle;
use volume_api::files::{FileAction, FileError, FileReply, FileRequest, FileResult, RepositoryName, is_id};
use volume_copy::{RepositoryFiles, directory_request};

#[derive(Clone)]
pub enum BackupPlace {
    Bucket(VolumeFolder),
    Directory(PathBuf),
}

pub(crate) fn from_bucket(error: offsite::Error) -> FileError {
    match error {
        offsite::Error::NotFound(location) => FileError::NotFound(location),
        other => FileError::Failed(other.to_string()),
    }
}

impl BackupPlace {
    /// The bucket if there is one, and otherwise a directory among the snapshots.
    pub fn new(bucket: Option<VolumeFolder>, snapshots: PathBuf) -> Self {
        bucket.map_or_else(|| Self::Directory(snapshots.join("volumes")), Self::Bucket)
    }

    pub fn location(&self, repository: &str) -> String {
        match self {
            Self::Bucket(folder) => folder.location(repository),
            Self::Directory(directory) => directory.join(repository).display().to_string(),
        }
    }

    fn failed(&self, error: &dyn std::fmt::Display) -> FileError {
        FileError::Failed(format!("{}: {error}", self.location("")))
    }

    /// In the order of their claims.
    pub fn repositories(&self) -> BoxFuture<'_, Result<Vec<RepositoryName>, FileError>> {
        Box::pin(async move {
            let names = match self {
                Self::Bucket(folder) => folder.repositories().await.map_err(from_bucket)?,
                Self::Directory(directory) => match std::fs::read_dir(directory) {
                    Ok(entries) => {
                        entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
                    }
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
                    Err(error) => return Err(self.failed(&error)),
                },
            };
            let mut names: Vec<_> = names.iter().filter_map(|name| RepositoryName::parse(name)).collect();
            names.sort_stable();
            Ok(names)
        })
    }

    pub fn request(&self, request: FileRequest) -> BoxFuture<'_, FileResult> {
        Box::pin(async move {
            let repository = RepositoryName::parse(&request.repository).ok_or_else(|| {
                self.failed(&format_args!("{:?} is not the name of a repository", request.repository))
            })?;
            match self {
                Self::Bucket(folder) => {
                    let path = format!("{repository}/{}", request.path()?);
                    bucket_request(folder, &path, request).await.map_err(from_bucket)
                }
                Self::Directory(directory) => {
                    let directory = directory.join(repository.to_string());
                    let answering = spawn_blocking(move || directory_request(&directory, &request));
                    answering.await.map_err(|error| self.failed(&error))?
                }
            }
        })
    }

    /// Deletes all backups of a volume. The snapshots go first, so that an interruption leaves no damaged one.
    pub fn delete<'a>(&'a self, repository: &'a RepositoryName) -> BoxFuture<'a, Result<(), FileError>> {
        Box::pin(async move {
            for part in [format!("{repository}/snapshots"), repository.to_string()] {
                match self {
                    Self::Bucket(folder) => {
                        for (path, _) in folder.list(&part).await.map_err(from_bucket)? {
                            folder.delete(&path).await.map_err(from_bucket)?;
                        }
                    }
                    Self::Directory(directory) => match tokio::fs::remove_dir_all(directory.join(part)).await {
                        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(self.failed(&error)),
                        _ => {}
                    },
                }
            }
            Ok(())
        })
    }

    /// For threads outside of the present runtime, such as those of `spawn_blocking`.
    pub fn blocking(&self) -> Arc<dyn RepositoryFiles> {
        Arc::new(BlockingPlace(self.clone(), Handle::current()))
    }
}

async fn bucket_request(folder: &VolumeFolder, path: &str, request: FileRequest) -> Result<FileReply, offsite::Error> {
    match request.action {
        FileAction::List => {
            let file =
                |(path, size): (String, u64)| Some((path.rsplit('/').next().filter(|id| is_id(id))?.to_owned(), size));
            Ok(FileReply {
                files: folder.list(path).await?.into_iter().filter_map(file).collect(),
                ..FileReply::default()
            })
        }
        FileAction::Read => folder.get(path, None).await.map(Into::into),
        FileAction::ReadRange { offset, length } => {
            let start = u64::from(offset);
            folder.get(path, Some(start..start + u64::from(length))).await.map(Into::into)
        }
        FileAction::Write => folder.put(path, request.contents).await.map(|()| FileReply::default()),
        FileAction::Remove => folder.delete(path).await.map(|()| FileReply::default()),
    }
}

struct BlockingPlace(BackupPlace, Handle);

impl RepositoryFiles for BlockingPlace {
    fn request(&self, request: FileRequest) -> FileResult {
        self.1.block_on(self.0.request(request))
    }
}
