//! The data of a PersistentVolume of any kind.

use apimachinery::meta::ObjectExt as _;
use k8s_openapi::api::core::v1::PersistentVolume;
use serde_json::Value;
use volume_api::hand_written::{self, BackupObstacle};
use volume_api::volume::LocalVolume;
use workload_needs::Storage;

use crate::workload::opts_out;

pub(crate) struct VolumeData {
    pub name: String,
    pub namespace: String,
    pub claim: String,
    pub place: DataPlace,
    pub has_backup: bool,
    /// Its claim is in use, and the backups of volumes were turned off since its last one.
    pub backups_have_stopped: bool,
    pub has_opted_out: bool,
    /// Its claim is gone, and it keeps the data.
    pub is_released: bool,
    pub is_ephemeral: bool,
}

pub(crate) enum DataPlace {
    /// A directory that Coracle can back up.
    Local,
    /// A directory of the S3 server that has the backups.
    Bucket,
    /// A path on a node that it does not back up.
    OtherPath(BackupObstacle),
    /// With a description of the storage.
    Remote(String),
}

impl VolumeData {
    /// `None` if no claim has used the volume, or its data is about to be deleted.
    pub fn of(object: &Value) -> Option<Self> {
        let spec = &object["spec"];
        let phase = object.str_at("status/phase");
        let is_released = matches!(phase, "Released" | "Failed");
        let is_kept = is_released && spec["persistentVolumeReclaimPolicy"] == "Retain";
        if phase != "Bound" && !is_kept {
            return None;
        }

        let volume: PersistentVolume = apimachinery::json::from_value(object).unwrap_or_default();
        let obstacle = hand_written::obstacle(&volume);
        let record = LocalVolume::of(volume).map(|local| local.record).unwrap_or_default();
        let place = match obstacle {
            _ if record.holds_bucket => DataPlace::Bucket,
            Some(obstacle) => DataPlace::OtherPath(obstacle),
            None => place_of(spec),
        };
        Some(Self {
            name: object.name().to_owned(),
            namespace: spec.str_at("claimRef/namespace").to_owned(),
            claim: spec.str_at("claimRef/name").to_owned(),
            place,
            has_backup: record.backup.last.is_some() && !record.backup.has_old_destination,
            backups_have_stopped: record.backup.last.is_some()
                && !record.backup.is_expected
                && !is_released
                && !record.holds_bucket,
            has_opted_out: record.is_excluded && !record.holds_bucket || opts_out(object),
            is_released,
            is_ephemeral: false,
        })
    }

    pub fn is_of(&self, namespace: &str, claim: &str) -> bool {
        !self.is_released && self.namespace == namespace && self.claim == claim
    }

    pub fn claim_name(&self) -> String {
        format!("{}/{}", self.namespace, self.claim)
    }
}

fn place_of(spec: &Value) -> DataPlace {
    match Storage::of(spec) {
        Some(Storage::HostPath(_)) => DataPlace::Local,
        Some(remote) => DataPlace::Remote(remote.to_string()),
        None => DataPlace::Remote("other storage".to_owned()),
    }
}
