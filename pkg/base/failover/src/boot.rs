//! Which saved pods a node may start when it boots and reaches no server.
//!
//! Any pod may have got a successor while the machine was off. So a pod starts only if it is known to accept a second
//! copy, or cannot have one. A server that is the whole cluster starts its node after its API, and so runs all pods.

use std::borrow::Borrow;

use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use crate::permit::{self, INHERITED_FROM};
use crate::storage::{StorageScope, reaches};

/// The value of [`INHERITED_FROM`] on a pod whose Deployment accepts overlap. A node cannot read the Deployment.
pub const ACCEPTS_OVERLAP: &str = "RollingUpdate";

/// Whether the pod has to wait for a server. `bound` finds the PersistentVolume of a claim by the claim's name.
pub fn needs_server<V: Borrow<PersistentVolume>>(pod: &Pod, bound: impl Fn(&str) -> Option<V>) -> bool {
    let reaches: Vec<StorageScope> = reaches(pod, bound).into_iter().map(|(_, reach)| reach).collect();
    let is_tied_to_node = reaches.contains(&StorageScope::Local) && !reaches.contains(&StorageScope::Standby);
    let is_harmless = !permit::is_asked(pod)
        && reaches.iter().all(|reach| matches!(reach, StorageScope::Pod | StorageScope::HostPath))
        && pod.metadata.owner_references.iter().flatten().all(|owner| lets_start(owner, pod));
    !is_tied_to_node && !is_harmless
}

/// Whether this owner starts no successor on another node, or accepts that both pods run.
fn lets_start(owner: &OwnerReference, pod: &Pod) -> bool {
    match (owner.api_version.as_str(), owner.kind.as_str()) {
        ("apps/v1", "DaemonSet") | ("v1", "Node") => true,
        ("apps/v1", "ReplicaSet") => {
            let source = pod.metadata.annotations.as_ref().and_then(|all| all.get(INHERITED_FROM));
            source.is_some_and(|source| source == ACCEPTS_OVERLAP)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn a_standby_copy_may_have_taken_over() {
        let volume = json!({"metadata": {"annotations": {crate::storage::STANDBY: "{}"}},
                            "spec": {"local": {"path": "/a"}, "nodeAffinity": {"required": {}}}});
        let volume: PersistentVolume = from_value(volume).unwrap();
        let pod = from_value(json!({"spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "c"}}]}})).unwrap();
        assert!(needs_server(&pod, |_| Some(&volume)));
        assert_eq!(permit::means(&pod, |_| Some(&volume)), Ok(permit::FencingMethod::Network));
    }

    fn owned_by(api_version: &str, kind: &str, annotations: &Value) -> Value {
        json!({"ownerReferences": [{"apiVersion": api_version, "kind": kind}], "annotations": annotations})
    }

    /// The claim `local` is bound to a volume of this node, and no other claim is known.
    fn waits(metadata: &Value, volumes: &[&Value]) -> bool {
        let pinned = json!({"spec": {"local": {"path": "/a"}, "nodeAffinity": {"required": {}}}});
        let pinned: PersistentVolume = from_value(pinned).unwrap();
        let pod = from_value(json!({"metadata": metadata, "spec": {"volumes": volumes}})).unwrap();
        needs_server(&pod, |claim| (claim == "local").then_some(&pinned))
    }

    #[test]
    fn only_pods_that_accept_a_second_copy_or_cannot_have_one_start() {
        let [local, unknown] = ["local", "unknown"].map(|name| json!({"persistentVolumeClaim": {"claimName": name}}));
        let nfs = json!({"nfs": {"server": "nas"}});
        let own = [&json!({"hostPath": {"path": "/a"}}), &json!({"emptyDir": {}})];
        let rolling = json!({INHERITED_FROM: ACCEPTS_OVERLAP});
        let with_permit = json!({INHERITED_FROM: ACCEPTS_OVERLAP, crate::choice::ANNOTATION: "permit"});
        for (metadata, starts) in [
            (json!({}), true),
            (owned_by("apps/v1", "DaemonSet", &json!({})), true),
            (owned_by("apps/v1", "ReplicaSet", &rolling), true),
            // Its strategy is Recreate, its maxSurge is 0, or an earlier version has saved it.
            (owned_by("apps/v1", "ReplicaSet", &json!({})), false),
            (owned_by("apps/v1", "ReplicaSet", &with_permit), false),
            (owned_by("apps/v1", "StatefulSet", &rolling), false),
            (owned_by("batch/v1", "Job", &json!({})), false),
            (owned_by("v1", "ReplicationController", &json!({})), false),
            (owned_by("example.com/v1", "DaemonSet", &json!({})), false),
        ] {
            assert_eq!(waits(&metadata, &own), !starts, "{metadata}");
            assert!(waits(&metadata, &[&nfs]) && waits(&metadata, &[&unknown]), "{metadata}");
            assert!(!waits(&metadata, &[&nfs, &local]), "{metadata}");
        }
    }
}
