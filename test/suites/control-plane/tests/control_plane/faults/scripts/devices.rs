//! Pods with devices. The test plays the part of the scheduler.

use serde_json::{Value, json};

use super::{PODS, Script, named, pod_spec};

const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/CASE/resourceclaims";

pub fn all() -> Vec<Script> {
    vec![claims(), tainted_device()]
}

fn claim() -> Value {
    json!({ "devices": { "requests": [{ "name": "r", "exactly": { "deviceClassName": "any" } }] } })
}

/// A device of the pool `CASE` for the claim.
fn allocation() -> Value {
    let device = json!({ "request": "r", "driver": "disk.example", "pool": "CASE", "device": "d" });
    json!({ "status": { "allocation": { "devices": { "results": [device] } } } })
}

fn pod(claims: &Value) -> Value {
    let mut spec = pod_spec();
    spec["nodeName"] = "CASE".into();
    spec["terminationGracePeriodSeconds"] = 0.into();
    spec["resourceClaims"] = claims.clone();
    named("web", spec)
}

/// The pod gets a claim of its own, and leaves the one that it shares.
fn claims() -> Script {
    let own = json!({ "name": "own", "resourceClaimTemplateName": "t" });
    let shared = json!({ "name": "shared", "resourceClaimName": "shared" });
    let templates = "/apis/resource.k8s.io/v1/namespaces/CASE/resourceclaimtemplates";
    Script::new("resource_claim")
        .give(templates, named("t", json!({ "spec": claim() })))
        .give(CLAIMS, named("shared", claim()))
        .merge(&format!("{CLAIMS}/shared/status"), allocation())
        .create(PODS, pod(&json!([own, shared])))
        .until(
            &format!("{PODS}/web"),
            json!({ "status": { "resourceClaimStatuses": [{ "name": "own", "resourceClaimName": "*" }] } }),
        )
        .until_gone_or(&format!("{CLAIMS}/shared"), json!({ "status": { "reservedFor": [{ "name": "web" }] } }))
        .delete(&format!("{PODS}/web"))
        .until_gone_or(&format!("{CLAIMS}/shared"), json!({ "status": { "reservedFor": null } }))
        .until_gone(&format!("{PODS}/web"))
}

fn tainted_device() -> Script {
    let taint = json!({ "key": "broken", "effect": "NoExecute" });
    Script::new("device-taint-eviction-controller")
        .give(CLAIMS, named("c", claim()))
        .merge(&format!("{CLAIMS}/c/status"), allocation())
        .create(PODS, pod(&json!([{ "name": "device", "resourceClaimName": "c" }])))
        .until(&format!("{CLAIMS}/c"), json!({ "status": { "reservedFor": [{ "name": "web" }] } }))
        .create(
            "/apis/resource.k8s.io/v1/devicetaintrules",
            named("CASE", json!({ "deviceSelector": { "pool": "CASE" }, "taint": taint })),
        )
        .until_gone(&format!("{PODS}/web"))
        .until(
            "/apis/resource.k8s.io/v1/devicetaintrules/CASE",
            json!({ "status": { "conditions": [{ "status": "False" }] } }),
        )
}
