//! Imports images without a registry: the embedded pause image, and archives.

mod archive;
pub mod command;
mod compression;
pub mod directory;
mod docker;
pub(crate) mod oci;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::image::repository;
use component_base::task::spawn_blocking;
use cri::ImageService;
use cri::bytes_source::BlobSource;
use cri::containerd::{Containerd, Descriptor, LEASE_LIFETIME, Lease, cri_image_labels};
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _};

pub use self::directory::imported;
use crate::layers::LayerStore;
use crate::names::alias;
use crate::pause;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{what}: {cause}")]
    Io { what: String, cause: io::Error },
    #[error("containerd: {0}")]
    Containerd(#[from] cri::Error),
    #[error("not an image archive: {0}")]
    Format(String),
    #[error(
        "the archive names no image; save the image by its name and tag instead of its id, as in `docker save web:dev`"
    )]
    Unnamed,
    /// Another node does not deliver an image.
    #[error("{0}")]
    Peer(String),
    #[error(transparent)]
    Record(#[from] component_base::durable::WriteError),
}

pub(crate) fn io_error(what: impl Into<String>) -> impl FnOnce(io::Error) -> Error {
    move |cause| Error::Io { what: what.into(), cause }
}

/// A blob of an image, with references to other blobs that containerd's garbage collector must keep.
pub(crate) struct ImageBlob {
    pub digest: String,
    pub source: BlobSource,
    pub references: BTreeMap<String, String>,
}

/// Writes the blobs, leaves first, and then the image names.
async fn write(
    containerd: &Containerd,
    images: &dyn ImageService,
    parts: Vec<ImageBlob>,
    names: &[(String, Descriptor)],
    pinned: bool,
) -> Result<(), Error> {
    let expires = jiff::Timestamp::now() + LEASE_LIFETIME;
    let expires = apimachinery::time::format(expires);
    let id = format!("coracle-import-{:016x}", rand::random::<u64>());
    let lease = containerd.begin_lease(&id, &expires).await?;
    let outcome = write_leased(containerd, images, &lease, parts, names, pinned).await;
    if let Err(error) = containerd.end_lease(lease).await {
        tracing::debug!(%error, "cannot delete lease; it will expire");
    }
    outcome
}

