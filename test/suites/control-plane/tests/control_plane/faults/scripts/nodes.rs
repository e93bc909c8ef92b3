//! Nodes, and the pods on them.

use serde_json::{Value, json};

use super::{NODES, PODS, Script, named, pod_spec, ready};

const NODE: &str = "/api/v1/nodes/CASE";

pub fn all() -> Vec<Script> {
    vec![
        unready_node(),
        returned_node(),
        evicted_pod(),
        cancelled_revocation(),
        inherited_permit(),
        node_out_of_service(),
        pod_range(),
        time_to_live(),
    ]
}

fn node() -> Value {
    json!({ "metadata": { "name": "CASE" } })
}

/// A pod on the node that waits so long for its end.
fn pod(grace_seconds: u32) -> Value {
    let mut spec = pod_spec();
    spec["nodeName"] = "CASE".into();
    spec["terminationGracePeriodSeconds"] = grace_seconds.into();
    named("web", spec)
}

/// It is in a zone of its own, and another node shows that the network works.
fn unready_node() -> Script {
    let zone = json!({ "topology.kubernetes.io/zone": "CASE" });
    let taint = |effect: &str| json!({ "key": "node.kubernetes.io/not-ready", "effect": effect });
    let unready = json!({ "status": { "conditions": [{ "type": "Ready", "status": "False" }] } });
    Script::new("node-controller")
        .give(NODES, json!({ "metadata": { "name": "CASE-other" }, "status": ready()["status"] }))
        .create(NODES, json!({ "metadata": { "name": "CASE", "labels": zone } }))
        .until(NODE, json!({ "spec": { "taints": [taint("NoSchedule")] } }))
        .merge("/api/v1/nodes/CASE/status", unready)
        .until(NODE, json!({ "spec": { "taints": [taint("NoSchedule"), taint("NoExecute")] } }))
        .merge("/api/v1/nodes/CASE/status", ready())
        .until(NODE, json!({ "spec": { "taints": null } }))
}

/// No server reports it any more.
fn returned_node() -> Script {
    let server = json!({ "name": "CASE-server", "labels": { "node-role.kubernetes.io/control-plane": "true" } });
    let taints = |effect: &str| json!({ "taints": [{ "key": "coracle.io/suspected", "effect": effect }] });
    Script::new("node-suspicion-controller")
        .give(NODES, json!({ "metadata": server }))
        .create(NODES, named("CASE", taints("NoSchedule")))
        .merge("/api/v1/nodes/CASE/status", ready())
        .until(NODE, json!({ "spec": taints("PreferNoSchedule") }))
}

fn evicted_pod() -> Script {
    Script::new("taint-eviction-controller")
        .create(NODES, node())
        .create(PODS, pod(0))
        .merge(NODE, json!({ "spec": { "taints": [{ "key": "broken", "effect": "NoExecute" }] } }))
        .until_gone(&format!("{PODS}/web"))
}

/// No kubelet will ever confirm the end of its pods.
fn node_out_of_service() -> Script {
    Script::new("pod-garbage-collector")
        .create(NODES, node())
        .create(PODS, pod(3600))
        .merge(
            NODE,
            json!({ "spec": { "taints": [{ "key": "node.kubernetes.io/out-of-service", "effect": "NoExecute" }] } }),
        )
        .until_gone(&format!("{PODS}/web"))
}

/// The node has booted since, and may run a version without permits.
fn cancelled_revocation() -> Script {
    let record = |state: Value| {
        let record = json!({ "boot": "b", "id": "1", "pods": { "uid": "Network" }, "seconds": 15, "state": state });
        json!({ "metadata": { "name": "CASE", "annotations": { "coracle.io/permits": record.to_string() } } })
    };
    Script::new("permit-controller")
        .create(NODES, record(json!({ "Revoked": "1" })))
        .until(NODE, record("Granted".into()))
}

fn inherited_permit() -> Script {
    let annotated = |value: Value| json!({ "metadata": { "annotations": { "coracle.io/failover": value } } });
    let template = json!({ "metadata": { "labels": { "app": "db" } }, "spec": pod_spec() });
    let spec = json!({ "selector": { "matchLabels": { "app": "db" } }, "template": template });
    let sets = "/apis/apps/v1/namespaces/CASE/statefulsets";
    Script::new("permit-annotator")
        .create(sets, named("db", spec))
        .merge(&format!("{sets}/db"), annotated("permit".into()))
        .until(&format!("{PODS}/db-0"), annotated("permit".into()))
}

fn pod_range() -> Script {
    Script::new("cidrAllocator")
        .create(NODES, node())
        .until(NODE, json!({ "spec": { "podCIDR": "*", "podCIDRs": ["*"] } }))
}

fn time_to_live() -> Script {
    let annotation = json!({ "node.alpha.kubernetes.io/ttl": "*" });
    Script::new("ttl-controller")
        .create(NODES, node())
        .until(NODE, json!({ "metadata": { "annotations": annotation } }))
}
