//! Pods with ResourceClaims as tables: the chosen node, or the message of upstream's scheduler (1.37).

use std::time::Duration;

use serde_json::{Value, json};

use super::*;
use crate::cluster::ClusterState;
use crate::configuration::ProfileSettings;
use crate::cycle::Scheduler;
use crate::plugins::PluginState;
use crate::profile::Profile;
use crate::types::{Node, Pod};

const PATIENCE: Duration = Duration::from_secs(600);

fn read<T: serde::de::DeserializeOwned>(value: Value) -> Arc<T> {
    Arc::new(serde_json::from_value(value).expect("an object"))
}

fn node(name: &str) -> Arc<Node> {
    read(json!({
        "metadata": { "name": name, "labels": { "kubernetes.io/hostname": name } },
        "status": { "allocatable": { "cpu": "4", "memory": "8Gi", "pods": "10" } },
    }))
}

/// A pod with claims by name.
fn pod(name: &str, claims: &[&str]) -> Arc<Pod> {
    let claims: Vec<_> = claims.iter().map(|claim| json!({ "name": claim, "resourceClaimName": claim })).collect();
    let metadata = json!({ "name": name, "namespace": "default", "uid": name });
    read(json!({ "metadata": metadata, "spec": { "containers": [{}], "resourceClaims": claims } }))
}

/// Sets a claim for one device of a class.
fn claim(devices: &ClusterDevices, name: &str, class: &str, more: Value) {
    let exactly = json!({ "deviceClassName": class, "allocationMode": "ExactCount", "count": 1 });
    let mut claim = json!({
        "metadata": { "name": name, "namespace": "default", "uid": name, "resourceVersion": "5" },
        "spec": { "devices": { "requests": [{ "name": "r", "exactly": exactly }] } },
    });
    for (part, fields) in more.as_object().expect("parts") {
        match claim[part].as_object_mut() {
            Some(into) => into.extend(fields.as_object().expect("fields").clone()),
            None => claim[part] = fields.clone(),
        }
    }
    devices.set_claim(&ObjectKey::new("default", name), Some(read(claim)));
}

/// The status of a claim with a device on node b.
fn on_b(more: Value) -> Value {
    let mut result = json!({ "request": "r", "driver": "d", "pool": "b", "device": "x" });
    result.as_object_mut().expect("a result").extend(more.as_object().expect("fields").clone());
    let field = json!({ "key": "metadata.name", "operator": "In", "values": ["b"] });
    let selector = json!({ "nodeSelectorTerms": [{ "matchFields": [field] }] });
    json!({ "allocation": { "devices": { "results": [result] }, "nodeSelector": selector } })
}

/// Nodes a without and b with a device, x.
fn given() -> (ClusterDevices, ClusterState) {
    let devices = ClusterDevices::default();
    let mut cluster = ClusterState::default();
    cluster.set_node(node("a"));
    cluster.set_node(node("b"));
    devices.set_class("any", Some(read(json!({ "metadata": { "name": "any" }, "spec": {} }))));
    let pool = json!({ "name": "b", "generation": 1, "resourceSliceCount": 1 });
    let spec = json!({ "driver": "d", "pool": pool, "nodeName": "b", "devices": [{ "name": "x" }] });
    devices.set_slice("s", Some(read(json!({ "metadata": { "name": "s" }, "spec": spec }))));
    (devices, cluster)
}

fn decide(devices: &ClusterDevices, cluster: &mut ClusterState, pod: &Arc<Pod>) -> Result<String, String> {
    let state = PluginState { devices: devices.clone(), ..PluginState::default() };
    let found = Scheduler::new(Profile::new(&ProfileSettings::default(), &state)).schedule(pod, cluster);
    let name = |index| cluster.node(index).expect("the node exists").name.clone();
    found.map(name).map_err(|error| error.message().trim_start_matches("0/2 nodes are available: ").to_owned())
}

