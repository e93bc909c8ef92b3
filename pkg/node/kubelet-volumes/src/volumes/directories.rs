//! The locations of pods' files on the node. The layout is upstream's, because tools and drivers rely on it.

use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Volume;

use super::from_api::TYPES;

/// The directories of pods below `<root>/pods`, and of volume types below `<root>/plugins`.
#[derive(Clone, Debug)]
pub struct Directories {
    root: PathBuf,
    plugins: PathBuf,
}

impl Directories {
    pub fn new(root_dir: &Path) -> Self {
        Self { root: root_dir.join("pods"), plugins: root_dir.join("plugins/kubernetes.io") }
    }

    /// The directory of a volume type, shared by all pods.
    pub fn plugin(&self, name: &str) -> PathBuf {
        self.plugins.join(name)
    }

    pub fn all_pods(&self) -> &Path {
        &self.root
    }

    pub fn pod(&self, uid: &str) -> PathBuf {
        self.root.join(uid)
    }

    /// The pod's volumes, with one directory per plugin.
    pub fn volumes(&self, uid: &str) -> PathBuf {
        self.pod(uid).join("volumes")
    }

    pub fn volume(&self, uid: &str, plugin: &str, name: &str) -> PathBuf {
        self.volumes(uid).join(format!("kubernetes.io~{plugin}")).join(name)
    }

    /// The pod's block devices, as links in one directory per plugin.
    pub fn devices(&self, uid: &str) -> PathBuf {
        self.pod(uid).join("volumeDevices")
    }

    pub fn device(&self, uid: &str, plugin: &str, name: &str) -> PathBuf {
        self.devices(uid).join(format!("kubernetes.io~{plugin}")).join(name)
    }

    /// The directory of a volume whose content exists only on this node. `None` for all others.
    pub fn own_volume(&self, uid: &str, volume: &Volume) -> Option<PathBuf> {
        let plugin = match volume.empty_dir {
            Some(_) => "empty-dir",
            None => TYPES.iter().find(|of| (of.is)(volume))?.name,
        };
        Some(self.volume(uid, plugin, &volume.name))
    }

    /// The bind mounts of subPaths.
    pub fn sub_paths(&self, uid: &str) -> PathBuf {
        self.pod(uid).join("volume-subpaths")
    }

    pub fn container(&self, uid: &str, container: &str) -> PathBuf {
        self.pod(uid).join("containers").join(container)
    }

    pub fn hosts_file(&self, uid: &str) -> PathBuf {
        self.pod(uid).join("etc-hosts")
    }
}
