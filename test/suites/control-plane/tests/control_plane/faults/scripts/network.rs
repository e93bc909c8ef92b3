//! Services and their endpoints.

use serde_json::json;

use super::{CORE, Script, named, pod_spec};

const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/CASE/endpointslices";

pub fn all() -> Vec<Script> {
    vec![endpoint_slices(), endpoints(), mirrored_endpoints(), load_balancer()]
}

/// A Service and a pod with an address.
fn service(account: &'static str) -> Script {
    let pod = json!({ "metadata": { "name": "web", "labels": { "app": "web" } }, "spec": pod_spec() });
    let ready = json!([{ "type": "Ready", "status": "True" }]);
    let ips = json!([{ "ip": "10.42.0.7" }]);
    let address = json!({ "status": { "phase": "Running", "podIP": "10.42.0.7", "podIPs": ips, "conditions": ready } });
    let spec = json!({ "selector": { "app": "web" }, "ports": [{ "port": 80 }] });
    Script::new(account)
        .create(&format!("{CORE}/services"), named("web", spec))
        .create(&format!("{CORE}/pods"), pod)
        .merge(&format!("{CORE}/pods/web/status"), address)
}

fn endpoint_slices() -> Script {
    let endpoint = json!({ "addresses": ["10.42.0.7"], "conditions": { "ready": true } });
    service("endpoint-slice-controller")
        .until_count(SLICES, 1, json!({ "endpoints": [endpoint] }))
        .delete(&format!("{CORE}/pods/web"))
        .until_count(SLICES, 1, json!({ "endpoints": null }))
}

fn endpoints() -> Script {
    let endpoints = format!("{CORE}/endpoints/web");
    service("endpoint-controller")
        .until(&endpoints, json!({ "subsets": [{ "addresses": [{ "ip": "10.42.0.7" }] }] }))
        .delete(&format!("{CORE}/services/web"))
        .until_gone(&endpoints)
}

fn mirrored_endpoints() -> Script {
    let subset = json!({ "addresses": [{ "ip": "192.0.2.7" }], "ports": [{ "port": 80 }] });
    Script::new("endpointslicemirroring-controller")
        // No fault replaces the Service: as in Kubernetes, its deletion would take the user's Endpoints along.
        .give(&format!("{CORE}/services"), named("db", json!({ "ports": [{ "port": 80 }] })))
        .create(&format!("{CORE}/endpoints"), json!({ "metadata": { "name": "db" }, "subsets": [subset] }))
        .until_count(SLICES, 1, json!({ "endpoints": [{ "addresses": ["192.0.2.7"] }] }))
        .delete(&format!("{CORE}/endpoints/db"))
        .until_count(SLICES, 0, json!({}))
}

fn load_balancer() -> Script {
    let service = format!("{CORE}/services/web");
    Script::new("service-lb-controller")
        .create(&format!("{CORE}/services"), named("web", json!({ "type": "LoadBalancer", "ports": [{ "port": 80 }] })))
        .until(&service, json!({ "status": { "loadBalancer": { "ingress": [{ "ip": "*" }] } } }))
        .merge(&service, json!({ "spec": { "type": "ClusterIP" } }))
        .until(&service, json!({ "status": { "loadBalancer": { "ingress": null } } }))
}
