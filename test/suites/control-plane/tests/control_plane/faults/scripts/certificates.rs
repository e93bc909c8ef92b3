//! Certificate requests, and the keys by which nodes are known.

use serde_json::{Value, json};

use super::{NODES, Script, named};

pub const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const REQUEST: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests/CASE";

pub fn all() -> Vec<Script> {
    vec![signed_request(), approved_node(), node_with_a_key(), old_authority()]
}

pub fn request(signer: &str, name: &str) -> Value {
    let usages = ["digital signature", "client auth"];
    named("CASE", json!({ "signerName": signer, "usages": usages, "request": format!("request for {name}") }))
}

fn signed_request() -> Script {
    let approval = json!({ "type": "Approved", "status": "True", "reason": "Known", "message": "" });
    Script::new("certificate-controller")
        .create(REQUESTS, request("kubernetes.io/kube-apiserver-client", "CASE"))
        .merge(&format!("{REQUEST}/approval"), json!({ "status": { "conditions": [approval] } }))
        .until(REQUEST, json!({ "status": { "certificate": "*" } }))
}

fn request_of_node() -> Value {
    request("kubernetes.io/kube-apiserver-client-kubelet", "system:node:CASE")
}

fn approved_node() -> Script {
    let approved = json!([{ "type": "Approved", "reason": "AutoApproved" }]);
    Script::new("certificatesigningrequest-approving-controller")
        .create(REQUESTS, request_of_node())
        .until(REQUEST, json!({ "status": { "conditions": approved, "certificate": "*" } }))
}

/// The name is free for another machine once the node is deleted.
fn node_with_a_key() -> Script {
    let key = "/api/v1/namespaces/kube-system/secrets/CASE.node-identity.coracle";
    let owners = json!([{ "kind": "Node", "name": "CASE" }]);
    Script::new("node-identity-controller")
        .create(REQUESTS, request_of_node())
        .until(REQUEST, json!({ "status": { "certificate": "*" } }))
        .give(NODES, json!({ "metadata": { "name": "CASE" } }))
        .until_gone_or(key, json!({ "metadata": { "ownerReferences": owners } }))
        // A request that was replaced claims the name again, which must be over before the node goes.
        .until(REQUEST, json!({ "status": { "certificate": "*" } }))
        .delete(&format!("{NODES}/CASE"))
        .until_gone(key)
}

/// The bundle of an earlier authority goes, and that of the current one stays.
fn old_authority() -> Script {
    let bundles = "/apis/certificates.k8s.io/v1/clustertrustbundles";
    let name = "kubernetes.io:kube-apiserver-serving:CASE";
    let spec = json!({ "signerName": "kubernetes.io/kube-apiserver-serving", "trustBundle": "authority CASE" });
    let all = format!("{bundles}?fieldSelector=spec.signerName=kubernetes.io/kube-apiserver-serving");
    Script::new("kube-apiserver-serving-clustertrustbundle-publisher")
        .create(bundles, named(name, spec))
        .until_gone(&format!("{bundles}/{name}"))
        .until_count(&all, 1, json!({ "spec": { "trustBundle": "*" } }))
}
