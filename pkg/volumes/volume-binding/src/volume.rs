//! The part of a PersistentVolume that matters for binding.

use apimachinery::node_selector::NodeSelector;
use client::{ObjectKey, ObjectReference};
use compact_str::CompactString;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::claim::Claim;
use crate::in_tree::{InTree, SourceOwner};
use crate::wire::{AccessModes, Map, Metadata, StorageAmounts};
use crate::{BOUND_BY_CONTROLLER, PROVISIONED_BY};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum VolumePhase {
    Pending,
    Available,
    Bound,
    Released,
    Failed,
    #[default]
    #[serde(other)]
    None,
}

impl VolumePhase {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Pending => "Pending",
            Self::Available => "Available",
            Self::Bound => "Bound",
            Self::Released => "Released",
            Self::Failed => "Failed",
        }
    }
}

/// What happens to a volume whose claim is gone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum ReclaimPolicy {
    #[default]
    Retain,
    Delete,
    Recycle,
    #[serde(other)]
    Unknown,
}

/// The claim that a volume is reserved for or bound to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ClaimRef {
    pub namespace: CompactString,
    pub name: CompactString,
    /// Empty while the claim does not exist yet.
    pub uid: CompactString,
}

impl ClaimRef {
    pub fn key(&self) -> ObjectKey {
        ObjectKey { namespace: self.namespace.clone(), name: self.name.clone() }
    }
}

/// The kind of storage, as far as it determines who can delete the data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SourceKind {
    Csi,
    HostPath,
    Nfs,
    #[default]
    Other,
}

/// A volume of a CSI driver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CsiSource {
    pub driver: CompactString,
    pub volume_handle: CompactString,
}

/// The fields that binding reads. Built while parsing, so the full object is never in memory.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "WireVolume")]
pub struct Volume {
    pub name: CompactString,
    pub uid: CompactString,
    pub resource_version: CompactString,
    pub labels: Box<[(CompactString, CompactString)]>,
    pub finalizers: Box<[CompactString]>,
    pub is_deleting: bool,
    /// Empty if there is none.
    pub class: CompactString,
    /// The VolumeAttributesClass; empty if there is none.
    pub attributes_class: CompactString,
    pub modes: AccessModes,
    /// Whether it is a block device instead of a file system.
    pub is_block: bool,
    pub bytes: Option<i64>,
    pub claim: Option<Box<ClaimRef>>,
    /// Nodes that can reach it; all if there is none.
    pub affinity: Option<Box<NodeSelector>>,
    pub reclaim: ReclaimPolicy,
    pub source: SourceKind,
    /// Also set for the types that a driver has replaced.
    pub csi: Option<Box<CsiSource>>,
    /// The provisioner that created it; empty if a person did.
    pub provisioner: CompactString,
    /// Whether another provisioner than its creator is now responsible for it.
    pub is_migrated: bool,
    /// Whether it is hand-written, and has got backups.
    pub has_data_node: bool,
    pub is_bound_by_controller: bool,
    pub phase: VolumePhase,
}

impl client::Cached for Volume {
    const GROUP: &'static str = "";
    const VERSION: &'static str = "v1";
    const PLURAL: &'static str = "persistentvolumes";

    fn namespace(&self) -> &str {
        ""
    }
    fn name(&self) -> &str {
        &self.name
    }
    fn resource_version(&self) -> &str {
        &self.resource_version
    }
}

impl Volume {
    pub fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some("v1".into()),
            kind: Some("PersistentVolume".into()),
            name: Some(self.name.to_string()),
            uid: Some(self.uid.to_string()),
            resource_version: Some(self.resource_version.to_string()),
            ..ObjectReference::default()
        }
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        self.labels.iter().find(|(k, _)| k == key).map(|(_, value)| value.as_str())
    }

    /// Whether any claim may have it.
    pub fn is_free(&self) -> bool {
        self.claim.is_none() && self.phase == VolumePhase::Available
    }

    /// Whether it is reserved for this claim by name, or bound to it.
    pub fn is_bound_to(&self, claim: &Claim) -> bool {
        self.claim.as_ref().is_some_and(|bound| {
            bound.name == claim.name
                && bound.namespace == claim.namespace
                && (bound.uid.is_empty() || bound.uid == claim.uid)
        })
    }

    /// The volume as it will be after it is bound to the claim.
    pub fn promised_to(&self, claim: &Claim) -> Self {
        let namespace = claim.namespace.clone();
        let name = claim.name.clone();
        let uid = claim.uid.clone();
        Self { claim: Some(Box::new(ClaimRef { namespace, name, uid })), ..self.clone() }
    }

    /// Whether a node with this name and these labels can reach it.
    pub fn is_reachable<'a>(&self, node: &'a str, label: &impl Fn(&str) -> Option<&'a str>) -> bool {
        self.affinity.as_ref().is_none_or(|affinity| affinity.matches(node, label))
    }
}

