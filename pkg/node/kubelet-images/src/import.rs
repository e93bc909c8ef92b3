//! Imports images without a registry: the embedded pause image, and archives.

mod archive;
mod docker;
pub mod folder;
pub(crate) mod oci;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cri::ImageService;
use cri::bytes_source::Source;
use cri::containerd::{Containerd, Descriptor, LEASE_LIFETIME, Lease, cri_image_labels};
use futures::{StreamExt as _, TryStreamExt as _};

pub use self::folder::{imported, keep};
use crate::pause;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{what}: {source}")]
    Io {
        what: String,
        #[source]
        source: io::Error,
    },
    #[error("containerd: {0}")]
    Containerd(#[from] cri::Error),
    #[error("not an image archive: {0}")]
    Format(String),
    /// Another node does not deliver an image.
    #[error("{0}")]
    Peer(String),
}

pub(crate) fn io_error(what: impl Into<String>) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Io { what: what.into(), source }
}

/// A blob of an image, with references to other blobs that containerd's garbage collector must keep.
pub(crate) struct Part {
    pub digest: String,
    pub source: Source,
    pub references: BTreeMap<String, String>,
}

/// Writes the blobs, leaves first, and then the image names.
async fn write(
    containerd: &Containerd,
    parts: Vec<Part>,
    names: &[(String, Descriptor)],
    pinned: bool,
) -> Result<(), Error> {
    let expires = jiff::Timestamp::now() + LEASE_LIFETIME;
    let expires = apimachinery::time::format(expires);
    let id = format!("coracle-import-{:016x}", rand::random::<u64>());
    let lease = containerd.begin_lease(&id, &expires).await?;
    let outcome = write_leased(containerd, &lease, parts, names, pinned).await;
    if let Err(error) = containerd.end_lease(lease).await {
        tracing::debug!(%error, "cannot delete lease; it will expire");
    }
    outcome
}

async fn write_leased(
    containerd: &Containerd,
    lease: &Lease,
    parts: Vec<Part>,
    names: &[(String, Descriptor)],
    pinned: bool,
) -> Result<(), Error> {
    for part in parts {
        containerd.write_blob(lease, &part.digest, part.source, part.references).await?;
    }
    for (name, target) in names {
        containerd.put_image(name, target, cri_image_labels(pinned)).await?;
    }
    Ok(())
}

