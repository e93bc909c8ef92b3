//! Volume types that were once built into Kubernetes, as volumes of the CSI drivers that replace them.
//!
//! Attachers make the same translation, so handles and attributes must be upstream's to the letter.

use std::collections::BTreeMap;

use apimachinery::json;
use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, PersistentVolumeSpec, SecretReference};
use serde::Deserialize;

const AWS: &str = "ebs.csi.aws.com";
const AZURE_DISK: &str = "disk.csi.azure.com";
const AZURE_FILE: &str = "file.csi.azure.com";
const CINDER: &str = "cinder.csi.openstack.org";
const GCE: &str = "pd.csi.storage.gke.io";
const PORTWORX: &str = "pxd.portworx.com";
const VSPHERE: &str = "csi.vsphere.vmware.com";

/// The driver that replaces a provisioner.
pub fn driver_of(provisioner: &str) -> Option<&'static str> {
    Some(match provisioner.strip_prefix("kubernetes.io/")? {
        "aws-ebs" => AWS,
        "azure-disk" => AZURE_DISK,
        "azure-file" => AZURE_FILE,
        "cinder" => CINDER,
        "gce-pd" => GCE,
        "portworx-volume" => PORTWORX,
        "vsphere-volume" => VSPHERE,
        _ => return None,
    })
}

/// These sources, in the spec of a PersistentVolume or in a pod's volume.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct InTree {
    aws_elastic_block_store: Option<Box<InTreeDisk>>,
    azure_disk: Option<Box<InTreeDisk>>,
    azure_file: Option<Box<InTreeDisk>>,
    cinder: Option<Box<InTreeDisk>>,
    gce_persistent_disk: Option<Box<InTreeDisk>>,
    portworx_volume: Option<Box<InTreeDisk>>,
    vsphere_volume: Option<Box<InTreeDisk>>,
}

/// The fields of all types together.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct InTreeDisk {
    #[serde(rename = "volumeID", alias = "pdName", alias = "diskURI", alias = "volumePath", alias = "shareName")]
    id: String,
    fs_type: Option<String>,
    read_only: Option<bool>,
    partition: i32,
    caching_mode: Option<String>,
    kind: Option<String>,
    secret_name: String,
    secret_namespace: Option<String>,
    storage_policy_name: Option<String>,
}

/// The object around a source.
pub struct SourceOwner<'a> {
    /// Of the PersistentVolume, or the pod's name for the volume.
    pub name: &'a str,
    /// Of the claim or the pod.
    pub namespace: &'a str,
    /// Looks up a label or an annotation of the PersistentVolume.
    pub mark: &'a dyn Fn(&str) -> Option<String>,
}

impl InTree {
    /// Reads the sources of a typed spec or volume.
    pub fn of(source: &impl serde::Serialize) -> Self {
        json::to_value(source).and_then(|source| json::from_value(&source)).unwrap_or_default()
    }

    /// `None` for other types, and for Azure's unmanaged disks, which no driver has.
    pub fn as_csi(&self, owner: &SourceOwner<'_>) -> Option<CSIPersistentVolumeSource> {
        let (driver, disk) = [
            (AWS, &self.aws_elastic_block_store),
            (AZURE_DISK, &self.azure_disk),
            (AZURE_FILE, &self.azure_file),
            (CINDER, &self.cinder),
            (GCE, &self.gce_persistent_disk),
            (PORTWORX, &self.portworx_volume),
            (VSPHERE, &self.vsphere_volume),
        ]
        .into_iter()
        .find_map(|(driver, disk)| Some((driver, disk.as_deref()?)))?;
        if disk.kind.as_ref().is_some_and(|kind| !kind.eq_ignore_ascii_case("Managed")) {
            return None;
        }
        let namespace = disk.secret_namespace.as_deref().unwrap_or(owner.namespace);
        let portworx =
            (owner.mark)("openstorage.io/auth-secret-name").zip((owner.mark)("openstorage.io/auth-secret-namespace"));
        let secret = match driver {
            AZURE_FILE => Some((disk.secret_name.clone(), namespace.to_owned())),
            PORTWORX => portworx,
            _ => None,
        };
        let secret = secret.map(|(name, namespace)| SecretReference { name: Some(name), namespace: Some(namespace) });
        Some(CSIPersistentVolumeSource {
            driver: driver.to_owned(),
            volume_handle: disk.handle(driver, owner, namespace),
            fs_type: disk.fs_type.clone(),
            read_only: disk.read_only,
            volume_attributes: Some(disk.attributes(driver)),
            node_publish_secret_ref: secret.clone().filter(|_| driver == PORTWORX),
            node_expand_secret_ref: secret.clone().filter(|_| driver == PORTWORX),
            node_stage_secret_ref: secret,
            ..CSIPersistentVolumeSource::default()
        })
    }

