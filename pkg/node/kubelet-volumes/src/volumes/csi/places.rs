//! The locations of CSI volumes, and the records beside them that allow cleaning up after a crash. Paths and files are
//! upstream's, because drivers look at them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use component_base::files;
use kubelet_base::checkpoint::{read, try_read, write_changed};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::volumes::gone_is_fine;

const DATA: &str = "vol_data.json";
const PUBLISHED: &str = "volumes/kubernetes.io~csi";

/// The record of a volume, with everything that is needed to release it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CsiVolumeRecord {
    pub driver_name: String,
    pub volume_handle: String,
    #[serde(rename = "specVolID", skip_serializing_if = "String::is_empty")]
    pub spec_vol_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node_name: String,
    #[serde(rename = "attachmentID", skip_serializing_if = "String::is_empty")]
    pub attachment_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub volume_lifecycle_mode: String,
    /// The SELinux label with which the volume is mounted, if any.
    #[serde(rename = "seLinuxMountContext", skip_serializing_if = "String::is_empty")]
    pub selinux_context: String,
}

impl CsiVolumeRecord {
    pub fn load(directory: &Path) -> Option<Self> {
        read(&directory.join(DATA))
    }

    /// For decisions that must not take an unreadable record for a missing one.
    pub fn try_load(directory: &Path) -> std::io::Result<Option<Self>> {
        try_read(&directory.join(DATA))
    }

    /// Whether a pod has this volume published in another directory than `except`.
    pub fn is_published(&self, all_pods: &Path, except: &Path) -> std::io::Result<bool> {
        for pod in files::subdirectories(all_pods)? {
            for directory in files::subdirectories(pod.join(PUBLISHED))? {
                if directory != except && Self::try_load(&directory)?.is_some_and(|other| other.is_same_volume(self)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    pub fn save(&self, directory: &Path) -> std::io::Result<()> {
        std::fs::create_dir_all(directory)?;
        write_changed(&directory.join(DATA), self)
    }

    pub fn remove(directory: &Path) -> std::io::Result<()> {
        gone_is_fine(std::fs::remove_file(directory.join(DATA)))
    }

    pub fn is_same_volume(&self, other: &Self) -> bool {
        (&self.driver_name, &self.volume_handle) == (&other.driver_name, &other.volume_handle)
    }
}

/// `<root>/plugins/kubernetes.io/csi`.
#[derive(Clone, Debug)]
pub struct PluginDirectory(PathBuf);

impl PluginDirectory {
    pub fn new(root_dir: &Path) -> Self {
        Self(root_dir.join("plugins/kubernetes.io/csi"))
    }

    /// The directory of a volume that all pods of the node share. The volume is staged in its subdirectory `globalmount`.
    pub fn staged(&self, driver: &str, handle: &str) -> PathBuf {
        self.0.join(driver).join(hex::encode(Sha256::digest(handle)))
    }

    pub fn staged_device(&self, volume: &str) -> PathBuf {
        self.0.join("volumeDevices/staging").join(volume)
    }

    /// Where the driver publishes the block device for one pod.
    pub fn published_device(&self, volume: &str, uid: &str) -> PathBuf {
        self.0.join("volumeDevices/publish").join(volume).join(uid)
    }

    pub fn device_data(&self, volume: &str) -> PathBuf {
        self.0.join("volumeDevices").join(volume).join("data")
    }

    /// The records of all volumes that pods use as block devices.
    pub fn all_devices(&self) -> Vec<CsiVolumeRecord> {
        let directories = std::fs::read_dir(self.0.join("volumeDevices")).into_iter().flatten().flatten();
        directories.filter_map(|entry| CsiVolumeRecord::load(&entry.path().join("data"))).collect()
    }

    /// All staged volumes of a driver, with their directories.
    pub fn staged_by(&self, driver: &str) -> Vec<(PathBuf, CsiVolumeRecord)> {
        let directories =
            std::fs::read_dir(self.0.join(driver)).into_iter().flatten().flatten().map(|entry| entry.path());
        directories.filter_map(|directory| Some((directory.clone(), CsiVolumeRecord::load(&directory)?))).collect()
    }

    /// All staged volumes of all drivers.
    pub fn all_staged(&self) -> Vec<(PathBuf, CsiVolumeRecord)> {
        let drivers = std::fs::read_dir(&self.0).into_iter().flatten().flatten().map(|entry| entry.file_name());
        drivers.flat_map(|driver| self.staged_by(&driver.to_string_lossy())).collect()
    }
}

/// The handle of a volume defined inline in a pod.
pub fn ephemeral_handle(uid: &str, volume: &str) -> String {
    format!("csi-{}", hex::encode(Sha256::digest(format!("{uid}{volume}"))))
}

/// The directories of published volumes with their records: those named `volume`, or all.
pub fn published(all_pods: &Path, volume: Option<&str>) -> BTreeMap<PathBuf, CsiVolumeRecord> {
    let entries =
        |directory: PathBuf| std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let volumes = entries(all_pods.to_owned()).flat_map(|pod| entries(pod.join(PUBLISHED)));
    let named =
        volumes.filter(|directory| volume.is_none_or(|name| directory.file_name().is_some_and(|found| found == name)));
    named.filter_map(|directory| Some((directory.clone(), CsiVolumeRecord::load(&directory)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_upstreams() {
        let places = PluginDirectory::new(Path::new("/k"));
        let hash = "2c26b46b68ffc68ff99b453c1d30413413422d706483bfa0f98a5e886266e7ae";
        let staged = format!("/k/plugins/kubernetes.io/csi/d.example/{hash}");
        assert_eq!(places.staged("d.example", "foo"), PathBuf::from(staged));
        assert_eq!(ephemeral_handle("f", "oo"), format!("csi-{hash}"));
    }

    #[test]
    fn what_is_written_is_read_by_upstream_and_found_again() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = root.path().join("pods/u/volumes/kubernetes.io~csi/pv");
        let data = CsiVolumeRecord {
            driver_name: "d".into(),
            volume_handle: "h".into(),
            spec_vol_id: "pv".into(),
            node_name: "n".into(),
            attachment_id: "csi-1".into(),
            volume_lifecycle_mode: "Persistent".into(),
            selinux_context: String::new(),
        };
        data.save(&directory).expect("written");
        let text: serde_json::Value =
            serde_json::from_slice(&std::fs::read(directory.join(DATA)).expect("there")).expect("JSON");
        let expected = serde_json::json!({"driverName": "d", "volumeHandle": "h", "specVolID": "pv", "nodeName": "n",
            "attachmentID": "csi-1", "volumeLifecycleMode": "Persistent"});
        assert_eq!(text, expected);
        let pods = root.path().join("pods");
        assert_eq!(published(&pods, Some("pv")), BTreeMap::from([(directory.clone(), data)]));
        let data = CsiVolumeRecord::try_load(&directory).expect("readable").expect("a record");
        assert!(data.is_published(&pods, &pods).expect("readable"));
        assert!(!data.is_published(&pods, &directory).expect("readable"));
        std::fs::create_dir_all(directory.with_file_name("unreadable").join(DATA)).expect("a directory");
        assert!(data.is_published(&pods, &directory).is_err());
        assert!(published(&pods, Some("other")).is_empty() && published(&pods, None).len() == 1);
        CsiVolumeRecord::remove(&directory).expect("removed");
        CsiVolumeRecord::remove(&directory).expect("gone already");
        assert!(published(&pods, None).is_empty());
    }
}
