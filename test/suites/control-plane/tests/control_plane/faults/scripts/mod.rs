//! The scripts, one or more for each controller.

mod certificates;
mod cluster;
mod devices;
mod network;
mod nodes;
pub mod old;
mod storage;
mod workloads;

use serde_json::{Value, json};

use super::script::Script;

const CORE: &str = "/api/v1/namespaces/CASE";
const PODS: &str = "/api/v1/namespaces/CASE/pods";
pub const NODES: &str = "/api/v1/nodes";

/// Those for a controller whose clock agrees with the API server's.
pub fn all() -> Vec<Script> {
    let all = [
        certificates::all(),
        cluster::all(),
        devices::all(),
        network::all(),
        nodes::all(),
        storage::all(),
        workloads::all(),
    ];
    all.into_iter().flatten().collect()
}

fn named(name: &str, spec: Value) -> Value {
    json!({ "metadata": { "name": name }, "spec": spec })
}

fn pod_spec() -> Value {
    json!({ "containers": [{ "name": "c", "image": "i" }] })
}

/// The status of an object that is ready.
fn ready() -> Value {
    json!({ "status": { "conditions": [{ "type": "Ready", "status": "True" }] } })
}

/// The template of the pods `app=web`.
fn template() -> Value {
    json!({ "metadata": { "labels": { "app": "web" } }, "spec": pod_spec() })
}

/// The spec of a workload with `replicas` pods.
fn workload(replicas: u32) -> Value {
    json!({ "replicas": replicas, "selector": { "matchLabels": { "app": "web" } }, "template": template() })
}
