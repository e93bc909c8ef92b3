//! Pods with ResourceClaims, with a real API server, the controllers and the scheduler. The test plays the part of the
//! drivers.

use std::collections::BTreeSet;
use std::sync::Arc;

use api_fixture::{Api, until};
use apimachinery::UserInfo;
use client::election::ElectionTimings;
use component_base::Shutdown;
use serde_json::{Value, json};

use crate::running::faults::Faults;
use crate::running::nodes::Nodes;
use crate::running::{client_of, start};

const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
const CLASSES: &str = "/apis/resource.k8s.io/v1/deviceclasses";
const NODES: &str = "/api/v1/nodes";
const PODS: &str = "/api/v1/namespaces/default/pods";
const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
const POLICY_BINDINGS: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings";
const SLICES: &str = "/apis/resource.k8s.io/v1/resourceslices";

/// A cluster with a scheduler and the class `any`.
async fn cluster() -> (Api, Shutdown) {
    let (api, shutdown) = start().await;
    let scheduler = scheduler::Config {
        client: client_of(&api, UserInfo::new("system:kube-scheduler", []), &Nodes::default(), &Faults::default()),
        identity: "test".to_owned(),
        timings: ElectionTimings::default(),
        configuration: Arc::default(),
    };
    shutdown.spawn(scheduler::run(scheduler, shutdown.clone()));
    api.post(CLASSES, &json!({ "metadata": { "name": "any" }, "spec": {} })).await.expect(201);
    (api, shutdown)
}

/// Adds a node with its devices.
async fn add_node(api: &Api, name: &str, devices: &[Value]) {
    let capacity = json!({ "cpu": "64", "memory": "64Gi", "pods": "110" });
    let ready = json!({ "type": "Ready", "status": "True", "reason": "KubeletReady" });
    let status = json!({ "capacity": capacity, "allocatable": capacity, "conditions": [ready] });
    api.post(NODES, &json!({ "metadata": { "name": name }, "status": status })).await.expect(201);
    let pool = json!({ "name": name, "generation": 1, "resourceSliceCount": 1 });
    let spec = json!({ "driver": "example.com", "pool": pool, "nodeName": name, "devices": devices });
    api.post(SLICES, &json!({ "metadata": { "name": name }, "spec": spec })).await.expect(201);
}

/// Adds a claim for one device, and a pod with it.
async fn add_pod(api: &Api, name: &str) {
    let request = json!({ "name": "r", "exactly": { "deviceClassName": "any" } });
    let spec = json!({ "devices": { "requests": [request] } });
    api.post(CLAIMS, &json!({ "metadata": { "name": name }, "spec": spec })).await.expect(201);
    let claims = json!([{ "name": "device", "resourceClaimName": name }]);
    let spec = json!({ "containers": [{ "name": "c", "image": "i" }], "resourceClaims": claims });
    api.post(PODS, &json!({ "metadata": { "name": name }, "spec": spec })).await.expect(201);
}

/// Waits until the pod has a node, and returns the pod's device with its pool.
async fn device_of(api: &Api, pod: &str) -> (String, String) {
    until(api, &format!("{PODS}/{pod}"), |_, pod| pod["spec"]["nodeName"].as_str().map(drop)).await;
    let claim = api.get(&format!("{CLAIMS}/{pod}")).await.expect(200);
    assert_eq!(claim["status"]["reservedFor"][0]["name"], pod);
    assert_eq!(claim["metadata"]["finalizers"], json!(["resource.kubernetes.io/delete-protection"]));
    let result = &claim["status"]["allocation"]["devices"]["results"][0];
    (result["pool"].as_str().unwrap().to_owned(), result["device"].as_str().unwrap().to_owned())
}

