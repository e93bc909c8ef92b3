//! Fibre Channel disks, which the node's adapters discover themselves.

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use k8s_openapi::api::core::v1::FCVolumeSource;
use kubelet_base::pod::is_safe_name;
use serde::{Deserialize, Serialize};

use super::{Disk, FromNetwork, RemoteDisk, scsi};
use crate::volumes::tools::HostTools;
use crate::volumes::{SetUpRequest, VolumeError, VolumeSpec};

/// A disk, identified either by target ports and a LUN, or by its own identifiers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FibreChannelDisk {
    ports: Vec<String>,
    lun: i32,
    identifiers: Vec<String>,
}

fn source<'a>(spec: &'a VolumeSpec<'_>) -> Option<&'a FCVolumeSource> {
    match spec.persistent_spec() {
        Some(persistent) => persistent.fc.as_ref(),
        None => spec.volume.fc.as_ref(),
    }
}

impl FibreChannelDisk {
    fn of(source: &FCVolumeSource) -> Result<Self, VolumeError> {
        let ports = source.target_wwns.clone().filter(|_| source.lun.is_some()).unwrap_or_default();
        let identifiers = source.wwids.clone().filter(|_| ports.is_empty()).unwrap_or_default();
        let names: Vec<&String> = ports.iter().chain(&identifiers).collect();
        // The names become parts of paths.
        if !names.is_empty() && names.iter().all(|name| is_safe_name(name)) {
            return Ok(Self { ports, lun: source.lun.unwrap_or_default(), identifiers });
        }
        let why = "fc: no fc disk information found. failed to make a new mounter";
        Err(VolumeError::Refused(why.to_owned()))
    }

    /// The names of the disk's devices, one for each path to it, from udev's links.
    fn find(&self, root: &Path) -> Vec<String> {
        let target = |directory: &str, name: &str| {
            let target = std::fs::read_link(root.join(directory).join(name)).ok()?;
            Some(target.file_name()?.to_string_lossy().into_owned())
        };
        let mut found: Vec<String> = if self.ports.is_empty() {
            // udev replaces spaces by underscores.
            let named = self.identifiers.iter().map(|name| format!("scsi-{}", name.replace(' ', "_")));
            named.filter_map(|name| target("dev/disk/by-id", &name)).collect()
        } else {
            let ends: Vec<String> = self.ports.iter().map(|port| format!("fc-0x{port}-lun-{}", self.lun)).collect();
            let is_one = |name: &String| {
                let found = ends.iter().filter_map(|end| name.strip_suffix(end.as_str()));
                found.into_iter().any(|start| start.is_empty() || start.starts_with("pci-") && start.ends_with('-'))
            };
            let names = scsi::names(&root.join("dev/disk/by-path")).into_iter().filter(is_one);
            names.filter_map(|name| target("dev/disk/by-path", &name)).collect()
        };
        found.sort();
        found.dedup();
        found
    }

    /// Returns the multipath device and the first plain device, as far as they exist.
    fn best(&self, root: &Path) -> (Option<String>, Option<String>) {
        let ways = self.find(root);
        (ways.iter().find_map(|disk| scsi::multipath_of(root, disk)), ways.into_iter().next())
    }
}

#[async_trait]
impl Disk for FibreChannelDisk {
    const TYPE: &'static str = "fc";

    fn place(&self) -> PathBuf {
        match self.ports.first() {
            Some(port) => format!("{port}-lun-{}", self.lun).into(),
            None => self.identifiers.first().cloned().unwrap_or_default().into(),
        }
    }

    fn turn(&self) -> String {
        self.place().display().to_string()
    }

    async fn attach(&self, tools: &dyn HostTools) -> Result<PathBuf, VolumeError> {
        let root = tools.root();
        let (mut over, mut disk) = self.best(root);
        if over.is_none() {
            for host in scsi::names(&root.join("sys/class/scsi_host")) {
                if let Err(error) = scsi::scan(root, &host, "- - -") {
                    tracing::debug!(host, %error, "cannot scan host");
                }
            }
            (over, disk) = self.best(root);
        }
        let found = over.or(disk).ok_or_else(|| VolumeError::Refused("no fc disk found".to_owned()))?;
        Ok(scsi::device(&found))
    }

