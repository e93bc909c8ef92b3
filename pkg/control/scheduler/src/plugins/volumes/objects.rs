//! The fields of CSINode, CSIDriver, CSIStorageCapacity and VolumeAttachment objects that the scheduler reads.

use apimachinery::labels::LabelSelector;
use apimachinery::quantity::Quantity;
use compact_str::CompactString;
use component_helpers::meta::ObjectMeta;
use serde::Deserialize;
use serde_json::Value;

/// The drivers of a node.
#[derive(Debug, Default, Deserialize)]
pub struct CsiNode {
    pub metadata: ObjectMeta,
    #[serde(default)]
    spec: CsiNodeSpec,
}

client::cached!(CsiNode, "storage.k8s.io", "v1", "csinodes", at metadata);

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct CsiNodeSpec {
    #[serde(deserialize_with = "client::null_as_empty")]
    drivers: Vec<NodeDriver>,
}

#[derive(Debug, Deserialize)]
struct NodeDriver {
    name: CompactString,
    #[serde(default)]
    allocatable: Option<AllocatableVolumes>,
}

#[derive(Debug, Deserialize)]
struct AllocatableVolumes {
    #[serde(default)]
    count: Option<usize>,
}

impl CsiNode {
    pub fn has(&self, driver: &str) -> bool {
        self.spec.drivers.iter().any(|one| one.name == driver)
    }

    /// The maximum number of attached volumes of the driver; `None` if unlimited.
    pub fn limit(&self, driver: &str) -> Option<usize> {
        self.spec.drivers.iter().find(|one| one.name == driver)?.allocatable.as_ref()?.count
    }
}

#[derive(Debug, Default, Deserialize)]
pub struct CsiDriver {
    pub metadata: ObjectMeta,
    #[serde(default)]
    pub spec: CsiDriverSpec,
}

client::cached!(CsiDriver, "storage.k8s.io", "v1", "csidrivers", at metadata);

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CsiDriverSpec {
    /// The driver publishes its capacity.
    pub storage_capacity: bool,
    /// Pods with volumes of the driver run only on nodes that have it.
    pub prevent_pod_scheduling_if_missing: bool,
}

/// A volume that is attached to a node, or will be.
#[derive(Debug, Default, Deserialize)]
pub struct Attachment {
    pub metadata: ObjectMeta,
    #[serde(default)]
    pub spec: AttachmentSpec,
}

client::cached!(Attachment, "storage.k8s.io", "v1", "volumeattachments", at metadata);

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AttachmentSpec {
    pub node_name: String,
    pub attacher: CompactString,
    pub source: AttachedSource,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AttachedSource {
    pub persistent_volume_name: CompactString,
}

/// The capacity that a driver has left for some nodes: a `CSIStorageCapacity`.
#[derive(Debug, Deserialize)]
#[serde(from = "WireStorageCapacity")]
pub struct CsiStorageCapacity {
    pub metadata: ObjectMeta,
    pub class: CompactString,
    /// The largest volume that can be created.
    pub bytes: Option<i64>,
    /// The nodes with access to this capacity.
    pub nodes: LabelSelector,
}

client::cached!(CsiStorageCapacity, "storage.k8s.io", "v1", "csistoragecapacities", at metadata);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WireStorageCapacity {
    metadata: ObjectMeta,
    #[serde(default)]
    storage_class_name: CompactString,
    #[serde(default)]
    capacity: Option<Value>,
    #[serde(default)]
    maximum_volume_size: Option<Value>,
    #[serde(default)]
    node_topology: Option<Value>,
}

impl From<WireStorageCapacity> for CsiStorageCapacity {
    fn from(wire: WireStorageCapacity) -> Self {
        // The maximum volume size is the more precise of the two.
        let bytes = wire.maximum_volume_size.or(wire.capacity).and_then(|value| Quantity::from_value(&value).ok());
        Self {
            metadata: wire.metadata,
            class: wire.storage_class_name,
            bytes: bytes.map(|quantity| quantity.value()),
            nodes: LabelSelector::from_value(wire.node_topology.as_ref()).unwrap_or(LabelSelector::nothing()),
        }
    }
}