/// Waits until the pod cannot be scheduled, and returns the message. The scheduler may see the pod before its claim.
async fn refusal(api: &Api, pod: &str) -> String {
    let message = |_, pod: &Value| {
        let conditions = pod["status"]["conditions"].as_array()?;
        let condition = conditions.iter().find(|c| c["type"] == "PodScheduled" && c["status"] == "False")?;
        condition["message"].as_str().filter(|text| !text.contains("could not find ResourceClaim")).map(str::to_owned)
    };
    until(api, &format!("{PODS}/{pod}"), message).await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_pod_gets_its_own_device() {
    let (api, shutdown) = cluster().await;
    for node in ["a", "b"] {
        let devices: Vec<_> = (0..5).map(|i| json!({ "name": format!("d{i}") })).collect();
        add_node(&api, node, &devices).await;
    }
    let names: Vec<String> = (0..10).map(|i| format!("p{i}")).collect();
    for name in &names {
        add_pod(&api, name).await;
    }
    let mut devices = BTreeSet::new();
    for name in &names {
        let device = device_of(&api, name).await;
        let pod = api.get(&format!("{PODS}/{name}")).await.expect(200);
        assert_eq!(pod["spec"]["nodeName"], device.0);
        assert!(devices.insert(device.clone()), "two pods have {device:?}");
    }
    add_pod(&api, "late").await;
    let message = refusal(&api, "late").await;
    assert!(message.starts_with("0/2 nodes are available: 2 cannot allocate all claims."), "{message}");

    // The pod leaves, and its claim with it.
    let free = device_of(&api, "p3").await;
    api.delete(&format!("{PODS}/p3?gracePeriodSeconds=0")).await.expect(200);
    api.delete(&format!("{CLAIMS}/p3")).await.expect(200);
    api.merge(&format!("{CLAIMS}/p3"), &json!({ "metadata": { "finalizers": null } })).await;
    assert_eq!(device_of(&api, "late").await, free);
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_wait_until_drivers_have_prepared_their_devices() {
    let (api, shutdown) = cluster().await;
    let device = json!({ "name": "d", "bindingConditions": ["Ready"], "bindingFailureConditions": ["Broken"] });
    add_node(&api, "a", &[device]).await;
    add_pod(&api, "p").await;
    let path = format!("{CLAIMS}/p");
    until(&api, &path, |_, claim| claim["status"]["allocation"].as_object().map(drop)).await;
    let events = "/apis/events.k8s.io/v1/namespaces/default/events";
    let is_pending = |event: &Value| event["reason"] == "BindingConditionsPending";
    until(&api, events, |_, list| list["items"].as_array()?.iter().any(is_pending).then_some(())).await;
    let pod = api.get(&format!("{PODS}/p")).await.expect(200);
    assert_eq!(pod["spec"]["nodeName"], Value::Null);
    let condition = json!({
        "type": "Ready", "status": "True", "reason": "Attached", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z",
    });
    let device = json!({ "driver": "example.com", "pool": "a", "device": "d", "conditions": [condition] });
    api.merge(&format!("{path}/status"), &json!({ "status": { "devices": [device] } })).await.expect(200);
    assert_eq!(device_of(&api, "p").await, ("a".into(), "d".into()));
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_is_released_if_the_pod_cannot_be_bound() {
    let (api, shutdown) = cluster().await;
    let rule =
        json!({ "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods/binding"], "operations": ["CREATE"] });
    let spec = json!({
        "matchConstraints": { "resourceRules": [rule] },
        "validations": [{ "expression": "object.metadata.name != 'p'", "message": "not now" }],
    });
    api.post(POLICIES, &json!({ "metadata": { "name": "no" }, "spec": spec })).await.expect(201);
    let spec = json!({ "policyName": "no", "validationActions": ["Deny"] });
    api.post(POLICY_BINDINGS, &json!({ "metadata": { "name": "no" }, "spec": spec })).await.expect(201);
    add_node(&api, "a", &[json!({ "name": "d" })]).await;
    let mut claims = api.watch(&format!("{CLAIMS}?watch=true")).await;
    add_pod(&api, "p").await;
    let mut was_reserved = false;
    while let Some(event) = claims.next().await {
        let users = event["object"]["status"]["reservedFor"].as_array().map_or(0, Vec::len);
        if was_reserved && users == 0 {
            break;
        }
        was_reserved |= users > 0;
    }
    api.delete(&format!("{POLICY_BINDINGS}/no")).await.expect(200);
    assert_eq!(device_of(&api, "p").await, ("a".into(), "d".into()));
    shutdown.trigger();
}