    async fn detach(&self, tools: &dyn HostTools, _others: &[Self]) -> Result<(), VolumeError> {
        scsi::forget(tools, &self.find(tools.root())).await
    }
}

#[async_trait]
impl FromNetwork for FibreChannelDisk {
    fn is_meant(spec: &VolumeSpec<'_>) -> bool {
        source(spec).is_some()
    }

    async fn find(request: &SetUpRequest<'_>) -> Result<RemoteDisk<Self>, VolumeError> {
        let source = source(request.spec).cloned().unwrap_or_default();
        let read_only = source.read_only.unwrap_or(false) || request.spec.is_read_only();
        Ok(RemoteDisk { disk: Self::of(&source)?, fs_type: source.fs_type, read_only })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::super::tools::recorded::Recorded;
    use super::*;

    fn disk(source: Value) -> Result<FibreChannelDisk, String> {
        FibreChannelDisk::of(&serde_json::from_value(source).expect("a source")).map_err(|error| error.to_string())
    }

    #[test]
    fn a_disk_has_ports_or_identifiers() {
        let none = || Err("fc: no fc disk information found. failed to make a new mounter".to_owned());
        let place = |source| disk(source).map(|disk| disk.place().display().to_string());
        assert_eq!(place(json!({"targetWWNs": ["50a", "50b"], "lun": 0})), Ok("50a-lun-0".to_owned()));
        assert_eq!(place(json!({"wwids": ["3600"]})), Ok("3600".to_owned()));
        for source in [json!({}), json!({"targetWWNs": ["50a"]}), json!({"wwids": ["../x"]}), json!({"wwids": [""]})] {
            assert_eq!(place(source), none());
        }
    }

    #[tokio::test]
    async fn a_disk_is_found_scanned_for_and_forgotten() {
        let disk = disk(json!({"targetWWNs": ["50a", "50b"], "lun": 2})).expect("a disk");
        let tools = Recorded::new(&[]);
        assert_eq!(disk.attach(&tools).await.expect_err("there is none").to_string(), "no fc disk found");
        tools.put("sys/class/scsi_host/host3/scan", "");
        tools.link("dev/disk/by-path/pci-0000:01:00.0-fc-0x50b-lun-2", "../../sdc");
        tools.link("dev/disk/by-path/pci-0000:01:00.0-fc-0x50b-lun-20", "../../sdx");
        tools.link("dev/disk/by-path/pci-0000:01:00.0-fc-0x50c-lun-2", "../../sdy");
        assert_eq!(disk.attach(&tools).await.expect("found"), Path::new("/dev/sdc"));
        assert_eq!(tools.read("sys/class/scsi_host/host3/scan"), "- - -");
        tools.put("sys/block/dm-4/slaves/sdc", "");
        assert_eq!(disk.attach(&tools).await.expect("found"), Path::new("/dev/dm-4"));
        tools.put("sys/block/sdc/device/delete", "");
        disk.detach(&tools, &[]).await.expect("forgotten");
        assert_eq!(tools.calls(), ["multipath -f /dev/dm-4", "blockdev --flushbufs /dev/sdc"]);
        assert_eq!(tools.read("sys/block/sdc/device/delete"), "1");
    }

    #[tokio::test]
    async fn identifiers_are_those_of_udev() {
        let disk = disk(json!({"wwids": ["VENDOR 12"]})).expect("a disk");
        let tools = Recorded::new(&[]);
        tools.link("dev/disk/by-id/scsi-VENDOR_12", "../../sdd");
        assert_eq!(disk.attach(&tools).await.expect("found"), Path::new("/dev/sdd"));
    }
}
