//! The part of a Pod that controllers read, a tenth of the typed form: there may be 100,000 pods.

mod wire;

use std::hash::Hash;
use std::sync::{Arc, LazyLock};

use apimachinery::stored_time::credible;
use client::Interner;
use compact_str::CompactString;
use failover::choice::{self, FailoverMode};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeSpec;
use k8s_openapi::api::core::v1::{ObjectReference, Toleration};
use serde::Deserialize;

/// The fields of a Pod that any controller reads. Built while parsing, so the full object is never in memory. Fields that
/// are equal for many pods are shared.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "wire::WirePod")]
pub struct SlimPod {
    pub namespace: CompactString,
    pub name: CompactString,
    pub uid: CompactString,
    pub resource_version: CompactString,
    pub labels: Arc<[(CompactString, CompactString)]>,
    /// Those of [`ANNOTATIONS`] that the pod has.
    pub annotations: Box<[(CompactString, CompactString)]>,
    pub owners: Arc<[PodOwner]>,
    pub finalizers: Box<[CompactString]>,
    pub created: Option<Timestamp>,
    /// When the deletion was requested. The `deletionTimestamp` is later by the grace period.
    pub deleted: Option<Timestamp>,
    pub node_name: CompactString,
    /// The node that a DaemonSet's pod is intended for, according to its node affinity.
    pub target_node: CompactString,
    pub hostname: CompactString,
    pub subdomain: CompactString,
    pub tolerations: Arc<[Toleration]>,
    /// PersistentVolumeClaims of its volumes.
    pub claims: Box<[PodClaim]>,
    /// Its own volumes that a CSI driver must attach, such as `awsElasticBlockStore`.
    pub disks: Box<[PersistentVolumeSpec]>,
    /// ResourceClaims, also the one for extended resources.
    pub device_claims: Box<[DeviceClaim]>,
    /// Named container ports: name, number, protocol.
    pub ports: Box<[(CompactString, i32, CompactString)]>,
    pub phase: CompactString,
    /// The kubelet ended the pod for lack of resources.
    pub is_evicted: bool,
    /// Its node has rejected the pod, so it has failed without ever having a container.
    pub is_refused: bool,
    pub conditions: Arc<[SlimPodCondition]>,
    /// When the `Ready` condition last changed.
    pub ready_changed: Option<Timestamp>,
    /// When the `DisruptionTarget` condition last changed.
    pub disruption_changed: Option<Timestamp>,
    pub ips: Box<[CompactString]>,
    pub containers: Box<[ContainerSummary]>,
}

/// Annotations that controllers read.
const ANNOTATIONS: [&str; 7] = [
    choice::ANNOTATION,
    failover::permit::INHERITED_FROM,
    failover::spare::SPARE_FOR,
    "controller.kubernetes.io/pod-deletion-cost",
    "batch.kubernetes.io/job-completion-index",
    "batch.kubernetes.io/job-index-failure-count",
    "batch.kubernetes.io/job-index-ignored-failure-count",
];

static LABELS: LazyLock<Interner<[(CompactString, CompactString)]>> = LazyLock::new(Interner::default);
static OWNERS: LazyLock<Interner<[PodOwner]>> = LazyLock::new(Interner::default);
static TOLERATIONS: LazyLock<Interner<[Toleration]>> = LazyLock::new(Interner::default);
static CONDITIONS: LazyLock<Interner<[SlimPodCondition]>> = LazyLock::new(Interner::default);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Deserialize)]
pub struct PodOwner {
    #[serde(default, rename = "apiVersion")]
    pub api_version: CompactString,
    #[serde(default)]
    pub kind: CompactString,
    #[serde(default)]
    pub name: CompactString,
    #[serde(default)]
    pub uid: CompactString,
    #[serde(default, deserialize_with = "client::null_as_empty")]
    pub controller: bool,
    /// The owner's foreground deletion waits for this object.
    #[serde(default, rename = "blockOwnerDeletion", deserialize_with = "client::null_as_empty")]
    pub blocks: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SlimPodCondition {
    pub kind: CompactString,
    pub status: CompactString,
    pub reason: CompactString,
}

/// The claim of one of the pod's volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodClaim {
    pub name: CompactString,
    /// Name of the volume if the claim was created for it (a generic ephemeral volume); otherwise empty.
    pub ephemeral: CompactString,
}

/// One of the pod's ResourceClaims.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeviceClaim {
    /// Its name within the pod; empty for the claim for extended resources.
    pub name: CompactString,
    /// The template from which it is created; empty if somebody else does that.
    pub template: CompactString,
    /// `None` until it has been created from the template; empty if the pod does not need it.
    pub claim: Option<CompactString>,
}