    /// A pod's own volume as the spec of a PersistentVolume.
    pub fn inline(&self, name: &str, namespace: &str) -> Option<PersistentVolumeSpec> {
        let csi = self.as_csi(&SourceOwner { name, namespace, mark: &|_| None })?;
        let mode = match csi.driver.as_str() {
            AZURE_FILE => "ReadWriteMany",
            GCE | PORTWORX if csi.read_only == Some(true) => "ReadOnlyMany",
            _ => "ReadWriteOnce",
        };
        Some(PersistentVolumeSpec {
            csi: Some(csi),
            access_modes: Some(vec![mode.to_owned()]),
            ..PersistentVolumeSpec::default()
        })
    }
}

impl InTreeDisk {
    fn handle(&self, driver: &str, owner: &SourceOwner<'_>, namespace: &str) -> String {
        let id = self.id.as_str();
        match driver {
            // `aws://zone/vol-…`
            AWS => id.trim_end_matches('/').rsplit('/').next().unwrap_or(id).to_owned(),
            GCE => {
                let zones = (owner.mark)("failure-domain.beta.kubernetes.io/zone")
                    .or_else(|| (owner.mark)("topology.kubernetes.io/zone"));
                let zones = zones.unwrap_or_else(|| "UNSPECIFIED".to_owned());
                match zones.split_once("__").and_then(|(first, _)| first.rsplit_once('-')) {
                    Some((region, _)) => format!("projects/UNSPECIFIED/regions/{region}/disks/{id}"),
                    None => format!("projects/UNSPECIFIED/zones/{zones}/disks/{id}"),
                }
            }
            AZURE_FILE => {
                let account = self
                    .secret_name
                    .strip_prefix("azure-storage-account-")
                    .and_then(|rest| rest.strip_suffix("-secret"));
                let group = (owner.mark)("kubernetes.io/azure-file-resource-group").unwrap_or_default();
                [&group, account.unwrap_or(&self.secret_name), id, owner.name, namespace].join("#")
            }
            _ => id.to_owned(),
        }
    }

    fn attributes(&self, driver: &str) -> BTreeMap<String, String> {
        let partition = self.partition.to_string();
        let all = match driver {
            AWS => vec![("partition", Some(partition))],
            GCE => vec![("partition", Some(if self.partition == 0 { String::new() } else { partition }))],
            AZURE_DISK => vec![
                ("kind", Some("Managed".to_owned())),
                ("cachingmode", self.caching_mode.clone()),
                ("fstype", self.fs_type.clone()),
            ],
            AZURE_FILE => vec![("sharename", Some(self.id.clone()))],
            VSPHERE => vec![("storagepolicyname", self.storage_policy_name.clone())],
            _ => Vec::new(),
        };
        all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn handles_are_those_of_the_drivers() {
        let zones = |key: &str| (key == "topology.kubernetes.io/zone").then(|| "us-east1-b__us-east1-c".to_owned());
        for (source, expected) in [
            (json!({"awsElasticBlockStore": {"volumeID": "aws://eu-west-1a/vol-01"}}), Some((AWS, "vol-01"))),
            (
                json!({"gcePersistentDisk": {"pdName": "d"}}),
                Some((GCE, "projects/UNSPECIFIED/regions/us-east1/disks/d")),
            ),
            (
                json!({"azureFile": {"secretName": "azure-storage-account-a-secret", "shareName": "s"}}),
                Some((AZURE_FILE, "#a#s#pv#ns")),
            ),
            (json!({"azureDisk": {"diskName": "d", "diskURI": "/u", "kind": "Managed"}}), Some((AZURE_DISK, "/u"))),
            (json!({"azureDisk": {"diskName": "d", "diskURI": "/u", "kind": "Shared"}}), None),
            (json!({"nfs": {"path": "/"}}), None),
        ] {
            let csi = InTree::of(&source).as_csi(&SourceOwner { name: "pv", namespace: "ns", mark: &zones });
            assert_eq!(csi.as_ref().map(|csi| (csi.driver.as_str(), csi.volume_handle.as_str())), expected, "{source}");
        }
    }
}
