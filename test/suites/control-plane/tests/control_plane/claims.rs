//! ResourceClaims with a real API server. The test is the scheduler, the driver and the kubelet.

use api_fixture::{Api, until};
use apimachinery::meta::ObjectExt as _;
use component_base::Shutdown;
use serde_json::{Value, json};

use crate::running::start;

const RESOURCES: &str = "/apis/resource.k8s.io/v1";
const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
const PODS: &str = "/api/v1/namespaces/default/pods";

fn object(kind: &str, name: &str, spec: Value) -> Value {
    json!({ "apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": { "name": name }, "spec": spec })
}

fn requests() -> Value {
    json!({ "devices": { "requests": [{ "name": "gpu", "exactly": { "deviceClassName": "gpu" } }] } })
}

/// A pod on a node. `source` says where its claim comes from.
fn pod(name: &str, source: Value) -> Value {
    let mut claim = source;
    claim["name"] = "gpu".into();
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name },
        "spec": {
            "nodeName": "n",
            "containers": [{ "name": "c", "image": "i", "resources": { "claims": [{ "name": "gpu" }] } }],
            "resourceClaims": [claim],
        },
    })
}

async fn start_with_node() -> (Api, Shutdown) {
    let (api, shutdown) = start().await;
    let node = json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "n" } });
    api.post("/api/v1/nodes", &node).await.expect(201);
    (api, shutdown)
}

/// Gives a claim a device. The controller reserves it, as the pods have a node.
async fn allocate(api: &Api, claim: &str) {
    let path = format!("{CLAIMS}/{claim}");
    let finalizers = json!(["resource.kubernetes.io/delete-protection"]);
    api.merge(&path, &json!({ "metadata": { "finalizers": finalizers } })).await.expect(200);
    let result = json!({ "request": "gpu", "driver": "gpu.example", "pool": "n", "device": "gpu-0" });
    let allocation = json!({ "devices": { "results": [result] } });
    api.merge(&format!("{path}/status"), &json!({ "status": { "allocation": allocation } })).await.expect(200);
}

fn users(claim: &Value) -> Vec<&str> {
    claim.array_at("status/reservedFor").iter().map(|user| user.str_at("name")).collect()
}

async fn end(api: &Api, pod: &str) {
    api.merge(&format!("{PODS}/{pod}/status"), &json!({ "status": { "phase": "Succeeded" } })).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn claims_live_as_long_as_their_pods_need_them() {
    let (api, shutdown) = start_with_node().await;
    // The template comes later than the pod.
    api.post(PODS, &pod("own", json!({ "resourceClaimTemplateName": "t" }))).await.expect(201);
    let events = "/api/v1/namespaces/default/events?fieldSelector=involvedObject.name=own";
    until(&api, events, |_, events| {
        let mut events = events.array_at("items").iter();
        events.any(|event| event.str_at("reason") == "FailedResourceClaimCreation").then_some(())
    })
    .await;
    let templates = format!("{RESOURCES}/namespaces/default/resourceclaimtemplates");
    api.post(&templates, &object("ResourceClaimTemplate", "t", json!({ "spec": requests() }))).await.expect(201);
    let name = until(&api, &format!("{PODS}/own"), |_, pod| {
        let statuses = pod.array_at("status/resourceClaimStatuses");
        statuses.first().map(|status| status.str_at("resourceClaimName").to_owned())
    })
    .await;
    assert!(name.starts_with("own-gpu-"), "{name}");
    let claim = format!("{CLAIMS}/{name}");
    allocate(&api, &name).await;
    until(&api, &claim, |_, claim| (users(claim) == ["own"]).then_some(())).await;
    end(&api, "own").await;
    until(&api, &claim, |code, _| (code == 404).then_some(())).await;

    // Nobody but its author deletes a claim without an owner.
    let shared = format!("{CLAIMS}/shared");
    api.post(CLAIMS, &object("ResourceClaim", "shared", requests())).await.expect(201);
    for name in ["a", "b"] {
        api.post(PODS, &pod(name, json!({ "resourceClaimName": "shared" }))).await.expect(201);
    }
    allocate(&api, "shared").await;
    until(&api, &shared, |_, claim| (users(claim).len() == 2).then_some(())).await;
    end(&api, "a").await;
    until(&api, &shared, |_, claim| (users(claim) == ["b"]).then_some(())).await;
    api.delete(&format!("{PODS}/b?gracePeriodSeconds=0")).await.expect(200);
    until(&api, &shared, |code, claim| {
        assert_eq!(code, 200, "the claim stays");
        let is_free = claim["status"]["allocation"].is_null() && claim.array_at("metadata/finalizers").is_empty();
        (is_free && users(claim).is_empty()).then_some(())
    })
    .await;
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_leave_tainted_devices() {
    let (api, shutdown) = start_with_node().await;
    let pool = json!({ "name": "n", "generation": 1, "resourceSliceCount": 1 });
    let devices = json!([{ "name": "gpu-0" }]);
    let spec = json!({ "driver": "gpu.example", "pool": pool, "nodeName": "n", "devices": devices });
    api.post(&format!("{RESOURCES}/resourceslices"), &object("ResourceSlice", "s", spec)).await.expect(201);
    api.post(CLAIMS, &object("ResourceClaim", "gpu", requests())).await.expect(201);
    api.post(PODS, &pod("p", json!({ "resourceClaimName": "gpu" }))).await.expect(201);
    allocate(&api, "gpu").await;
    until(&api, &format!("{CLAIMS}/gpu"), |_, claim| (users(claim) == ["p"]).then_some(())).await;

    let rules = format!("{RESOURCES}/devicetaintrules");
    let selector = json!({ "driver": "gpu.example" });
    for (name, effect, reason) in [("test", "None", "NoEffect"), ("broken", "NoExecute", "")] {
        let taint = json!({ "key": "example.com/broken", "effect": effect });
        let rule = object("DeviceTaintRule", name, json!({ "deviceSelector": selector, "taint": taint }));
        api.post(&rules, &rule).await.expect(201);
        let condition = until(&api, &format!("{rules}/{name}"), |_, rule| {
            rule.array_at("status/conditions").first().map(|condition| condition.str_at("reason").to_owned())
        })
        .await;
        assert!(reason.is_empty() || condition == reason, "{condition}");
    }
    until(&api, &format!("{PODS}/p"), |_, pod| {
        let conditions = pod.array_at("status/conditions");
        let is_marked = conditions.iter().any(|one| one.str_at("reason") == "DeletionByDeviceTaintManager");
        (is_marked && pod.is_deleting()).then_some(())
    })
    .await;
    shutdown.trigger();
}