/// The state of a container according to the status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerSummary {
    pub name: CompactString,
    pub init: bool,
    pub restarts: i32,
    /// Exit code and end time, once it has ended.
    pub terminated: Option<(i32, Option<Timestamp>)>,
    pub running: bool,
}

impl SlimPod {
    pub fn label(&self, key: &str) -> Option<&str> {
        self.labels.iter().find(|(k, _)| k == key).map(|(_, v)| v.as_str())
    }

    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations.iter().find(|(k, _)| k == key).map(|(_, v)| v.as_str())
    }

    pub fn asks_for_permit(&self) -> bool {
        FailoverMode::of(self.annotation(choice::ANNOTATION)) == Ok(FailoverMode::Permit)
    }

    pub fn matches(&self, selector: &apimachinery::labels::LabelSelector) -> bool {
        selector.matches(&|key| self.label(key))
    }

    /// The owner that controls this pod.
    pub fn controller(&self) -> Option<&PodOwner> {
        self.owners.iter().find(|owner| owner.controller)
    }

    pub fn condition(&self, kind: &str) -> Option<&SlimPodCondition> {
        self.conditions.iter().find(|condition| condition.kind == kind)
    }

    pub fn is_condition_true(&self, kind: &str) -> bool {
        self.condition(kind).is_some_and(|condition| condition.status == "True")
    }

    pub fn is_deleting(&self) -> bool {
        self.deleted.is_some()
    }

    pub fn is_finished(&self) -> bool {
        self.phase == "Succeeded" || self.phase == "Failed"
    }

    /// Counts towards a controller's replicas: neither finished nor being deleted.
    pub fn is_active(&self) -> bool {
        !self.is_finished() && !self.is_deleting()
    }

    pub fn is_ready(&self) -> bool {
        self.is_condition_true("Ready")
    }

    /// How far the pod has come: whether it has a node, its phase, and whether it is ready. The lowest is deleted first.
    pub fn progress(&self) -> (bool, u8, bool) {
        let phase = match self.phase.as_str() {
            "Pending" | "" => 0,
            "Unknown" => 1,
            _ => 2,
        };
        (!self.node_name.is_empty(), phase, self.is_ready())
    }

    /// The most restarts of a main container, and then of a sidecar or init container.
    pub fn most_restarts(&self) -> [i32; 2] {
        [false, true]
            .map(|init| self.containers.iter().filter(|it| it.init == init).map(|it| it.restarts).max().unwrap_or(0))
    }

    /// Ready for at least `min_ready_seconds`.
    pub fn is_available(&self, min_ready_seconds: i32, now: Timestamp) -> bool {
        self.is_ready() && self.available_in(min_ready_seconds, now).is_zero()
    }

    /// Time until a ready pod counts as available; zero if it already does or is not ready.
    pub fn available_in(&self, min_ready_seconds: i32, now: Timestamp) -> std::time::Duration {
        let since = self.ready_changed.filter(|_| self.is_ready());
        match since {
            Some(since) if min_ready_seconds > 0 => {
                let left = credible(since, now).as_second() + i64::from(min_ready_seconds) - now.as_second();
                std::time::Duration::from_secs(u64::try_from(left).unwrap_or(0))
            }
            _ => std::time::Duration::ZERO,
        }
    }

    pub fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some("v1".into()),
            kind: Some("Pod".into()),
            namespace: Some(self.namespace.to_string()),
            name: Some(self.name.to_string()),
            uid: Some(self.uid.to_string()),
            resource_version: Some(self.resource_version.to_string()),
            field_path: None,
        }
    }
}

client::cached!(SlimPod, "", "v1", "pods");

/// The condition that says why a controller deletes a pod.
pub fn disruption_target(reason: &str, message: &str) -> serde_json::Value {
    serde_json::json!({
        "type": "DisruptionTarget", "status": "True", "reason": reason, "message": message,
        "lastTransitionTime": apimachinery::time::now_rfc3339(),
    })
}

