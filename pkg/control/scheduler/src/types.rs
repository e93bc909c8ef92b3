//! The fields of pods and nodes that the scheduler reads, and no others: there may be 100,000 pods.

mod requests;
mod shared;

use std::sync::{Arc, OnceLock};

use apimachinery::node_selector::NodeSelector;
use client::ObjectKey;
use compact_str::CompactString;
use k8s_openapi::api::core::v1::{Affinity, Taint, Toleration, TopologySpreadConstraint};
use serde::Deserialize;
use serde::de::IgnoredAny;
use volume_binding::ephemeral_claim;

pub use crate::metadata::{Labels, Metadata};
use crate::resources::{ResourceList, Resources};
use crate::terms::AffinityTerms;

pub use scheduler_config::DEFAULT_SCHEDULER;

/// A pod's own fields, and the spec that it shares with equal pods.
#[derive(Debug, Default, Deserialize)]
#[serde(from = "DecodedPod")]
pub struct Pod {
    pub metadata: Metadata,
    pub node_name: String,
    pub spec: Arc<PodSpec>,
    pub status: PodStatus,
    /// The pod has a controller.
    pub is_controlled: bool,
    terms: OnceLock<Option<Arc<AffinityTerms>>>,
}

/// A pod as decoded.
#[derive(Deserialize)]
struct DecodedPod {
    metadata: Metadata,
    #[serde(default)]
    spec: PodSpec,
    #[serde(default)]
    status: requests::DecodedStatus,
}

impl From<DecodedPod> for Pod {
    fn from(mut pod: DecodedPod) -> Self {
        let node_name = std::mem::take(&mut pod.spec.node_name);
        // Only volumes with claims matter, and the names of others differ from pod to pod.
        pod.spec.volumes.retain(|volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some());
        let owners = std::mem::take(&mut pod.metadata.owner_references);
        pod.metadata.labels = shared::labels(std::mem::take(&mut pod.metadata.labels));
        Self {
            metadata: pod.metadata,
            node_name,
            status: pod.status.into_status(&pod.spec),
            spec: shared::spec(pod.spec),
            is_controlled: owners.iter().any(|owner| owner.controller),
            terms: OnceLock::new(),
        }
    }
}

/// A value computed from the other fields of its struct, which equality ignores.
#[derive(Debug)]
struct ComputedField<T>(OnceLock<T>);

impl<T> Default for ComputedField<T> {
    fn default() -> Self {
        Self(OnceLock::new())
    }
}