#[derive(Deserialize)]
struct WireVolume {
    #[serde(default)]
    metadata: Metadata,
    #[serde(default)]
    spec: VolumeSpec,
    #[serde(default)]
    status: VolumeStatus,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct VolumeSpec {
    capacity: Option<StorageAmounts>,
    access_modes: AccessModes,
    claim_ref: Option<Box<ClaimRef>>,
    persistent_volume_reclaim_policy: ReclaimPolicy,
    storage_class_name: CompactString,
    volume_attributes_class_name: Option<CompactString>,
    volume_mode: Option<CompactString>,
    node_affinity: Option<VolumeAffinity>,
    csi: Option<Box<CsiSource>>,
    host_path: Option<IgnoredAny>,
    nfs: Option<IgnoredAny>,
    #[serde(flatten)]
    in_tree: InTree,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct VolumeAffinity {
    required: Option<Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct VolumeStatus {
    phase: VolumePhase,
}

impl From<WireVolume> for Volume {
    fn from(WireVolume { mut metadata, spec, status }: WireVolume) -> Self {
        let source = match (&spec.csi, spec.host_path, spec.nfs) {
            (Some(_), _, _) => SourceKind::Csi,
            (_, Some(_), _) => SourceKind::HostPath,
            (_, _, Some(_)) => SourceKind::Nfs,
            _ => SourceKind::Other,
        };
        let labels: Box<[(CompactString, CompactString)]> =
            metadata.labels.take().map(Map::into_iter).into_iter().flatten().collect();
        let mark = |key: &str| {
            let label = labels.iter().find(|(name, _)| name == key).map(|(_, value)| value);
            label.or(metadata.annotation(key)).map(ToString::to_string)
        };
        let namespace = spec.claim_ref.as_ref().map_or("", |claim| &claim.namespace);
        let translated = spec.in_tree.as_csi(&SourceOwner { name: &metadata.name, namespace, mark: &mark });
        let translated = translated
            .map(|csi| Box::new(CsiSource { driver: csi.driver.into(), volume_handle: csi.volume_handle.into() }));
        let affinity = spec.node_affinity.and_then(|affinity| affinity.required);
        Self {
            is_deleting: metadata.deletion_timestamp.is_some(),
            class: metadata.old_class().unwrap_or(spec.storage_class_name),
            attributes_class: spec.volume_attributes_class_name.unwrap_or_default(),
            modes: spec.access_modes,
            is_block: spec.volume_mode.is_some_and(|mode| mode == "Block"),
            bytes: spec.capacity.and_then(|capacity| capacity.storage.0),
            claim: spec.claim_ref,
            affinity: affinity.map(|required| Box::new(NodeSelector::from_value(&required))),
            reclaim: spec.persistent_volume_reclaim_policy,
            source,
            csi: spec.csi.or(translated),
            provisioner: metadata.annotation(PROVISIONED_BY).cloned().unwrap_or_default(),
            is_migrated: metadata.annotation("pv.kubernetes.io/migrated-to").is_some_and(|to| !to.is_empty()),
            has_data_node: metadata.annotation(crate::DATA_NODE).is_some(),
            is_bound_by_controller: metadata.annotation(BOUND_BY_CONTROLLER).is_some(),
            phase: status.phase,
            labels,
            finalizers: metadata.finalizers.unwrap_or_default().into(),
            name: metadata.name,
            uid: metadata.uid,
            resource_version: metadata.resource_version,
        }
    }
}
