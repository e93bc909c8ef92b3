use k8s_openapi::api::core::v1::PodSpec;
use serde_json::{Value, json};

use crate::Requirement::{Limits, Requests};
use crate::priority::{SYSTEM_CLUSTER_CRITICAL, SYSTEM_NODE_CRITICAL, is_critical, is_node_critical};
use crate::{PodResources, QosClass, ResourceStatus};

fn container(cpu: &str) -> Value {
    json!({"name": "a", "resources": {"requests": {"cpu": cpu}}})
}

#[test]
fn both_forms_of_a_pod_have_the_same_total() {
    let sidecar = || json!({"name": "s", "restartPolicy": "Always", "resources": {"requests": {"cpu": "1"}}});
    for (spec, want) in [
        (json!({"containers": [container("1"), container("500m")]}), "1500m"),
        (json!({"containers": [container("1")], "initContainers": [container("3")]}), "3"),
        (json!({"containers": [container("1")], "initContainers": [sidecar()]}), "2"),
        (json!({"containers": [container("1")], "initContainers": [sidecar(), container("4")]}), "5"),
        (json!({"containers": [container("1")], "initContainers": [container("4"), sidecar()]}), "4"),
        (json!({"containers": [container("1")], "overhead": {"cpu": "250m"}}), "1250m"),
        (json!({"containers": [container("1")], "resources": {"requests": {"cpu": "7"}}}), "7"),
    ] {
        let typed: PodSpec = serde_json::from_value(spec.clone()).expect("a spec");
        let pod = json!({"spec": spec});
        for resources in [PodResources::from_json(&pod), PodResources::from_spec(&typed)] {
            assert_eq!(resources.totals(Requests)["cpu"].to_string(), want, "{pod}");
        }
    }
}

#[test]
fn overhead_raises_a_limit_but_creates_none() {
    let pod = json!({"spec": {"containers": [{"resources": {"limits": {"cpu": "1"}}}], "overhead": {"cpu": "1", "memory": "1Gi"}}});
    let limits = PodResources::from_json(&pod).totals(Limits);
    assert_eq!((limits.len(), limits["cpu"].value()), (1, 2));
}

#[test]
fn empty_resources_of_the_pod_leave_the_class_to_its_containers() {
    let pod = json!({"spec": {"containers": [container("1")], "resources": {"requests": {}}}});
    assert_eq!(PodResources::from_json(&pod).qos_class(), QosClass::Burstable);
}

#[test]
fn a_resize_frees_nothing_before_it_is_applied() {
    for (asked, allocated, applied, reason, want) in [
        ("1", "3", "3", "Deferred", 3),
        ("3", "1", "1", "Deferred", 3),
        ("9", "1", "1", "Infeasible", 1),
        ("1", "1", "3", "", 3),
        ("1", "3", "2", "", 3),
        ("1", "1", "1", "", 1),
    ] {
        let status =
            json!({"name": "a", "allocatedResources": {"cpu": allocated}, "resources": {"requests": {"cpu": applied}}});
        let pod = json!({
            "spec": {"containers": [container(asked)]},
            "status": {"containerStatuses": [status], "conditions": [{"type": "PodResizePending", "reason": reason}]},
        });
        let held = ResourceStatus::from_json(&pod).held(&PodResources::from_json(&pod), Requests);
        assert_eq!(held["cpu"].value(), want, "{pod}");
    }
}

#[test]
fn a_resize_of_the_whole_pod_holds_its_old_limit() {
    let limit = |cpu: &str| json!({"resources": {"limits": {"cpu": cpu}}});
    let pod = json!({"spec": limit("1"), "status": limit("2")});
    assert_eq!(ResourceStatus::from_json(&pod).held(&PodResources::from_json(&pod), Limits)["cpu"].value(), 2);
}

#[test]
fn only_one_critical_class_is_critical_for_the_node() {
    for ((name, value), want) in [(SYSTEM_CLUSTER_CRITICAL, false), (SYSTEM_NODE_CRITICAL, true)] {
        assert!(is_critical(Some(value), false));
        assert_eq!(is_node_critical(Some(name), Some(value), false), want);
        assert_eq!(is_node_critical(Some(name), None, true), want, "a static pod has no priority");
    }
}