impl<T> PartialEq for ComputedField<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct PodSpec {
    /// Empty in the shared spec: [`Pod`] has its own field for it.
    node_name: String,
    pub scheduler_name: String,
    pub priority: i32,
    pub preemption_policy: String,
    pub node_selector: Labels,
    pub affinity: Option<Box<Affinity>>,
    pub tolerations: Vec<Toleration>,
    pub topology_spread_constraints: Vec<TopologySpreadConstraint>,
    pub scheduling_gates: Vec<NameReference>,
    scheduling_group: Option<SchedulingGroup>,
    pub containers: Vec<Container>,
    pub init_containers: Vec<Container>,
    pub overhead: ResourceList,
    pub resources: Option<ResourceRequirements>,
    pub volumes: Vec<Volume>,
    pub resource_claims: Vec<DeviceClaim>,
    pub host_network: bool,
    #[serde(skip)]
    requests: ComputedField<Resources>,
    /// The inter-pod affinity of pods in this namespace, the first one with such a pod.
    #[serde(skip)]
    terms: ComputedField<(String, Option<Arc<AffinityTerms>>)>,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
struct SchedulingGroup {
    pod_group_name: String,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct NameReference {
    pub name: String,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct Container {
    pub name: String,
    pub image: String,
    pub resources: ResourceRequirements,
    pub ports: Vec<Port>,
    /// `Always` makes an init container a sidecar.
    pub restart_policy: String,
    pub restart_policy_rules: Vec<RestartRule>,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct RestartRule {
    pub action: String,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct ResourceRequirements {
    pub requests: ResourceList,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct Port {
    pub host_port: i32,
    #[serde(rename = "hostIP")]
    pub host_ip: String,
    pub protocol: String,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct Volume {
    pub name: String,
    pub persistent_volume_claim: Option<ClaimSource>,
    /// Present for a generic ephemeral volume, whose claim is named `<pod>-<volume>`.
    pub ephemeral: Option<IgnoredAny>,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimSource {
    pub claim_name: String,
}

/// A ResourceClaim of the pod.
#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct DeviceClaim {
    pub name: String,
    /// `None` if the claim is created from a template.
    pub resource_claim_name: Option<String>,
}

/// The ResourceClaim created from a template; none if the pod does not need it.
#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct CreatedClaim {
    pub name: String,
    pub resource_claim_name: Option<String>,
}

#[derive(Debug, Default)]
pub struct PodStatus {
    pub phase: String,
    pub nominated_node_name: String,
    /// In RFC 3339, so that strings sort by time.
    pub start_time: String,
    /// The scheduler has chosen the pod as a victim.
    pub is_preempted: bool,
    pub resource_claim_statuses: Vec<CreatedClaim>,
    held_while_resizing: Option<Box<Resources>>,
}

impl Pod {
    pub fn requests(&self) -> &Resources {
        let of_spec = || self.spec.requests.0.get_or_init(|| Resources::of_pod(&self.spec));
        self.status.held_while_resizing.as_deref().unwrap_or_else(of_spec)
    }

    /// The pod's inter-pod affinity, if it has any.
    pub fn terms(&self) -> Option<&Arc<AffinityTerms>> {
        let namespace = &self.metadata.namespace;
        let compile = || AffinityTerms::of(self.spec.affinity.as_deref()?, &self.metadata);
        let (known, shared) = self.spec.terms.0.get_or_init(|| (namespace.clone(), compile()));
        if known == namespace { shared.as_ref() } else { self.terms.get_or_init(compile).as_ref() }
    }

    /// The name of the original, if this pod was created as a spare.
    pub fn spare_for(&self) -> Option<&str> {
        self.metadata.annotations.spare_for.as_deref()
    }

    /// The PodGroup with which the pod is scheduled.
    pub fn group(&self) -> Option<ObjectKey> {
        let group = self.spec.scheduling_group.as_ref()?;
        Some(ObjectKey::new(&self.metadata.namespace, &group.pod_group_name))
    }

    /// Whether the new version of this pod uses the same resources on the same node and looks the same to other pods'
    /// rules.
    pub fn is_same_to_others(&self, new: &Self) -> bool {
        self.metadata.uid == new.metadata.uid
            && self.node_name == new.node_name
            && self.metadata.labels == new.metadata.labels
            && self.is_deleting() == new.is_deleting()
            && self.is_terminal() == new.is_terminal()
            && self.status.start_time == new.status.start_time
            && self.status.is_preempted == new.status.is_preempted
            && self.requests() == new.requests()
    }

    /// Whether the new version of this pod takes less room, or no longer matches selectors that this one matches.
    /// Topology spread does not count terminating pods.
    pub fn gives_way_to_others(&self, new: &Self) -> bool {
        self.metadata.labels != new.metadata.labels
            || self.requests() != new.requests()
            || self.is_deleting() != new.is_deleting()
    }

    pub fn path(&self) -> String {
        // The API server has validated both names, so they need no escaping.
        format!("/api/v1/namespaces/{}/pods/{}", self.metadata.namespace, self.metadata.name)
    }

    pub fn is_terminal(&self) -> bool {
        self.status.phase == "Succeeded" || self.status.phase == "Failed"
    }

    pub fn is_deleting(&self) -> bool {
        self.metadata.deletion_timestamp
    }

    /// The host ports that the pod uses: (address, protocol, port).
    pub fn host_ports(&self) -> impl Iterator<Item = (&str, &str, i32)> {
        let sidecars = self.spec.init_containers.iter().filter(|c| pod_rules::is_sidecar(Some(&c.restart_policy)));
        let ports = self.spec.containers.iter().chain(sidecars).flat_map(|c| &c.ports);
        ports.filter(|p| p.host_port > 0).map(|p| {
            let address = if p.host_ip.is_empty() { "0.0.0.0" } else { &p.host_ip };
            let protocol = if p.protocol.is_empty() { "TCP" } else { &p.protocol };
            (address, protocol, p.host_port)
        })
    }

    /// The claims of the pod's volumes, and whether the pod owns them (generic ephemeral volumes).
    pub fn claims(&self) -> impl Iterator<Item = (ObjectKey, bool)> {
        let key = |name: &str| ObjectKey::new(&self.metadata.namespace, name);
        self.spec.volumes.iter().filter_map(move |volume| match (&volume.persistent_volume_claim, volume.ephemeral) {
            (Some(claim), _) => Some((key(&claim.claim_name), false)),
            (None, Some(_)) => Some((key(&ephemeral_claim(&self.metadata.name, &volume.name)), true)),
            (None, None) => None,
        })
    }

    /// The pod's ResourceClaims, and whether they were created from a template. `None` stands for one that does not
    /// exist yet.
    pub fn resource_claims(&self) -> impl Iterator<Item = Option<(ObjectKey, bool)>> {
        let key = |name: &str| ObjectKey::new(&self.metadata.namespace, name);
        self.spec.resource_claims.iter().filter_map(move |claim| {
            if let Some(name) = &claim.resource_claim_name {
                return Some(Some((key(name), false)));
            }
            match self.status.resource_claim_statuses.iter().find(|created| created.name == claim.name) {
                Some(created) => created.resource_claim_name.as_ref().map(|name| Some((key(name), true))),
                None => Some(None),
            }
        })
    }
}

client::cached!(Pod, "", "v1", "pods", at metadata);

/// A second view of Nodes: it has no field of the shared view's spec or status, and its images are large.
#[derive(Debug, Default, Deserialize)]
pub struct Node {
    pub metadata: Metadata,
    #[serde(default)]
    pub spec: NodeSpec,
    #[serde(default)]
    pub status: NodeStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct NodeSpec {
    pub unschedulable: bool,
    pub taints: Vec<Taint>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeStatus {
    pub declared_features: Vec<CompactString>,
    pub allocatable: ResourceList,
    pub images: Vec<NodeImage>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeImage {
    #[serde(deserialize_with = "client::null_as_empty")]
    pub names: Vec<String>,
    pub size_bytes: i64,
}

client::cached!(Node, "", "v1", "nodes", at metadata);

impl Node {
    pub fn label(&self, key: &str) -> Option<&str> {
        self.metadata.labels.get(key).map(String::as_str)
    }

    pub fn is_in(&self, selector: &NodeSelector) -> bool {
        selector.matches(&self.metadata.name, &|key| self.label(key))
    }
}
