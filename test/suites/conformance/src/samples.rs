//! Templates that many tests use.

use serde_json::{Value, json};

pub const BUSYBOX: &str = "coracle.invalid/busybox:test";
/// Serves HTTP on port 8080 and returns its host name at `/hostname`.
pub const WEB: &str = "coracle.invalid/web:v1";
pub const WEB_2: &str = "coracle.invalid/web:v2";
/// Webhooks, an API server and an HTTPS client: see `test/programs/extension`.
pub const EXTENSION: &str = "coracle.invalid/extension:test";

/// An idle container.
pub fn idle() -> Value {
    json!({"name": "main", "image": BUSYBOX, "command": ["sleep", "3600"]})
}

/// Returns a pod spec without a grace period.
pub fn pod_spec(container: Value) -> Value {
    json!({"terminationGracePeriodSeconds": 0, "containers": [container]})
}

/// Returns an idle pod.
pub fn pod(name: &str, labels: &Value) -> Value {
    json!({"metadata": {"name": name, "labels": labels}, "spec": pod_spec(idle())})
}

/// Returns a pod template with these labels.
pub fn template(labels: &Value, container: Value) -> Value {
    json!({"metadata": {"labels": labels}, "spec": pod_spec(container)})
}

/// Returns a Deployment, ReplicaSet, StatefulSet or DaemonSet with idle pods. DaemonSets have no `replicas`.
pub fn workload(name: &str, labels: &Value, replicas: Option<u32>) -> Value {
    let mut object = json!({
        "metadata": {"name": name, "labels": labels},
        "spec": {"selector": {"matchLabels": labels}, "template": template(labels, idle())},
    });
    if let Some(replicas) = replicas {
        object["spec"]["replicas"] = json!(replicas);
    }
    object
}

/// Returns a ReplicationController with idle pods.
pub fn controller(name: &str, labels: &Value, replicas: u32) -> Value {
    json!({
        "metadata": {"name": name, "labels": labels},
        "spec": {"replicas": replicas, "selector": labels, "template": template(labels, idle())},
    })
}

/// Returns a Job whose pods run until they are deleted.
pub fn job(name: &str, labels: &Value, parallelism: u32) -> Value {
    let mut spec = pod_spec(idle());
    spec["restartPolicy"] = json!("Never");
    json!({
        "metadata": {"name": name, "labels": labels},
        "spec": {"parallelism": parallelism, "completions": parallelism, "template": {"metadata": {"labels": labels}, "spec": spec}},
    })
}

/// Appends to a list and creates it if necessary.
pub fn push(list: &mut Value, item: Value) {
    match list.as_array_mut() {
        Some(items) => items.push(item),
        None => *list = json!([item]),
    }
}

/// Returns a condition of this type that is true.
pub fn condition(kind: &str) -> Value {
    json!({
        "type": kind, "status": "True", "reason": "E2E", "message": "Set by a test",
        "lastTransitionTime": "2026-01-02T03:04:05Z",
    })
}

/// Returns a status with only this condition.
pub fn conditions(kind: &str) -> Value {
    json!({"conditions": [condition(kind)]})
}