/// The shared copy of `owners`.
pub fn shared_owners(owners: Vec<PodOwner>) -> Arc<[PodOwner]> {
    OWNERS.get(owners, Hash::hash)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn reads_what_controllers_need() {
        let pod: SlimPod = serde_json::from_value(json!({
            "metadata": {
                "namespace": "ns", "name": "p", "uid": "u", "resourceVersion": "7", "labels": {"a": "b"},
                "annotations": {"controller.kubernetes.io/pod-deletion-cost": "5", "other": "x"},
                "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "rs", "uid": "r", "controller": true, "blockOwnerDeletion": null}],
                "creationTimestamp": "2026-01-01T00:00:00Z", "deletionTimestamp": null, "unknown": {"x": [1]}
            },
            "spec": {"nodeName": "n", "volumes": [{"name": "a", "persistentVolumeClaim": {"claimName": "data"}}, {"name": "b", "ephemeral": {}}, {"name": "c", "emptyDir": {}}], "containers": [{"name": "c", "image": "i", "ports": [{"name": "http", "containerPort": 80}, {"containerPort": 81}]}]},
            "status": {
                "phase": "Running", "podIP": "10.0.0.1", "podIPs": [{"ip": "10.0.0.1"}, {"ip": "fd00::1"}],
                "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:10Z"}],
                "containerStatuses": [{"name": "c", "restartCount": 2, "state": {"terminated": {"exitCode": 3}}}]
            }
        }))
        .unwrap();
        assert_eq!(pod.controller().map(|o| o.uid.as_str()), Some("r"));
        assert_eq!(pod.annotations.len(), 1);
        assert_eq!(pod.ports.len(), 1);
        let claims: Vec<_> = pod.claims.iter().map(|claim| (claim.name.as_str(), claim.ephemeral.as_str())).collect();
        assert_eq!(claims, [("data", ""), ("p-b", "b")]);
        assert_eq!(pod.ips.len(), 2);
        assert_eq!(pod.containers[0].terminated, Some((3, None)));
        let at = |s: i64| Timestamp::from_second(1_767_225_600 + s).unwrap();
        assert!(pod.is_available(0, at(0)));
        assert!(!pod.is_available(5, at(14)));
        assert!(pod.is_available(5, at(15)));
        assert_eq!(pod.available_in(5, at(11)).as_secs(), 4);
        assert_eq!([-9000, -8995].map(|now| pod.is_available(5, at(now))), [false, true], "the clock was set back");
    }

    #[test]
    fn knows_the_names_of_resource_claims() {
        let pod: SlimPod = serde_json::from_value(json!({
            "spec": { "resourceClaims": [
                { "name": "own", "resourceClaimName": "shared" },
                { "name": "new", "resourceClaimTemplateName": "t" },
                { "name": "made", "resourceClaimTemplateName": "t" },
                { "name": "unneeded", "resourceClaimTemplateName": "t" },
            ] },
            "status": {
                "resourceClaimStatuses": [{ "name": "made", "resourceClaimName": "p-made-x" }, { "name": "unneeded" }],
                "extendedResourceClaimStatus": { "requestMappings": [], "resourceClaimName": "p-extended" },
            },
        }))
        .unwrap();
        let claims = pod.device_claims.iter();
        let claims: Vec<_> = claims.map(|c| (c.name.as_str(), c.template.as_str(), c.claim.as_deref())).collect();
        assert_eq!(
            claims,
            [
                ("own", "", Some("shared")),
                ("new", "t", None),
                ("made", "t", Some("p-made-x")),
                ("unneeded", "t", Some("")),
                ("", "", Some("p-extended")),
            ]
        );
    }

    #[test]
    fn a_daemons_pod_names_its_node() {
        let pod = |terms: Value| {
            let required = json!({ "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": terms } });
            let affinity = json!({ "nodeAffinity": required, "podAffinity": {} });
            let pod = json!({ "metadata": {}, "spec": { "affinity": affinity } });
            serde_json::from_value::<SlimPod>(pod).unwrap().target_node
        };
        let field = |key: &str| json!({ "key": key, "operator": "In", "values": ["n", "m"] });
        let labelled = json!({ "matchExpressions": [field("metadata.name")] });
        assert_eq!(pod(json!([labelled, { "matchFields": [field("metadata.name")] }])), "n");
        assert_eq!(pod(json!([labelled, { "matchFields": [field("other")] }])), "");
        assert_eq!(pod(Value::Null), "");
    }

    #[test]
    fn only_a_pod_that_never_had_a_container_was_refused() {
        let is_refused = |reason: &str, mut status: Value| {
            status["phase"] = "Failed".into();
            status["reason"] = reason.into();
            serde_json::from_value::<SlimPod>(json!({ "status": status })).unwrap().is_refused
        };
        assert!(is_refused("OutOfcpu", json!({})) && is_refused("Evicted", json!({})));
        assert!(!is_refused("Evicted", json!({ "containerStatuses": [{ "name": "c" }] })));
        assert!(!is_refused("Terminated", json!({ "conditions": [{ "type": "DisruptionTarget", "status": "True" }] })));
        assert!(!is_refused("", json!({})));
    }

    #[test]
    fn is_slim() {
        // Inline size only. Names and containers of a typical pod add some 200 bytes.
        assert!(size_of::<SlimPod>() <= 640, "{}", size_of::<SlimPod>());
    }
}