#[test]
fn where_pods_with_claims_go() {
    let (devices, mut cluster) = given();
    claim(&devices, "one", "any", json!({}));
    claim(&devices, "two", "any", json!({}));
    claim(&devices, "odd", "none", json!({}));
    claim(&devices, "old", "any", json!({ "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z" } }));
    for (claims, expected) in [
        (&["one"][..], Ok("b")),
        (&["one", "one"], Ok("b")),
        (&["one", "two"], Err("2 cannot allocate all claims.")),
        (&["gone"], Err(r#"could not find ResourceClaim "default/gone"."#)),
        (&["old"], Err(r#"resourceclaim "old" is being deleted."#)),
        (&["odd"], Err("request r: device class none does not exist.")),
    ] {
        let outcome = decide(&devices, &mut cluster, &pod("p", claims));
        assert_eq!(outcome.as_deref().map_err(String::as_str), expected, "{claims:?}");
    }
    claim(&devices, "two", "any", json!({ "status": on_b(json!({})) }));
    assert_eq!(decide(&devices, &mut cluster, &pod("p", &["two"])), Ok("b".into()));
    assert_eq!(decide(&devices, &mut cluster, &pod("p", &["one"])), Err("2 cannot allocate all claims.".into()));
    cluster.remove_node("b");
    let text = "0/1 nodes are available: 1 resourceclaim not available on the node.";
    assert_eq!(decide(&devices, &mut cluster, &pod("p", &["two"])), Err(text.into()));
}

#[test]
fn claims_from_templates_have_a_name_in_the_status() {
    let (devices, mut cluster) = given();
    let with = |status: Value| {
        let claims = json!([{ "name": "c", "resourceClaimTemplateName": "t" }]);
        let metadata = json!({ "name": "p", "namespace": "default", "uid": "p" });
        let status = json!({ "resourceClaimStatuses": status });
        read(json!({ "metadata": metadata, "spec": { "resourceClaims": claims }, "status": status }))
    };
    let text = "Pod default/p: ResourceClaim not created yet.";
    assert_eq!(decide(&devices, &mut cluster, &with(json!([]))), Err(text.into()));
    assert!(decide(&devices, &mut cluster, &with(json!([{ "name": "c" }]))).is_ok(), "the pod does not need it");
    claim(&devices, "p-c-1", "any", json!({}));
    let pod = with(json!([{ "name": "c", "resourceClaimName": "p-c-1" }]));
    let text = "ResourceClaim default/p-c-1 was not created for Pod default/p (Pod is not owner).";
    assert_eq!(decide(&devices, &mut cluster, &pod), Err(text.into()));
    let owners = json!([{ "apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "p", "controller": true }]);
    claim(&devices, "p-c-1", "any", json!({ "metadata": { "ownerReferences": owners } }));
    assert_eq!(decide(&devices, &mut cluster, &pod), Ok("b".into()));
}

#[test]
fn reserved_devices_are_nobody_elses() {
    let (devices, mut cluster) = given();
    claim(&devices, "one", "any", json!({}));
    claim(&devices, "two", "any", json!({}));
    let first = pod("p", &["one"]);
    let second = pod("q", &["two"]);
    let taken = Err("2 cannot allocate all claims.".to_owned());
    let reserve = || devices.reserve(&first, &node("b")).expect("a device");

    let device_reservation = reserve();
    assert_eq!(decide(&devices, &mut cluster, &second), taken);
    let text = "resource claim default/one is in the process of being allocated.";
    assert_eq!(decide(&devices, &mut cluster, &pod("r", &["one"])), Err(text.into()));
    devices.unreserve(&device_reservation);
    assert_eq!(decide(&devices, &mut cluster, &second), Ok("b".into()));

    // Once written, the devices are in use until the watch shows something newer.
    let device_reservation = reserve();
    devices.written(&device_reservation.shares[0], "7");
    devices.unreserve(&device_reservation);
    claim(&devices, "one", "any", json!({ "metadata": { "resourceVersion": "6" } }));
    assert_eq!(decide(&devices, &mut cluster, &second), taken);
    claim(&devices, "one", "any", json!({ "metadata": { "resourceVersion": "7" }, "status": on_b(json!({})) }));
    assert_eq!(decide(&devices, &mut cluster, &second), taken);
    claim(&devices, "one", "any", json!({ "metadata": { "resourceVersion": "8" } }));
    assert_eq!(decide(&devices, &mut cluster, &second), Ok("b".into()));

    // The watch may be faster than the response, and may skip versions.
    let device_reservation = reserve();
    claim(&devices, "one", "any", json!({ "metadata": { "resourceVersion": "10" } }));
    assert_eq!(decide(&devices, &mut cluster, &second), taken);
    devices.written(&device_reservation.shares[0], "9");
    assert_eq!(decide(&devices, &mut cluster, &second), Ok("b".into()));
}

#[test]
fn devices_may_need_preparation() {
    let (devices, cluster) = given();
    let pod = pod("p", &["one"]);
    let conditions = json!({ "bindingConditions": ["ready"], "bindingFailureConditions": ["broken"] });
    let reported = |kind: &str, status: &str| {
        let condition = json!({
            "type": kind, "status": status, "reason": "R", "message": "m", "lastTransitionTime": "2026-01-01T00:00:00Z",
        });
        let mut claim = on_b(conditions.clone());
        claim["devices"] = json!([{ "driver": "d", "pool": "b", "device": "x", "conditions": [condition] }]);
        claim["reservedFor"] = json!([{ "resource": "pods", "name": "p", "uid": "p" }]);
        json!({ "status": claim })
    };
    let failed = DeviceReadiness::Failed(r#"claim one binding failed: reason=R, message="m""#.into());
    for (kind, status, expected, is_obstacle) in [
        ("other", "True", DeviceReadiness::Waiting, true),
        ("ready", "False", DeviceReadiness::Waiting, true),
        ("ready", "True", DeviceReadiness::Ready, true),
        ("broken", "True", failed, true),
    ] {
        claim(&devices, "one", "any", reported(kind, status));
        let device_reservation = devices.reserve(&pod, &node("b")).expect("the claim has a device");
        assert!(device_reservation.shares.is_empty(), "the claim is reserved for the pod");
        assert_eq!(devices.readiness(&device_reservation), expected, "{kind} {status}");
        assert_eq!(devices.obstacle(&pod, &cluster, PATIENCE).is_some(), is_obstacle);
    }
}

#[test]
fn only_unused_claims_lose_their_devices() {
    let (devices, mut cluster) = given();
    let pod = pod("p", &["one"]);
    let used_by = |users: &[&str]| {
        let mut status = on_b(json!({}));
        status["reservedFor"] =
            users.iter().map(|uid| json!({ "resource": "pods", "name": uid, "uid": uid })).collect();
        json!({ "status": status })
    };
    for (users, expected) in [(&[][..], true), (&["p"], true), (&["q"], false), (&["p", "q"], false)] {
        claim(&devices, "one", "any", used_by(users));
        assert_eq!(devices.obstacle(&pod, &cluster, PATIENCE).is_some(), expected, "{users:?}");
    }
    claim(&devices, "one", "any", used_by(&[]));
    cluster.remove_node("a");
    assert!(devices.obstacle(&pod, &cluster, PATIENCE).is_none(), "there is no other node");
}

#[test]
fn a_class_stands_behind_an_extended_resource() {
    let (devices, mut cluster) = given();
    let wanting = |name: &str| {
        let spec = json!({ "containers": [{ "name": "c", "resources": { "requests": { "x.io/gpu": "1" } } }] });
        read::<Pod>(json!({ "metadata": { "name": name, "namespace": "default", "uid": name }, "spec": spec }))
    };
    let first = wanting("first");
    let second = wanting("second");
    assert_eq!(decide(&devices, &mut cluster, &first), Err("2 Insufficient x.io/gpu.".into()));
    let class = json!({ "metadata": { "name": "gpu" }, "spec": { "extendedResourceName": "x.io/gpu" } });
    devices.set_class("gpu", Some(read(class)));
    assert_eq!(decide(&devices, &mut cluster, &first).as_deref(), Ok("b"));
    let device_reservation = devices.reserve(&first, &node("b")).expect("the device");
    devices.written(&device_reservation.shares[0], "7");
    assert_eq!(devices.readiness(&device_reservation), DeviceReadiness::Ready);
    assert_eq!(decide(&devices, &mut cluster, &second), Err("2 cannot allocate all claims.".into()));

    let allocatable = json!({ "pods": "10", "x.io/gpu": "1" });
    let with_plugin: Arc<Node> = read(json!({ "metadata": { "name": "a" }, "status": { "allocatable": allocatable } }));
    cluster.set_node(with_plugin.clone());
    assert_eq!(decide(&devices, &mut cluster, &second).as_deref(), Ok("a"));
    assert!(devices.reserve(&second, &with_plugin).expect("nothing to reserve").shares.is_empty());
}

#[test]
fn a_selector_that_fails_on_one_node_keeps_the_pod_from_all() {
    let (devices, mut cluster) = given();
    let device = json!({ "name": "y", "attributes": { "fast": { "bool": true } } });
    let pool = json!({ "name": "a", "generation": 1, "resourceSliceCount": 1 });
    let spec = json!({ "driver": "d", "pool": pool, "nodeName": "a", "devices": [device] });
    devices.set_slice("t", Some(read(json!({ "metadata": { "name": "t" }, "spec": spec }))));
    let selectors = json!([{ "cel": { "expression": "device.attributes['d'].fast" } }]);
    devices
        .set_class("fast", Some(read(json!({ "metadata": { "name": "fast" }, "spec": { "selectors": selectors } }))));
    claim(&devices, "one", "fast", json!({}));
    let outcome = decide(&devices, &mut cluster, &pod("p", &["one"]));
    assert!(outcome.as_ref().is_err_and(|why| why.contains("CEL runtime error")), "{outcome:?}");
}
