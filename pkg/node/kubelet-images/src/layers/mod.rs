//! The unpacked layers of images. containerd syncs its record of a layer but not the layer's files, and takes a recorded layer
//! as it is. So a layer that may be damaged must be discarded; containerd then unpacks it from its blob when a pod needs it.

pub(crate) mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::PathBuf;

use component_base::durable;
use component_base::task::spawn_blocking;
use cri::containerd::{CONFIG_REFERENCE, Containerd, LAYER_REFERENCE, MANIFEST_REFERENCE};
use cri::snapshots::Snapshot;
use cri::{ImageService, v1};
use futures::future::try_join_all;

/// The directory of a snapshotter has this prefix and its name.
const SNAPSHOTTER_PREFIX: &str = "io.containerd.snapshotter.v1.";
/// It lies beside the directories of the snapshotters.
const BLOBS: &str = "io.containerd.content.v1.content/blobs/sha256";
/// With this label and a snapshotter's name, the config of an image names its top layer.
const TOP_LAYER_LABEL: &str = "containerd.io/gc.ref.snapshot.";

/// The directory with the unpacked images, if the runtime reports it.
pub async fn directory(images: &dyn ImageService) -> Result<Option<PathBuf>, cri::Error> {
    let first = images.image_fs_info().await?.into_iter().find_map(|usage| usage.fs_id);
    Ok(first.map(|id| id.mountpoint).filter(|path| !path.is_empty()).map(PathBuf::from))
}

/// The snapshotter that CRI uses, and the blobs that it unpacks.
pub(crate) struct LayerStore<'a> {
    containerd: &'a Containerd,
    images: &'a dyn ImageService,
    directory: PathBuf,
    snapshotter: String,
}

impl<'a> LayerStore<'a> {
    /// `None` if the runtime is not containerd, or its snapshotter is a program of its own.
    pub async fn of(containerd: &'a Containerd, images: &'a dyn ImageService) -> Result<Option<Self>, cri::Error> {
        let Some(directory) = directory(images).await? else { return Ok(None) };
        let name = directory.file_name().and_then(|name| name.to_str()?.strip_prefix(SNAPSHOTTER_PREFIX));
        Ok(name.map(str::to_owned).map(|snapshotter| Self { containerd, images, directory, snapshotter }))
    }

    pub async fn snapshots(&self) -> Result<Vec<Snapshot>, cri::Error> {
        self.containerd.snapshots(&self.snapshotter).await
    }

    /// Brings the files of all finished layers to the disk.
    pub async fn sync_layers(&self) -> io::Result<()> {
        let directory = self.directory.clone();
        spawn_blocking(move || Ok(rustix::fs::syncfs(File::open(directory)?)?)).await.map_err(io::Error::other)?
    }

    /// Brings the names of all blobs to the disk. containerd syncs only their contents.
    pub async fn sync_blobs(&self) -> io::Result<()> {
        let directory = self.directory.with_file_name(BLOBS);
        match spawn_blocking(move || durable::sync(&directory)).await.map_err(io::Error::other)? {
            // The runtime has other mounts than this process, as in a development cluster.
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => Ok(()),
            outcome => outcome,
        }
    }

    /// Removes the records of blobs whose files are lost, so that the next pull or import writes them. Returns their number.
    pub async fn forget_lost_blobs(&self) -> Result<usize, cri::Error> {
        let directory = self.directory.with_file_name(BLOBS);
        let mut lost = 0;
        for digest in self.containerd.blobs().await? {
            if !directory.join(digest.trim_start_matches("sha256:")).exists() {
                lost += usize::from(self.containerd.forget_blob_if_lost(&digest).await?);
            }
        }
        Ok(lost)
    }

    pub async fn top_layer(&self, image: &v1::Image) -> Result<Option<String>, cri::Error> {
        let labels = self.containerd.blob_labels(&image.id).await?;
        Ok(labels.and_then(|mut labels| labels.remove(&self.top_layer_label())))
    }

    fn top_layer_label(&self) -> String {
        format!("{TOP_LAYER_LABEL}{}", self.snapshotter)
    }

    /// The digests of the image's layers, as far as its manifest keeps their blobs.
    async fn kept_blobs(&self, image: &v1::Image) -> Result<Vec<String>, cri::Error> {
        let name = image.repo_tags.first().or(image.repo_digests.first()).unwrap_or(&image.id);
        let mut waiting = Vec::from_iter(self.containerd.image(name).await?.map(|target| target.digest));
        while let Some(digest) = waiting.pop() {
            let labels = self.containerd.blob_labels(&digest).await?.unwrap_or_default();
            if labels.get(CONFIG_REFERENCE) == Some(&image.id) {
                return Ok(references(labels, LAYER_REFERENCE));
            }
            waiting.extend(references(labels, MANIFEST_REFERENCE));
        }
        Ok(Vec::new())
    }

    async fn has_all_blobs(&self, image: &v1::Image) -> Result<bool, cri::Error> {
        let digests = self.kept_blobs(image).await?;
        let found = try_join_all(digests.iter().map(|digest| self.containerd.has_blob(digest))).await?;
        Ok(!found.is_empty() && !found.contains(&false))
    }

    /// The images whose top layer is one of these snapshots, each with its name.
    async fn images_on(&self, snapshots: &[&str]) -> Result<Vec<(v1::Image, String)>, cri::Error> {
        let mut found = Vec::new();
        for image in self.images.list_images().await? {
            let top = self.top_layer(&image).await?.filter(|top| snapshots.contains(&top.as_str()));
            found.extend(top.map(|top| (image, top)));
        }
        Ok(found)
    }

    /// Those of them that lack a blob to be unpacked again, as `discard_unpacked_layers` in containerd's configuration leaves them.
    pub async fn images_without_blobs(&self, snapshots: &[&str]) -> Result<Vec<(v1::Image, String)>, cri::Error> {
        let mut found = Vec::new();
        for (image, top) in self.images_on(snapshots).await? {
            if !self.has_all_blobs(&image).await? {
                found.push((image, top));
            }
        }
        Ok(found)
    }

    /// Removes the snapshots in this order. Those that containerd refuses go with its garbage collection, once no image refers
    /// to them.
    pub async fn discard(&self, snapshots: &[&str]) -> Result<(), cri::Error> {
        for (image, _) in self.images_on(snapshots).await? {
            self.containerd.label_blob(None, &image.id, [(self.top_layer_label(), String::new())].into()).await?;
        }
        for name in snapshots {
            self.containerd.remove_childless_snapshot(&self.snapshotter, name).await?;
        }
        self.containerd.collect_garbage().await
    }

    /// Discards the layers of an image and those that are built on them, unless they are in use or cannot be unpacked again.
    pub async fn discard_layers_of(&self, image: &v1::Image) -> Result<(), cri::Error> {
        let Some(top) = self.top_layer(image).await? else { return Ok(()) };
        let snapshots = self.snapshots().await?;
        let doubted = plan::with_parents(&snapshots, [top.as_str()]);
        let mut kept: BTreeSet<&str> =
            snapshots.iter().filter(|it| !it.is_committed).map(|it| it.name.as_str()).collect();

        let incomplete = self.images_without_blobs(&plan::to_discard(&snapshots, &doubted, &kept)).await?;
        kept.extend(incomplete.iter().map(|(_, top)| top.as_str()));
        self.discard(&plan::to_discard(&snapshots, &doubted, &kept)).await
    }
}

fn references(labels: BTreeMap<String, String>, prefix: &str) -> Vec<String> {
    labels.into_iter().filter(|(key, _)| key.starts_with(prefix)).map(|(_, digest)| digest).collect()
}