/// Waits until CRI knows about an image, which it learns from an event.
async fn wait_visible(images: &dyn ImageService, name: &str) {
    const PATIENCE: Duration = Duration::from_secs(5);
    let seen = async {
        while !matches!(images.image_status(name).await, Ok(Some(_))) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    if tokio::time::timeout(PATIENCE, seen).await.is_err() {
        tracing::warn!(name, "imported image is not visible in the runtime yet");
    }
}

/// Ensures that the pause image is present.
pub async fn pause(containerd: &Containerd, images: &dyn ImageService) -> Result<(), Error> {
    let image = pause::image().map_err(io_error("building the pause image"))?;
    let target = Descriptor {
        media_type: image.manifest.media_type.to_owned(),
        digest: image.manifest.digest.clone(),
        size: i64::try_from(image.manifest.data.len()).unwrap_or(0),
    };
    if containerd.image(pause::IMAGE).await?.as_ref() != Some(&target) {
        let references = oci::manifest_references(&image.config.digest, std::slice::from_ref(&image.layer.digest));
        let leaf = |blob: pause::Blob| Part {
            digest: blob.digest,
            source: Source::memory(blob.data),
            references: BTreeMap::new(),
        };
        let manifest = Part { digest: image.manifest.digest, source: Source::memory(image.manifest.data), references };
        let parts = vec![leaf(image.layer), leaf(image.config), manifest];
        write(containerd, parts, &[(pause::IMAGE.to_owned(), target)], true).await?;
    }
    wait_visible(images, pause::IMAGE).await;
    Ok(())
}

/// Receives the number of bytes that an import has just written, and the size of all of its blobs.
pub type Progress = Arc<dyn Fn(u64, u64) + Send + Sync>;

/// Imports one archive; returns the names of its images.
pub async fn one(
    containerd: &Containerd,
    images: &dyn ImageService,
    path: &Path,
    progress: Progress,
) -> Result<Vec<String>, Error> {
    let owned = path.to_owned();
    let contents = tokio::task::spawn_blocking(move || archive::read(&owned)).await;
    let archive::Contents { parts, names } = contents.map_err(|e| Error::Format(e.to_string()))??;
    let total: u64 = parts.iter().map(|part| part.source.size).sum();
    let observed = |part: Part| {
        let progress = progress.clone();
        let chunks = part.source.chunks.inspect_ok(move |chunk| progress(chunk.len() as u64, total)).boxed();
        Part { source: Source { size: part.source.size, chunks }, ..part }
    };
    add(containerd, images, parts.into_iter().map(observed).collect(), &names).await?;
    Ok(names.into_iter().map(|(name, _)| name).collect())
}

/// Writes images, and returns when pods can use them.
pub(crate) async fn add(
    containerd: &Containerd,
    images: &dyn ImageService,
    parts: Vec<Part>,
    names: &[(String, Descriptor)],
) -> Result<(), Error> {
    write(containerd, parts, names, false).await?;
    for (name, target) in names {
        wait_visible(images, name).await;
        name_by_id(containerd, images, name, target).await?;
    }
    Ok(())
}

/// Gives an image its id as a second name, as a pull does. containerd finds the image of a volume by that name.
async fn name_by_id(
    containerd: &Containerd,
    images: &dyn ImageService,
    name: &str,
    target: &Descriptor,
) -> Result<(), Error> {
    let Some(image) = images.image_status(name).await? else { return Ok(()) };
    if containerd.image(&image.id).await?.is_none() {
        containerd.put_image(&image.id, target, cri_image_labels(false)).await?;
    }
    Ok(())
}

/// The full name as stored by containerd and CRI: with the registry and, for Docker's official images, `library/`.
pub fn full_name(name: &str) -> String {
    let tagged = apimachinery::image::normalize(name).unwrap_or_else(|| name.to_owned());
    match tagged.split_once('/') {
        None => format!("docker.io/library/{tagged}"),
        Some((first, _)) if first.contains(['.', ':']) || first == "localhost" => tagged,
        Some(_) => format!("docker.io/{tagged}"),
    }
}

/// The file itself, or a temporary file with its decompressed contents.
pub(crate) fn open_plain(path: &Path) -> Result<fs::File, Error> {
    let mut file = fs::File::open(path).map_err(io_error("opening the archive"))?;
    let mut magic = [0u8; 4];
    let read = file.read(&mut magic).map_err(io_error("reading the archive"))?;
    io::Seek::rewind(&mut file).map_err(io_error("reading the archive"))?;
    let gzip = read >= 2 && magic.starts_with(&[0x1f, 0x8b]);
    let zstd = read == 4 && magic == [0x28, 0xb5, 0x2f, 0xfd];
    if !gzip && !zstd {
        return Ok(file);
    }
    let mut plain = tempfile::tempfile().map_err(io_error("creating a temporary file"))?;
    if gzip {
        io::copy(&mut flate2::read::MultiGzDecoder::new(file), &mut plain)
    } else {
        zstd::stream::read::Decoder::new(file).and_then(|mut decoder| io::copy(&mut decoder, &mut plain))
    }
    .map_err(io_error("decompressing the archive"))?;
    io::Seek::rewind(&mut plain).map_err(io_error("reading the archive"))?;
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_completed() {
        let cases = [
            ("busybox", "docker.io/library/busybox:latest"),
            ("a/b:1", "docker.io/a/b:1"),
            ("localhost/a:1", "localhost/a:1"),
            ("reg:5000/a", "reg:5000/a:latest"),
            ("docker.io/library/x:1", "docker.io/library/x:1"),
        ];
        for (name, full) in cases {
            assert_eq!(full_name(name), full);
        }
    }
}
