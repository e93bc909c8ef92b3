//! The part of a PersistentVolumeClaim that matters for binding.

use apimachinery::labels::LabelSelector;
use client::{ObjectKey, ObjectReference};
use compact_str::CompactString;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde::Deserialize;
use serde_json::Value;

use crate::wire::{AccessModes, Metadata, StorageAmounts};
use crate::{BIND_COMPLETED, BOUND_BY_CONTROLLER, PROVISIONER, PROVISIONER_BETA, SELECTED_NODE};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum ClaimPhase {
    Pending,
    Bound,
    Lost,
    #[default]
    #[serde(other)]
    None,
}

impl ClaimPhase {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Pending => "Pending",
            Self::Bound => "Bound",
            Self::Lost => "Lost",
        }
    }
}

/// The fields that binding reads. Built while parsing, so the full object is never in memory.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "WireClaim")]
pub struct Claim {
    pub namespace: CompactString,
    pub name: CompactString,
    pub uid: CompactString,
    pub resource_version: CompactString,
    pub owners: Box<[OwnerReference]>,
    pub finalizers: Box<[CompactString]>,
    pub is_deleting: bool,
    /// `None` if it leaves the class to the cluster; empty if it wants none.
    pub class: Option<CompactString>,
    /// The VolumeAttributesClass; empty if there is none.
    pub attributes_class: CompactString,
    pub modes: AccessModes,
    /// Whether it wants a block device instead of a file system.
    pub is_block: bool,
    /// Bytes.
    pub request: i64,
    pub selector: Option<Box<LabelSelector>>,
    /// The volume that it requests or has; empty if there is none.
    pub volume: CompactString,
    pub selected_node: Option<CompactString>,
    /// The provisioner that was asked for a volume.
    pub provisioner: CompactString,
    pub is_bind_completed: bool,
    pub is_bound_by_controller: bool,
    pub phase: ClaimPhase,
    /// The volume's access modes according to the status.
    pub status_modes: AccessModes,
    pub status_bytes: Option<i64>,
    pub status_attributes_class: CompactString,
    /// The VolumeAttributesClass that the volume is being changed to.
    pub next_attributes_class: CompactString,
}

client::cached!(Claim, "", "v1", "persistentvolumeclaims");

impl Claim {
    pub fn key(&self) -> ObjectKey {
        ObjectKey { namespace: self.namespace.clone(), name: self.name.clone() }
    }

    pub fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some("v1".into()),
            kind: Some("PersistentVolumeClaim".into()),
            namespace: Some(self.namespace.to_string()),
            name: Some(self.name.to_string()),
            uid: Some(self.uid.to_string()),
            resource_version: Some(self.resource_version.to_string()),
            field_path: None,
        }
    }

    /// UID of its controller: the pod, if it belongs to an ephemeral volume.
    pub fn controller(&self) -> Option<&str> {
        self.owners.iter().find(|owner| owner.controller == Some(true)).map(|owner| owner.uid.as_str())
    }

    /// The name of its class; empty if there is none.
    pub fn class_name(&self) -> &str {
        self.class.as_deref().unwrap_or("")
    }

    /// Whether both sides of the binding are written.
    pub fn is_fully_bound(&self) -> bool {
        !self.volume.is_empty() && self.is_bind_completed
    }
}

#[derive(Deserialize)]
struct WireClaim {
    #[serde(default)]
    metadata: Metadata,
    #[serde(default)]
    spec: ClaimSpec,
    #[serde(default)]
    status: ClaimStatus,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ClaimSpec {
    access_modes: AccessModes,
    resources: ClaimResources,
    storage_class_name: Option<CompactString>,
    volume_attributes_class_name: Option<CompactString>,
    volume_mode: Option<CompactString>,
    volume_name: CompactString,
    selector: Option<Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ClaimResources {
    requests: Option<StorageAmounts>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ClaimStatus {
    phase: ClaimPhase,
    access_modes: AccessModes,
    capacity: Option<StorageAmounts>,
    current_volume_attributes_class_name: Option<CompactString>,
    modify_volume_status: Option<VolumeModification>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct VolumeModification {
    target_volume_attributes_class_name: CompactString,
}

impl From<WireClaim> for Claim {
    fn from(WireClaim { metadata, spec, status }: WireClaim) -> Self {
        let bytes = |amounts: Option<StorageAmounts>| amounts.unwrap_or_default().storage;
        // An invalid selector matches nothing; the API server would have refused it.
        let selector = spec.selector.map(|s| LabelSelector::from_value(Some(&s)).unwrap_or(LabelSelector::nothing()));
        let provisioner = metadata.annotation(PROVISIONER).or(metadata.annotation(PROVISIONER_BETA));
        Self {
            is_deleting: metadata.deletion_timestamp.is_some(),
            class: metadata.old_class().or(spec.storage_class_name),
            attributes_class: spec.volume_attributes_class_name.unwrap_or_default(),
            modes: spec.access_modes,
            is_block: spec.volume_mode.is_some_and(|mode| mode == "Block"),
            request: bytes(spec.resources.requests).0.unwrap_or(0),
            selector: selector.map(Box::new),
            volume: spec.volume_name,
            selected_node: metadata.annotation(SELECTED_NODE).cloned(),
            provisioner: provisioner.cloned().unwrap_or_default(),
            is_bind_completed: metadata.annotation(BIND_COMPLETED).is_some(),
            is_bound_by_controller: metadata.annotation(BOUND_BY_CONTROLLER).is_some(),
            phase: status.phase,
            status_modes: status.access_modes,
            status_bytes: bytes(status.capacity).0,
            status_attributes_class: status.current_volume_attributes_class_name.unwrap_or_default(),
            next_attributes_class: status.modify_volume_status.unwrap_or_default().target_volume_attributes_class_name,
            owners: metadata.owner_references.unwrap_or_default().into(),
            finalizers: metadata.finalizers.unwrap_or_default().into(),
            namespace: metadata.namespace,
            name: metadata.name,
            uid: metadata.uid,
            resource_version: metadata.resource_version,
        }
    }
}
