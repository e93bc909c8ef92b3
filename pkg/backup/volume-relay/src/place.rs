//! The place of all volumes' backups.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use component_base::task::spawn_blocking;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Secret;
use offsite::{RecoveryKey, VolumeFolder};
use tokio::runtime::Handle;
use volume_api::files::{FileAction, FileError, FileReply, FileRequest, FileResult, RepositoryName, is_id};
use volume_api::keys::{self, Password};
use volume_api::room::{BACKUPS_FULL, NO_SPACE};
use volume_copy::{RepositoryFiles, VolumeRepository, check_room, directory_request};

/// Parts of the errors with which disks and S3 servers say that they are full, in lower case and without spaces.
const FULL: [&str; 5] = ["nospaceleft", "quotaexceeded", "storagefull", "insufficientstorage", "storagecap"];

#[derive(Clone)]
pub enum BackupPlace {
    /// The place of `coracle backup setup`, in S3 or on a disk. The recovery key opens it.
    Bucket(Box<VolumeFolder>),
    /// Without a setup, the backups lie beside a server's own snapshots, and only those open them.
    Directory(PathBuf),
}

fn says_full(message: &str) -> bool {
    let squeezed = message.to_lowercase().replace([' ', '_'], "");
    FULL.iter().any(|part| squeezed.contains(part))
}

/// Workers know a lack of room by the kernel's words, and the controller by the advice.
fn no_room(message: &str) -> FileError {
    let cause = if message.contains(NO_SPACE) { message.to_owned() } else { format!("{NO_SPACE}: {message}") };
    FileError::Failed(format!("{cause}; {BACKUPS_FULL}"))
}

pub(crate) fn from_bucket(error: offsite::Error) -> FileError {
    match error {
        offsite::Error::NotFound(location) => FileError::NotFound(location),
        offsite::Error::Bucket { location, why } | offsite::Error::Unavailable { location, why } if says_full(&why) => {
            no_room(&format!("{location}: {why}"))
        }
        other if other.is_temporary() => FileError::Unavailable(other.to_string()),
        other => FileError::Failed(other.to_string()),
    }
}

fn from_directory(error: FileError) -> FileError {
    match error {
        FileError::Failed(message) if says_full(&message) => no_room(&message),
        other => other,
    }
}

pub(crate) fn from_repository(error: volume_copy::Error) -> FileError {
    match error {
        volume_copy::Error::Files(error) => error,
        volume_copy::Error::Pruning(_) => FileError::Unavailable(error.to_string()),
        other => FileError::Failed(other.to_string()),
    }
}

impl BackupPlace {
    /// The destination in a volume's record if its backups are in a server's directory.
    pub const DIRECTORY: &str = "directory";

    /// The bucket if there is one, and otherwise a directory among the snapshots.
    pub fn new(bucket: Option<VolumeFolder>, snapshots: PathBuf) -> Self {
        bucket.map(Box::new).map_or_else(|| Self::Directory(snapshots.join("volumes")), Self::Bucket)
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
                Self::Directory(directory) => {
                    let entries = component_base::files::entries(directory);
                    let entries = entries.map_err(|error| FileError::Failed(error.to_string()))?;
                    entries.iter().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
                }
            };
            let mut names: Vec<_> = names.iter().filter_map(|name| RepositoryName::parse(name)).collect();
            names.sort();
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
                    if let Some(disk) = folder.bucket().disk() {
                        // A mount point would have the room of the system disk.
                        folder.bucket().check_mounted().await.map_err(from_bucket)?;
                        let (directory, request) = (disk.directory.clone(), request.clone());
                        let checking = spawn_blocking(move || check_room(&directory, &request));
                        checking.await.map_err(|error| self.failed(&error))?.map_err(from_directory)?;
                    }
                    bucket_request(folder, &path, request).await.map_err(from_bucket)
                }
                Self::Directory(directory) => {
                    let directory = directory.join(repository.to_string());
                    let answering = spawn_blocking(move || directory_request(&directory, &request));
                    answering.await.map_err(|error| self.failed(&error))?.map_err(from_directory)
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

    /// The name of the file that shows a directory to be the one that this server has written to.
    pub fn mark_of(server: &str) -> String {
        format!(".of-{server}")
    }

    pub async fn is_directory_of(&self, server: &str) -> bool {
        let Self::Directory(directory) = self else { return false };
        tokio::fs::metadata(directory.join(Self::mark_of(server))).await.is_ok()
    }

    /// Adds the bucket's passwords that do not follow from the Secret's key. Returns a warning for each that is unusable,
    /// and fails if the key fits none.
    pub fn unlock<'a>(
        &'a self,
        mut secret: Secret,
        key: &'a RecoveryKey,
    ) -> BoxFuture<'a, Result<(Secret, Vec<String>), FileError>> {
        Box::pin(async move {
            let mut warnings = Vec::new();
            let Self::Bucket(folder) = self else { return Ok((secret, warnings)) };
            let names = self.repositories().await?;
            let mut wrong_keys = 0;
            for name in &names {
                match folder.password(&name.to_string(), key).await.map(Password) {
                    Ok(found) if keys::password(&secret, name).is_ok_and(|known| known == found) => {}
                    Ok(found) => keys::import(&mut secret, name, &found),
                    Err(error) => {
                        wrong_keys += usize::from(matches!(error, offsite::Error::WrongKey(_)));
                        if wrong_keys == names.len() || error.is_temporary() {
                            return Err(from_bucket(error));
                        }
                        // A folder that never got a backup keeps the password for an earlier key, and hides nothing.
                        if !folder.list(&format!("{name}/snapshots")).await.map_err(from_bucket)?.is_empty() {
                            warnings.push(format!("PVC {}: {error}", name.claim));
                        }
                    }
                }
            }
            Ok((secret, warnings))
        })
    }

    /// Runs `work` on a thread. `None` if the repository does not exist.
    pub async fn in_repository<T: Send + 'static>(
        &self,
        name: &RepositoryName,
        password: Password,
        work: impl FnOnce(VolumeRepository) -> Result<T, volume_copy::Error> + Send + 'static,
    ) -> Result<Option<T>, volume_copy::Error> {
        let files = self.blocking();
        let name = name.to_string();
        let open_and_work = move || VolumeRepository::open(files, &name, &password)?.map(work).transpose();
        spawn_blocking(open_and_work).await.map_err(|error| self.failed(&error))?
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
        // rustic's threads can outlive a command's runtime. That cancels a task, while `block_on` would panic.
        let place = self.0.clone();
        let (answer, reply) = std::sync::mpsc::sync_channel(1);
        self.1.spawn(async move { answer.send(place.request(request).await) });
        reply.recv().map_err(|_| self.0.failed(&"the request was cancelled"))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_bucket_is_not_called_busy() {
        for (why, is_full) in [
            ("XMinioStorageFull: Storage backend has reached its minimum free drive threshold.", true),
            ("InternalError: write /data/.minio.sys/tmp/1: no space left on device", true),
            ("QuotaExceeded: ", true),
            ("507 Insufficient Storage", true),
            ("SlowDown: Please reduce your request rate.", false),
        ] {
            let error = offsite::Error::Unavailable { location: "s3://b/f".into(), why: why.into() };
            let said = from_bucket(error).to_string();
            assert_eq!([NO_SPACE, BACKUPS_FULL, "busy"].map(|it| said.contains(it)), [is_full, is_full, !is_full]);
        }
    }
}
