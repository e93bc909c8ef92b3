//! The objects that several stories create, and the checks that they share.

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use serde_json::{Value, json};

use crate::node::is_ready;

pub fn named(name: &str, spec: Value) -> Value {
    let mut object = json!({ "metadata": { "name": name, "labels": { "app": name } } });
    object["spec"] = spec;
    object
}

pub fn pod_spec(image: &str) -> Value {
    json!({ "containers": [{ "name": "c", "image": image }] })
}

/// A Deployment, or another workload of that form. Its pods have its name in the label `app`.
pub fn workload(name: &str, replicas: usize) -> Value {
    let template = json!({ "metadata": { "labels": { "app": name } }, "spec": pod_spec("v0") });
    named(name, json!({ "replicas": replicas, "selector": { "matchLabels": { "app": name } }, "template": template }))
}

/// It selects the pods with this label `app`, if any.
pub fn service(name: &str, app: Option<&str>) -> Value {
    named(name, json!({ "selector": app.map(|app| json!({ "app": app })), "ports": [{ "port": 80 }] }))
}

pub fn claim(name: &str, class: &str) -> Value {
    let resources = json!({ "requests": { "storage": "1Gi" } });
    named(name, json!({ "storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": resources }))
}

pub fn node_of(pod: &Value) -> &str {
    pod.str_at("spec/nodeName")
}

pub fn is_working(pod: &Value) -> bool {
    is_ready(pod) && !pod.is_deleting()
}

pub fn find<'a>(objects: &'a [Value], name: &str) -> Option<&'a Value> {
    objects.iter().find(|object| object.name() == name)
}

/// One line about the pods, for messages.
pub fn describe<'a>(pods: impl IntoIterator<Item = &'a Value>) -> String {
    Vec::from_iter(pods.into_iter().map(describe_pod)).join(", ")
}

fn describe_pod(pod: &Value) -> String {
    let (name, phase, works) = (pod.name(), pod.str_at("status/phase"), is_working(pod));
    format!("{name} on {:?} ({phase}, works: {works})", node_of(pod))
}

pub fn ensure_working(pods: &[Value], count: usize) -> Result<()> {
    ensure!(pods.len() == count && pods.iter().all(is_working), "{count} pods should work: {}", describe(pods));
    Ok(())
}

/// Checks members of an object's status. A missing one counts as 0.
pub fn ensure_status(object: &Value, wanted: &[(&str, usize)]) -> Result<()> {
    let status = &object["status"];
    for (member, count) in wanted {
        ensure!(status[member].as_u64().unwrap_or(0) == *count as u64, "{member} should be {count}: {status}");
    }
    Ok(())
}
