//! Objects that are removed after a long time. The controllers' clock is years ahead of the API server's, so every object
//! is old.

use serde_json::json;

use super::certificates::{REQUESTS, request};
use super::{CORE, Script, named};

pub fn all() -> Vec<Script> {
    vec![undecided_request(), request_of_pod(), unused_token(), service_range()]
}

fn undecided_request() -> Script {
    Script::new("certificatesigningrequest-cleaner-controller")
        .create(REQUESTS, request("signer.example/x", "CASE"))
        .until_gone(&format!("{REQUESTS}/CASE"))
}

fn request_of_pod() -> Script {
    let requests = "/apis/certificates.k8s.io/v1/namespaces/CASE/podcertificaterequests";
    let spec = json!({
        "signerName": "signer.example/x", "podName": "web", "podUID": "p", "serviceAccountName": "default",
        "serviceAccountUID": "s", "nodeName": "n", "nodeUID": "u", "stubPKCS10Request": "DER request for CASE",
    });
    Script::new("podcertificaterequest-cleaner-controller")
        .create(requests, named("web", spec))
        .until_gone(&format!("{requests}/web"))
}

/// Tokens are looked through when the process starts, and once a day.
fn unused_token() -> Script {
    let token = format!("{CORE}/secrets/old-token");
    let annotations = json!({ "kubernetes.io/service-account.name": "old" });
    let secret = json!({ "type": "kubernetes.io/service-account-token", "metadata": { "name": "old-token", "annotations": annotations } });
    let marked = json!({ "kubernetes.io/legacy-token-invalid-since": "*" });
    Script::new("legacy-service-account-token-cleaner")
        .create(
            &format!("{CORE}/serviceaccounts"),
            json!({ "metadata": { "name": "old" }, "secrets": [{ "name": "old-token" }] }),
        )
        .give(&format!("{CORE}/secrets"), secret)
        .until_gone_or(&token, json!({ "data": { "token": "*" } }))
        .restart()
        .until_gone_or(&token, json!({ "metadata": { "labels": marked } }))
}

fn service_range() -> Script {
    let ranges = "/apis/networking.k8s.io/v1/servicecidrs";
    let range = format!("{ranges}/CASE");
    Script::new("service-cidrs-controller")
        .create(ranges, named("CASE", json!({ "cidrs": ["10.43.0.0/24"] })))
        .until(&range, json!({ "status": { "conditions": [{ "type": "Ready", "status": "True" }] } }))
        .delete(&range)
        .until_gone(&range)
}
