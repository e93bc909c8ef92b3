//! Imports and removals that a person asks for, from another process than the kubelet's.

use std::path::{Path, PathBuf};

use apimachinery::image::{full_name, repository, stored_name};
use cri::{ImageService as _, RemoteRuntime, v1};
use kubelet_base::checkpoint::{self, Checkpoint};

use super::directory::{edit_record, file_with, imported};
use super::{Error, Progress, add_archive, read_archive};
use crate::containerd::ContainerdOptions;
use crate::layers::LayerStore;
use crate::needed::NeededImages;

#[derive(Debug, thiserror::Error)]
pub enum RemoveError {
    #[error("this node has no image {0}")]
    NotFound(String),
    #[error("a container uses {0}; delete its pod first, or scale its workload to 0")]
    InUse(String),
    #[error("every pod needs {0}")]
    Pinned(String),
    #[error("{name} would come back from {}; move that file elsewhere first", file.display())]
    InDirectory { name: String, file: PathBuf },
    #[error("containerd: {0}")]
    Containerd(#[from] cri::Error),
    #[error(transparent)]
    Record(#[from] Error),
}

/// The images of a running node.
pub struct NodeImageStore {
    pub runtime: RemoteRuntime,
    /// The kubelet's directory.
    pub root_dir: PathBuf,
    /// Podman calls an image `localhost/NAME` that its user calls `NAME`. With this, pods find it under both.
    pub adds_short_names: bool,
}

impl NodeImageStore {
    /// Returns the names of the archive's images. Garbage collection spares them.
    pub async fn import(&self, archive: &Path, progress: Progress) -> Result<Vec<String>, Error> {
        let mut contents = read_archive(archive, &self.root_dir).await?;
        if self.adds_short_names {
            let short = |(name, target): &(String, _)| Some((short_name(name)?, Clone::clone(target)));
            let more: Vec<_> = contents.names.iter().filter_map(short).collect();
            contents.names.extend(more);
        }
        // First, because waiting pods look at the record as soon as the image appears.
        let mut added: Vec<String> = contents.names.iter().map(|(name, _)| name.clone()).collect();
        edit_record(&self.root_dir, |all| added.retain(|name| all.insert(name.clone())))?;
        let imported = add_archive(&self.runtime.containerd(), &self.runtime, contents, progress).await;
        if imported.is_err() {
            edit_record(&self.root_dir, |all| all.retain(|name| !added.contains(name)))?;
        }
        imported
    }

    /// Removes a tag, and the image with its last one. Given an ID or a digest, it removes the image with all tags.
    pub async fn remove(&self, name: &str) -> Result<(), RemoveError> {
        let image = self.runtime.image_status(name).await?.ok_or_else(|| RemoveError::NotFound(name.to_owned()))?;
        let tag = stored_name(name).filter(|tag| image.repo_tags.contains(tag));
        let tags = tag.map_or_else(|| image.repo_tags.clone(), |tag| vec![tag]);
        if image.pinned || image.repo_tags.iter().any(|tag| tag == crate::pause::IMAGE) {
            return Err(RemoveError::Pinned(name.to_owned()));
        }
        if let Some(file) = tags.iter().find_map(|tag| file_with(&self.root_dir, tag)) {
            return Err(RemoveError::InDirectory { name: name.to_owned(), file });
        }
        let has_other_tags = tags.len() == 1 && image.repo_tags.len() > 1;
        if !has_other_tags && self.used().await?.contains(&image) {
            return Err(RemoveError::InUse(name.to_owned()));
        }

        // People remove an image because it is broken, so the next pull must not find its layers unpacked. Leases, other
        // tags and other images would keep them.
        let containerd = self.runtime.containerd();
        if let Some(store) = LayerStore::of(&containerd, &self.runtime).await? {
            store.discard_layers_of(&image).await?;
        }
        match &tags[..] {
            [tag] if has_other_tags => containerd.delete_image_name(tag).await?,
            _ => self.runtime.remove_image(&image.id).await?,
        }
        Ok(edit_record(&self.root_dir, |all| all.retain(|known| !tags.contains(known)))?)
    }

    /// Takes these names from their images, so that the next pod pulls them. Containers keep running.
    pub async fn forget(&self, names: &[String]) -> Result<(), RemoveError> {
        edit_record(&self.root_dir, |all| all.retain(|known| !names.contains(known)))?;
        let containerd = self.runtime.containerd();
        for name in names {
            if containerd.image(name).await?.is_some() {
                containerd.delete_image_name(name).await?;
            }
        }
        Ok(())
    }

    /// Removes the earlier versions of these images that have lost their tags, unless a container uses them.
    pub async fn remove_replaced(&self, names: &[String]) -> Result<(), cri::Error> {
        let is_named = |digest: &String| names.iter().any(|name| repository(name) == repository(digest));
        let used = self.used().await?;
        for image in self.runtime.list_images().await? {
            if image.repo_tags.is_empty() && image.repo_digests.iter().any(is_named) && !used.contains(&image) {
                self.runtime.remove_image(&image.id).await?;
            }
        }
        Ok(())
    }

    /// The images that no pod of the node needs, and that a registry can bring back.
    pub async fn unused(&self, containerd: &ContainerdOptions) -> Result<Vec<v1::Image>, Error> {
        // First, so that an image which arrives for a new pod is not listed without that pod.
        let mut images = self.runtime.list_images().await?;
        let pods = Checkpoint::pods_in(&self.root_dir.join(checkpoint::DIRECTORY));
        let used = NeededImages::in_use(&self.runtime, &pods).await?;
        let imported = imported(&self.root_dir).map_err(super::io_error("finding the imported images"))?;
        let kept = NeededImages::irreplaceable(imported, Some(containerd));
        images.retain(|image| !used.contains(image) && !kept.contains(image));
        Ok(images)
    }

    async fn used(&self) -> Result<NeededImages, cri::Error> {
        NeededImages::in_use(&self.runtime, []).await
    }
}

fn short_name(name: &str) -> Option<String> {
    name.strip_prefix("localhost/").map(full_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_podman_have_a_short_one() {
        assert_eq!(short_name("localhost/web:latest").as_deref(), Some("docker.io/library/web:latest"));
        assert_eq!(short_name("localhost/team/web:1").as_deref(), Some("docker.io/team/web:1"));
        assert_eq!(short_name("localhost:5000/web:1"), None);
    }
}
