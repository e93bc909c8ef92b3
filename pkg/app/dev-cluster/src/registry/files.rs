//! The registry's files: `blobs/HEX`, `uploads/ID`, the media type of each manifest in `manifests/HEX`, and its digest in
//! `tags/REPOSITORY/TAG`.

use std::fs;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use axum::body::Body;
use component_base::task::spawn_blocking;
use component_base::{durable, files};
use digest_io::IoWrapper;
use futures::StreamExt as _;
use sha2::{Digest as _, Sha256};
use tokio::io::AsyncWriteExt as _;

const BLOB_BYTES_MAX: u64 = 100 << 30;
const NAME_BYTES_MAX: usize = 255;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistryError {
    #[error("blob unknown to registry")]
    NoBlob,
    #[error("manifest unknown")]
    NoManifest,
    #[error("blob upload unknown to registry")]
    NoUpload,
    #[error("the digest is not the SHA-256 of the content")]
    Digest,
    #[error("invalid name of a repository or a tag")]
    Name,
    #[error("the content is too large")]
    TooLarge,
    #[error("this registry takes pushes only from tools on the host, under the name localhost")]
    Denied,
    #[error("this registry admits only the user who has made its cluster, and root")]
    OtherUser,
    #[error("this registry only stores and serves images")]
    Unsupported,
    #[error(transparent)]
    Io(#[from] io::Error),
}

type Result<T> = std::result::Result<T, RegistryError>;

#[derive(Clone)]
pub(crate) struct RegistryFiles(pub(super) PathBuf);

impl RegistryFiles {
    /// `directory` is the cluster's.
    pub fn of(directory: &Path) -> Self {
        Self(directory.join("registry"))
    }

    pub fn blob(&self, digest: &str) -> Result<PathBuf> {
        Ok(self.0.join("blobs").join(hex_of(digest)?))
    }

    fn upload(&self, id: &str) -> Result<PathBuf> {
        Ok(self.0.join("uploads").join(file_name(id)?))
    }

    fn repository(&self, name: &str) -> Result<PathBuf> {
        Ok(self.0.join("tags").join(file_name(name)?))
    }

    /// Returns the ID of a new upload.
    pub fn begin(&self) -> Result<String> {
        let id = hex::encode(rand::random::<[u8; 16]>());
        fs::File::options()
            .write(true)
            .create_new(true)
            .mode(durable::PRIVATE)
            .open(with_parent(&self.upload(&id)?)?)?;
        Ok(id)
    }

    /// Returns the size of the upload. Chunks in the wrong order fail at the digest.
    pub async fn append(&self, id: &str, body: Body) -> Result<u64> {
        let file = tokio::fs::File::options().append(true).open(self.upload(id)?).await;
        let mut file = file.map_err(|_| RegistryError::NoUpload)?;
        let mut size = file.metadata().await?.len();
        let mut chunks = body.into_data_stream();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(io::Error::other)?;
            size += chunk.len() as u64;
            if size > BLOB_BYTES_MAX {
                return Err(RegistryError::TooLarge);
            }
            file.write_all(&chunk).await?;
        }
        file.flush().await?;
        Ok(size)
    }

    pub fn cancel(&self, id: &str) -> Result<()> {
        fs::remove_file(self.upload(id)?).map_err(|_| RegistryError::NoUpload)
    }

    pub async fn finish(&self, id: &str, digest: &str) -> Result<()> {
        let upload = self.upload(id)?;
        let blob = self.blob(digest)?;
        let commit = move || {
            let mut file = fs::File::open(&upload)?;
            let mut hash = IoWrapper(Sha256::new());
            io::copy(&mut file, &mut hash)?;
            if !blob.ends_with(hex::encode(hash.0.finalize())) {
                fs::remove_file(&upload)?;
                return Err(RegistryError::Digest);
            }
            file.sync_all()?;
            Ok(durable::rename(&upload, with_parent(&blob)?)?)
        };
        spawn_blocking(commit).await.map_err(io::Error::other)?
    }

    /// Returns the digest.
    pub fn put_manifest(&self, name: &str, reference: &str, media_type: &str, bytes: &[u8]) -> Result<String> {
        let digest = format!("sha256:{}", hex::encode(Sha256::digest(bytes)));
        let tag = match reference.contains(':') {
            true if reference != digest => return Err(RegistryError::Digest),
            true => None,
            false => Some(self.repository(name)?.join(file_name(reference)?)),
        };
        let write = |file: PathBuf, bytes| Ok::<_, io::Error>(durable::write_private(with_parent(&file)?, bytes)?);
        write(self.blob(&digest)?, bytes)?;
        write(self.0.join("manifests").join(hex_of(&digest)?), media_type.as_bytes())?;
        tag.map_or(Ok(()), |tag| write(tag, digest.as_bytes()))?;
        Ok(digest)
    }

    /// The digest and the media type.
    pub fn manifest(&self, name: &str, reference: &str) -> Result<(String, String)> {
        let read = |file: PathBuf| files::read_text(file)?.ok_or(RegistryError::NoManifest);
        let digest = match reference.contains(':') {
            true => reference.to_owned(),
            false => read(self.repository(name)?.join(file_name(reference)?))?,
        };
        let media_type = read(self.0.join("manifests").join(hex_of(&digest)?))?;
        Ok((digest, media_type))
    }

    pub fn tags(&self, name: &str) -> Result<Vec<String>> {
        let entries = files::entries(self.repository(name)?)?.into_iter();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let mut tags: Vec<String> = names.filter(|tag| !durable::is_temporary(tag)).collect();
        tags.sort();
        Ok(tags)
    }
}

fn hex_of(digest: &str) -> Result<&str> {
    let is_hash = |hex: &&str| hex.len() == 64 && hex.bytes().all(|byte| byte.is_ascii_hexdigit());
    digest.strip_prefix("sha256:").filter(is_hash).ok_or(RegistryError::Digest)
}

/// One part of a path for a repository, a tag or an upload.
fn file_name(name: &str) -> Result<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/".contains(&byte);
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.starts_with('.') && name.bytes().all(is_allowed);
    is_valid.then(|| name.replace('/', "+")).ok_or(RegistryError::Name)
}

fn with_parent(file: &Path) -> io::Result<&Path> {
    file.parent().map_or(Ok(()), fs::create_dir_all).map(|()| file)
}
