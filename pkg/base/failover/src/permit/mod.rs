//! Permits for pods that must never run twice.
//!
//! A node lists such pods in its [`PermitRecord`], and stops them by itself unless it can read every few seconds that the record
//! still stands. When the node is lost, a controller revokes the record, waits until every permit has ended, and deletes
//! the pods. Start reading at [`protocol`].

mod means;
pub mod protocol;
mod record;

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, Node, Pod};

pub use self::means::{FencingMethod, PermitRefusal, VOTERS_MIN, means};
pub use self::record::{PermitRecord, PermitState, RECORD};
use crate::choice::FailoverMode;
use crate::suspicion::{is_shutting_down, is_suspected};

/// With this annotation on a Node, its pods run without permits.
pub const DISARM: &str = "coracle.io/disarm-permits";
/// On a pod that has its annotation from a workload or a namespace: the kind and name of that object. A pod
/// without a permit may have [`crate::boot::ACCEPTS_OVERLAP`] instead.
pub const INHERITED_FROM: &str = "coracle.io/failover-from";

/// On a namespace: whether its pods may have permits that need the watchdog.
pub const ALLOW_RESET: &str = "coracle.io/allow-reset";

/// Why the pods of a namespace may not arm a watchdog. Editors cannot change their namespace, so only its annotations count.
pub fn reset_refusal(namespace: &Namespace) -> Option<PermitRefusal> {
    let is_allowed = match namespace.metadata.annotations.as_ref().and_then(|all| all.get(ALLOW_RESET)) {
        Some(value) => value == "true",
        None => FailoverMode::first_of([&namespace.metadata]).is_ok_and(|mode| mode != FailoverMode::None),
    };
    let reason = || format!("its namespace may not reset machines; annotate the namespace with {ALLOW_RESET}=true");
    (!is_allowed).then(|| PermitRefusal::NoWatchdog(reason()))
}

/// Whether the pod asks for a permit.
pub fn is_asked(pod: &Pod) -> bool {
    FailoverMode::first_of([&pod.metadata]) == Ok(FailoverMode::Permit)
}

/// Whether the pod would move if its node were lost.
pub fn is_covered(pod: &Pod, node: &Node) -> bool {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    is_asked(pod) && PermitRecord::of_this_boot(node).is_some_and(|record| record.pods.contains_key(uid))
}

/// Why a pod that asks for a permit has none.
pub fn refusal(pod: &Pod, node: &Node) -> Option<PermitRefusal> {
    if !is_asked(pod) || is_covered(pod, node) {
        return None;
    }
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    Some(
        PermitRecord::of_this_boot(node)
            .and_then(|mut record| record.refused.remove(uid))
            .unwrap_or(PermitRefusal::NoAnswer),
    )
}

/// The time from the revocation of the node's permits to the deletion of its covered pods.
pub fn moves_after(node: &Node) -> Duration {
    protocol::wait(PermitRecord::of(&node.metadata).map_or(protocol::DURATION, |record| record.duration()))
}

/// Any value but `false` disarms, so that a typing error before work on the network stops no pod.
pub fn is_disarmed(node: &Node) -> bool {
    node.metadata.annotations.as_ref().and_then(|all| all.get(DISARM)).is_some_and(|value| value != "false")
}

/// Whether the node's permits are to be revoked. After another boot, it may run a version that ignores its record.
pub fn must_revoke(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let is_ready = conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True");
    // A node that shuts down gives its pods their grace period, and then gives the permits back.
    let is_working = is_ready || is_shutting_down(node);
    (is_suspected(node) || !is_working) && PermitRecord::of_this_boot(node).is_some()
}

/// The pods, by UID, that a controller deletes unless their node returns.
pub fn to_be_fenced(node: &Node) -> BTreeMap<String, FencingMethod> {
    PermitRecord::of(&node.metadata).filter(|_| must_revoke(node)).map(|record| record.pods).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::choice::ANNOTATION;

    #[test]
    fn a_refusal_of_the_last_release_hides_neither_a_revocation_nor_a_permit() {
        let record = json!({"id": "a", "boot": "first", "seconds": 60, "state": {"Revoked": "b"},
            "pods": {"covered": "Network"}, "refused": {"refused": "OldServer"}});
        let node: Node = from_value(json!({"metadata": {"annotations": {RECORD: record.to_string()}}})).unwrap();

        let record = PermitRecord::of(&node.metadata).unwrap();
        assert_eq!(record.state, PermitState::Revoked("b".into()));
        assert_eq!(record.entry("covered"), Some(Ok(FencingMethod::Network)));
        assert_eq!(record.entry("refused"), Some(Err(PermitRefusal::NoAnswer)));
    }

    #[test]
    fn only_a_record_of_this_boot_covers_a_pod() {
        let record = json!({"id": "a", "boot": "first", "seconds": 60, "state": "Granted",
            "pods": {"covered": "Network"}, "refused": {"refused": "Disarmed"}});
        let node = |boot: &str| -> Node {
            let metadata = json!({"annotations": {RECORD: record.to_string()}});
            from_value(json!({"metadata": metadata, "status": {"nodeInfo": {"bootID": boot}}})).unwrap()
        };
        let pod = |uid| from_value(json!({"metadata": {"uid": uid, "annotations": {ANNOTATION: "permit"}}})).unwrap();
        assert!(is_covered(&pod("covered"), &node("first")));
        assert_eq!(refusal(&pod("covered"), &node("first")), None);
        assert_eq!(refusal(&pod("refused"), &node("first")), Some(PermitRefusal::Disarmed));
        assert_eq!(refusal(&pod("covered"), &node("second")), Some(PermitRefusal::NoAnswer));
        assert!(must_revoke(&node("first")) && !must_revoke(&node("second")));
        assert_eq!(moves_after(&node("first")), Duration::from_secs(75));
    }

    #[test]
    fn neither_a_shutdown_nor_a_broken_pod_network_revokes_permits() {
        let record = json!({"id": "a", "boot": "b", "seconds": 15, "state": "Granted"}).to_string();
        for (ready, message, taint, wanted) in [
            ("False", "container runtime is down", None, true),
            ("False", "node is shutting down", None, false),
            ("False", "node is shutting down", Some("planned"), true),
            ("True", "", Some("pod-network"), false),
            ("Unknown", "", Some("pod-network"), true),
        ] {
            let taints =
                taint.map(|value| [json!({"key": crate::suspicion::TAINT, "value": value, "effect": "NoSchedule"})]);
            let conditions = [json!({"type": "Ready", "status": ready, "message": message})];
            let node = json!({"metadata": {"annotations": {RECORD: record}}, "spec": {"taints": taints},
                "status": {"nodeInfo": {"bootID": "b"}, "conditions": conditions}});
            assert_eq!(must_revoke(&from_value(node).unwrap()), wanted, "{ready} {message} {taint:?}");
        }
    }

    #[test]
    fn the_namespace_decides_about_resets() {
        for (annotations, is_allowed) in [
            (json!({}), true),
            (json!({ANNOTATION: "none"}), false),
            (json!({ANNOTATION: "none", ALLOW_RESET: "true"}), true),
            (json!({ANNOTATION: "permit", ALLOW_RESET: "no"}), false),
        ] {
            let namespace = from_value(json!({"metadata": {"annotations": annotations}})).unwrap();
            assert_eq!(reset_refusal(&namespace).is_none(), is_allowed, "{annotations}");
        }
    }
}
