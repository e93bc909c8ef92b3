//! Which saved pods a node may start when it boots and reaches no server.

use std::borrow::Borrow;

use k8s_openapi::api::core::v1::{PersistentVolume, Pod};

use crate::permit;
use crate::storage::{StorageScope, reaches};

/// Whether the pod may have moved while the machine was off, and must not run beside its successor. `bound` finds the
/// PersistentVolume of a claim by the claim's name.
pub fn needs_server<V: Borrow<PersistentVolume>>(pod: &Pod, bound: impl Fn(&str) -> Option<V>) -> bool {
    let reaches: Vec<StorageScope> = reaches(pod, bound).into_iter().map(|(_, reach)| reach).collect();
    let mut owners = pod.metadata.owner_references.iter().flatten();
    let must_be_alone = permit::is_asked(pod)
        || owners.any(|owner| owner.kind == "StatefulSet")
        || reaches.iter().any(|reach| matches!(reach, StorageScope::Shared | StorageScope::Unknown));
    reaches.contains(&StorageScope::Standby) || must_be_alone && !reaches.contains(&StorageScope::Local)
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

    #[test]
    fn pods_that_must_be_alone_wait_unless_a_volume_ties_them_to_the_node() {
        let pinned = json!({"spec": {"local": {"path": "/a"}, "nodeAffinity": {"required": {}}}});
        let pinned: PersistentVolume = from_value(pinned).unwrap();
        let waits = |metadata: &Value, volumes: Value| {
            let pod = from_value(json!({"metadata": metadata, "spec": {"volumes": volumes}})).unwrap();
            needs_server(&pod, |claim| (claim == "local").then_some(&pinned))
        };
        let claim = |name| json!({"persistentVolumeClaim": {"claimName": name}});
        let nfs = json!({"nfs": {"server": "nas"}});
        let directory = json!({"hostPath": {"path": "/a"}});
        let plain = json!({"ownerReferences": [{"kind": "ReplicaSet"}]});
        assert!(!waits(&plain, json!([directory, {"emptyDir": {}}])));
        assert!(waits(&plain, json!([nfs])));
        assert!(waits(&plain, json!([claim("unknown")])));
        assert!(!waits(&plain, json!([nfs, claim("local")])));
        let stateful = json!({"ownerReferences": [{"kind": "StatefulSet"}]});
        for alone in [stateful, json!({"annotations": {crate::choice::ANNOTATION: "permit"}})] {
            assert!(waits(&alone, json!([])) && waits(&alone, json!([directory])), "{alone}");
            assert!(!waits(&alone, json!([claim("local")])), "{alone}");
        }
    }
}
