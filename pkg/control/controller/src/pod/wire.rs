//! The wire format of Pods, as far as controllers read it.

use std::hash::Hash;

use compact_str::CompactString;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Toleration;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{
    ANNOTATIONS, CONDITIONS, ContainerSummary, DeviceClaim, LABELS, PodClaim, PodOwner, SlimPod, SlimPodCondition,
    TOLERATIONS, shared_owners,
};

/// A Pod.
#[derive(Deserialize)]
pub struct WirePod {
    #[serde(default)]
    metadata: WirePodMetadata,
    #[serde(default)]
    spec: WirePodSpec,
    #[serde(default)]
    status: WirePodStatus,
}

type Map = std::collections::BTreeMap<CompactString, CompactString>;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct WirePodMetadata {
    namespace: CompactString,
    name: CompactString,
    uid: CompactString,
    resource_version: CompactString,
    labels: Option<Map>,
    annotations: Option<Map>,
    owner_references: Option<Vec<PodOwner>>,
    finalizers: Option<Vec<CompactString>>,
    creation_timestamp: Option<Timestamp>,
    deletion_timestamp: Option<Timestamp>,
    deletion_grace_period_seconds: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct WirePodSpec {
    node_name: CompactString,
    hostname: CompactString,
    subdomain: CompactString,
    affinity: Option<WireAffinity>,
    tolerations: Option<Vec<Toleration>>,
    volumes: Option<Vec<WireVolume>>,
    resource_claims: Option<Vec<ResourceClaim>>,
    containers: Option<Vec<SpecContainer>>,
    init_containers: Option<Vec<SpecContainer>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WireVolume {
    #[serde(default)]
    name: CompactString,
    #[serde(default)]
    persistent_volume_claim: Option<ClaimSource>,
    #[serde(default)]
    ephemeral: Option<IgnoredAny>,
    #[serde(flatten)]
    in_tree: volume_binding::in_tree::InTree,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClaimSource {
    #[serde(default)]
    claim_name: CompactString,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ResourceClaim {
    name: CompactString,
    resource_claim_name: Option<CompactString>,
    resource_claim_template_name: Option<CompactString>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WireAffinity {
    #[serde(default)]
    node_affinity: Option<NodeAffinity>,
}

#[derive(Deserialize)]
struct NodeAffinity {
    #[serde(default, rename = "requiredDuringSchedulingIgnoredDuringExecution")]
    required: Option<NodeSelector>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NodeSelector {
    #[serde(default)]
    node_selector_terms: Option<Vec<NodeSelectorTerm>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NodeSelectorTerm {
    #[serde(default)]
    match_fields: Option<Vec<FieldRequirement>>,
}

#[derive(Deserialize)]
struct FieldRequirement {
    #[serde(default)]
    key: CompactString,
    #[serde(default)]
    values: Option<Vec<CompactString>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SpecContainer {
    #[serde(default)]
    ports: Option<Vec<WireContainerPort>>,
    #[serde(default)]
    restart_policy: Option<CompactString>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WireContainerPort {
    #[serde(default)]
    name: CompactString,
    container_port: i32,
    #[serde(default)]
    protocol: CompactString,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct WirePodStatus {
    reason: CompactString,
    phase: CompactString,
    conditions: Option<Vec<StatusCondition>>,
    #[serde(rename = "podIP")]
    pod_ip: CompactString,
    #[serde(rename = "podIPs")]
    pod_ips: Option<Vec<WirePodIp>>,
    /// With the names of claims from templates.
    resource_claim_statuses: Option<Vec<ResourceClaim>>,
    extended_resource_claim_status: Option<ResourceClaim>,
    container_statuses: Option<Vec<ContainerStatus>>,
    init_container_statuses: Option<Vec<ContainerStatus>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StatusCondition {
    #[serde(default, rename = "type")]
    kind: CompactString,
    #[serde(default)]
    status: CompactString,
    #[serde(default)]
    reason: CompactString,
    #[serde(default)]
    last_transition_time: Option<Timestamp>,
}

#[derive(Deserialize)]
struct WirePodIp {
    #[serde(default)]
    ip: CompactString,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContainerStatus {
    #[serde(default)]
    name: CompactString,
    #[serde(default)]
    restart_count: i32,
    #[serde(default)]
    state: Option<WireContainerState>,
}

#[derive(Deserialize)]
struct WireContainerState {
    #[serde(default)]
    running: Option<IgnoredAny>,
    #[serde(default)]
    terminated: Option<WireTerminatedState>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WireTerminatedState {
    #[serde(default)]
    exit_code: i32,
    #[serde(default)]
    finished_at: Option<Timestamp>,
}

impl From<WirePod> for SlimPod {
    fn from(wire: WirePod) -> Self {
        let WirePod { metadata, spec, status } = wire;
        let grace = jiff::SignedDuration::from_secs(metadata.deletion_grace_period_seconds.unwrap_or(0));
        let annotations = metadata.annotations.unwrap_or_default();
        let disks = spec
            .volumes
            .iter()
            .flatten()
            .filter_map(|volume| volume.in_tree.inline(&volume.name, &metadata.namespace))
            .collect();
        let claims = spec.volumes.into_iter().flatten().filter_map(|volume| claim_of(&metadata.name, volume)).collect();
        let extended = status.extended_resource_claim_status.map(|claim| device_claim(claim, &[]));
        let created = status.resource_claim_statuses.unwrap_or_default();
        let device_claims = spec.resource_claims.into_iter().flatten().map(|claim| device_claim(claim, &created));
        let mut ips: Vec<CompactString> = status.pod_ips.unwrap_or_default().into_iter().map(|ip| ip.ip).collect();
        if ips.is_empty() && !status.pod_ip.is_empty() {
            ips.push(status.pod_ip);
        }
        let conditions = status.conditions.unwrap_or_default();
        let is_refused = status.phase == "Failed"
            && !status.reason.is_empty()
            && status.container_statuses.as_ref().is_none_or(Vec::is_empty)
            && !conditions.iter().any(|one| one.kind == "DisruptionTarget" && one.status == "True");
        let changed = |kind: &str| conditions.iter().find(|one| one.kind == kind)?.last_transition_time;
        let ready_changed = changed("Ready");
        let disruption_changed = changed("DisruptionTarget");
        let condition = |c: StatusCondition| SlimPodCondition { kind: c.kind, status: c.status, reason: c.reason };
        let conditions: Vec<SlimPodCondition> = conditions.into_iter().map(condition).collect();
        let labels: Vec<_> = metadata.labels.unwrap_or_default().into_iter().collect();
        let main = status.container_statuses.unwrap_or_default().into_iter().map(|s| container(s, false));
        let init = status.init_container_statuses.unwrap_or_default().into_iter().map(|s| container(s, true));
        Self {
            namespace: metadata.namespace,
            name: metadata.name,
            uid: metadata.uid,
            resource_version: metadata.resource_version,
            labels: LABELS.get(labels, Hash::hash),
            annotations: annotations.into_iter().filter(|(key, _)| ANNOTATIONS.contains(&key.as_str())).collect(),
            owners: shared_owners(metadata.owner_references.unwrap_or_default()),
            finalizers: metadata.finalizers.unwrap_or_default().into(),
            created: metadata.creation_timestamp,
            deleted: metadata.deletion_timestamp.map(|end| end.checked_sub(grace).unwrap_or(end)),
            node_name: spec.node_name,
            target_node: spec.affinity.and_then(target_node).unwrap_or_default(),
            hostname: spec.hostname,
            subdomain: spec.subdomain,
            tolerations: TOLERATIONS.get(spec.tolerations.unwrap_or_default(), |all, hasher| {
                all.iter().for_each(|one| (&one.key, &one.value, one.toleration_seconds).hash(hasher));
            }),
            claims,
            disks,
            device_claims: device_claims.chain(extended).collect(),
            ports: named_ports(spec.containers, spec.init_containers),
            phase: status.phase,
            is_evicted: status.reason == "Evicted",
            is_refused,
            conditions: CONDITIONS.get(conditions, Hash::hash),
            ready_changed,
            disruption_changed,
            ips: ips.into(),
            containers: main.chain(init).collect(),
        }
    }
}

fn claim_of(pod: &str, volume: WireVolume) -> Option<PodClaim> {
    match (volume.persistent_volume_claim, volume.ephemeral) {
        (Some(source), _) => Some(PodClaim { name: source.claim_name, ephemeral: CompactString::default() }),
        (None, Some(_)) => {
            Some(PodClaim { name: volume_binding::ephemeral_claim(pod, &volume.name).into(), ephemeral: volume.name })
        }
        (None, None) => None,
    }
}

/// `created` has the names of claims that were created from templates, or none if the pod does not need one.
fn device_claim(claim: ResourceClaim, created: &[ResourceClaim]) -> DeviceClaim {
    let known = created.iter().find(|known| known.name == claim.name);
    let known = known.map(|known| known.resource_claim_name.clone().unwrap_or_default());
    DeviceClaim {
        name: claim.name,
        template: claim.resource_claim_template_name.unwrap_or_default(),
        claim: claim.resource_claim_name.or(known),
    }
}

fn container(status: ContainerStatus, init: bool) -> ContainerSummary {
    let state = status.state;
    let running = state.as_ref().is_some_and(|state| state.running.is_some());
    let terminated = state.and_then(|state| state.terminated).map(|t| (t.exit_code, t.finished_at));
    ContainerSummary { name: status.name, init, restarts: status.restart_count, terminated, running }
}

/// Ports of containers and of sidecars, which are init containers that always restart.
fn named_ports(
    containers: Option<Vec<SpecContainer>>,
    init: Option<Vec<SpecContainer>>,
) -> Box<[(CompactString, i32, CompactString)]> {
    let sidecars = init.into_iter().flatten().filter(|c| pod_rules::is_sidecar(c.restart_policy.as_deref()));
    let ports = containers.into_iter().flatten().chain(sidecars).flat_map(|c| c.ports.unwrap_or_default());
    let named = ports.filter(|port| !port.name.is_empty());
    named.map(|port| (port.name, port.container_port, port.protocol)).collect()
}

/// The node to which a required node affinity on `metadata.name` pins the pod.
fn target_node(affinity: WireAffinity) -> Option<CompactString> {
    let terms = affinity.node_affinity?.required?.node_selector_terms?;
    let mut fields = terms.into_iter().flat_map(|term| term.match_fields.unwrap_or_default());
    fields.find_map(|field| field.values.into_iter().flatten().next().filter(|_| field.key == "metadata.name"))
}
