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

use k8s_openapi::api::core::v1::{Node, Pod};

pub use self::means::{FencingMethod, PermitRefusal, VOTERS_MIN, means};
pub use self::record::{PermitRecord, PermitState, RECORD};
use crate::choice::FailoverMode;
use crate::suspicion::is_suspected;

/// With this annotation on a Node, its pods run without permits.
pub const DISARM: &str = "coracle.io/disarm-permits";
/// On a pod that has its annotation from a workload or a namespace: the kind and name of that object.
pub const INHERITED_FROM: &str = "coracle.io/failover-from";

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
    (is_suspected(node) || !is_ready) && PermitRecord::of_this_boot(node).is_some()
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
}