async fn write_leased(
    containerd: &Containerd,
    images: &dyn ImageService,
    lease: &Lease,
    parts: Vec<ImageBlob>,
    names: &[(String, Descriptor)],
    pinned: bool,
) -> Result<(), Error> {
    for part in parts {
        containerd.write_blob(lease, &part.digest, part.source, part.references).await?;
    }
    if let Some(store) = LayerStore::of(containerd, images).await? {
        store.sync_blobs().await.map_err(io_error("syncing the image's files"))?;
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

/// Ensures that the pause image is present and whole. `turn` is held while it is written.
pub async fn pause(
    containerd: &Containerd,
    images: &dyn ImageService,
    turn: &tokio::sync::Mutex<()>,
) -> Result<(), Error> {
    let image = pause::image().map_err(io_error("building the pause image"))?;
    let target = Descriptor {
        media_type: image.manifest.media_type.to_owned(),
        digest: image.manifest.digest.clone(),
        size: i64::try_from(image.manifest.data.len()).unwrap_or(0),
    };
    let names = [pause::IMAGE.to_owned()].into_iter().chain(alias(pause::IMAGE));
    let names: Vec<_> = names.map(|name| (name, target.clone())).collect();
    let (targets, blobs) = tokio::try_join!(
        try_join_all(names.iter().map(|(name, _)| containerd.image(name))),
        try_join_all([&image.layer, &image.config, &image.manifest].map(|blob| containerd.has_blob(&blob.digest))),
    )?;
    if blobs.contains(&false) || targets.iter().any(|found| found.as_ref() != Some(&target)) {
        let _turn = turn.lock().await;
        let references = oci::manifest_references(&image.config.digest, std::slice::from_ref(&image.layer.digest));
        let leaf = |blob: pause::Blob| ImageBlob {
            digest: blob.digest,
            source: BlobSource::memory(blob.data),
            references: BTreeMap::new(),
        };
        let manifest =
            ImageBlob { digest: image.manifest.digest, source: BlobSource::memory(image.manifest.data), references };
        let parts = vec![leaf(image.layer), leaf(image.config), manifest];
        write(containerd, images, parts, &names, true).await?;
    }
    wait_visible(images, pause::IMAGE).await;
    Ok(())
}

/// Receives the number of bytes that an import has just written, and the size of all of its blobs.
pub type Progress = Arc<dyn Fn(u64, u64) + Send + Sync>;

/// An archive is decompressed in `scratch_dir`, as `/tmp` may be in memory.
async fn read_archive(path: &Path, scratch_dir: &Path) -> Result<archive::ArchiveContents, Error> {
    let path = path.to_owned();
    let scratch_dir = scratch_dir.to_owned();
    let contents = spawn_blocking(move || archive::read(&path, &scratch_dir)).await;
    contents.map_err(|e| Error::Format(e.to_string()))?
}

/// Returns the names of the images.
async fn add_archive(
    containerd: &Containerd,
    images: &dyn ImageService,
    archive::ArchiveContents { parts, names, .. }: archive::ArchiveContents,
    progress: Progress,
) -> Result<Vec<String>, Error> {
    let total: u64 = parts.iter().map(|part| part.source.size).sum();
    let observed = |part: ImageBlob| {
        let progress = progress.clone();
        let chunks = part.source.chunks.inspect_ok(move |chunk| progress(chunk.len() as u64, total)).boxed();
        ImageBlob { source: BlobSource { size: part.source.size, chunks }, ..part }
    };
    add(containerd, images, parts.into_iter().map(observed).collect(), &names).await?;
    Ok(names.into_iter().map(|(name, _)| name).collect())
}

/// Writes images, and returns when pods can use them.
pub(crate) async fn add(
    containerd: &Containerd,
    images: &dyn ImageService,
    parts: Vec<ImageBlob>,
    names: &[(String, Descriptor)],
) -> Result<(), Error> {
    write(containerd, images, parts, names, false).await?;
    for (name, target) in names {
        wait_visible(images, name).await;
        add_other_names(containerd, images, name, target).await?;
    }
    Ok(())
}

/// Gives an image the names that a pull would: `NAME@DIGEST`, and its id, by which containerd finds the image of a volume.
async fn add_other_names(
    containerd: &Containerd,
    images: &dyn ImageService,
    name: &str,
    target: &Descriptor,
) -> Result<(), Error> {
    for other in other_names(name, &target.digest) {
        if containerd.image(&other).await?.as_ref() != Some(target) {
            containerd.put_image(&other, target, cri_image_labels(false)).await?;
        }
    }
    let Some(image) = images.image_status(name).await? else { return Ok(()) };
    if containerd.image(&image.id).await?.is_none() {
        containerd.put_image(&image.id, target, cri_image_labels(false)).await?;
    }
    Ok(())
}

fn other_names(name: &str, digest: &str) -> Vec<String> {
    let by_digest = format!("{}@{digest}", repository(name));
    let aliases = alias(name).into_iter().flat_map(|other| [format!("{}@{digest}", repository(&other)), other]);
    [by_digest].into_iter().chain(aliases).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_is_also_named_by_its_digest_and_its_former_name() {
        assert_eq!(other_names("reg:5000/a:1", "sha256:0"), ["reg:5000/a@sha256:0"]);
        let own = ["coracle.invalid/web@sha256:0", "docker.io/coracle/web@sha256:0", "docker.io/coracle/web:v1"];
        assert_eq!(other_names("coracle.invalid/web:v1", "sha256:0"), own);
    }
}
