//! The stopped form of a workload, and the way back from it. An annotation on the object keeps its former values.

use apimachinery::meta::ObjectExt as _;
use apimachinery::patch::{Pointer, Token};
use serde_json::{Map, Value, json};

use crate::selection::annotation;

/// Its value has the former value of each changed field, by JSON pointer.
pub const STOPPED: &str = "coracle.io/stopped-by-import";
const WHEN_SCALED: &str = "/spec/persistentVolumeClaimRetentionPolicy/whenScaled";

/// The fields that keep an object from running pods, with their values.
fn stopped_fields(object: &Value, mark: &str) -> Vec<(String, Value)> {
    let field = |pointer: &str, value: Value| (pointer.to_owned(), value);
    match (object.api_version(), object.kind()) {
        // With the policy `Delete`, the claims would go with the pods.
        ("apps/v1", "StatefulSet") if object.pointer(WHEN_SCALED).is_some() => {
            vec![field("/spec/replicas", 0.into()), field(WHEN_SCALED, "Retain".into())]
        }
        ("apps/v1", "Deployment" | "ReplicaSet" | "StatefulSet") | ("v1", "ReplicationController") => {
            vec![field("/spec/replicas", 0.into())]
        }
        ("apps/v1", "DaemonSet") => {
            vec![(format!("/spec/template/spec/nodeSelector/{}", Token::new(mark).encoded()), "true".into())]
        }
        ("batch/v1", "CronJob" | "Job") => vec![field("/spec/suspend", true.into())],
        ("v1", "Pod") => vec![field("/spec/schedulingGates", json!([{"name": mark}]))],
        // Its Job would upgrade the release, and so start the workloads.
        ("helm.cattle.io/v1", "HelmChart") => {
            vec![(format!("/metadata/annotations/{}", Token::new(addons::helm::UNMANAGED).encoded()), "true".into())]
        }
        _ => Vec::new(),
    }
}

fn former_values(object: &Value, mark: &str) -> Map<String, Value> {
    apimachinery::json::from_str(annotation(object, mark)).unwrap_or_default()
}

fn set(patch: &mut Value, pointer: &str, value: Value) {
    if let Ok(pointer) = Pointer::parse(pointer) {
        *pointer.tokens().fold(patch, |parent, name| &mut parent[&*name.decoded()]) = value;
    }
}

/// A merge patch, unless the object is stopped or runs no pods.
pub fn stop_patch(object: &Value) -> Option<Value> {
    stop_patch_with(object, STOPPED)
}

/// The same, with another annotation than that of imports.
pub fn stop_patch_with(object: &Value, mark: &str) -> Option<Value> {
    let mut former = former_values(object, mark);
    let mut patch = Value::Null;
    for (pointer, stopped) in stopped_fields(object, mark) {
        let current = object.pointer(&pointer).cloned().unwrap_or_default();
        if current != stopped {
            set(&mut patch, &pointer, stopped);
            former.insert(pointer, current);
        }
    }
    patch.as_object()?;
    patch["metadata"]["annotations"][mark] = Value::Object(former).to_string().into();
    Some(patch)
}

/// A merge patch, if an import has stopped the object. A field that somebody has changed since keeps its value.
pub fn start_patch(object: &Value) -> Option<Value> {
    start_patch_with(object, STOPPED)
}

/// The same, with another annotation than that of imports.
pub fn start_patch_with(object: &Value, mark: &str) -> Option<Value> {
    let fields = Some(stopped_fields(object, mark))
        .filter(|fields| !fields.is_empty() && !annotation(object, mark).is_empty())?;
    let mut former = former_values(object, mark);
    let mut patch = json!({"metadata": {"annotations": {mark: null}}});
    for (pointer, stopped) in fields {
        if let Some(value) = former.remove(&pointer).filter(|_| object.pointer(&pointer) == Some(&stopped)) {
            set(&mut patch, &pointer, value);
        }
    }
    Some(patch)
}

pub fn deletes_claims(object: &Value) -> bool {
    object.pointer(WHEN_SCALED).is_some_and(|policy| policy == "Delete")
}

pub fn is_marked(object: &Value) -> bool {
    !annotation(object, STOPPED).is_empty()
}

#[cfg(test)]
mod tests {
    use apimachinery::patch::merge_patch;

    use super::*;

    fn patched(object: &Value, patch: Option<Value>) -> Value {
        let mut object = object.clone();
        merge_patch(&mut object, &patch.unwrap()).unwrap();
        object
    }

    fn object(api_version: &str, kind: &str, spec: Value) -> Value {
        json!({"apiVersion": api_version, "kind": kind, "metadata": {"annotations": {}}, "spec": spec})
    }

    #[test]
    fn a_start_undoes_a_stop() {
        for running in [
            object("apps/v1", "Deployment", json!({"replicas": 3})),
            object("apps/v1", "DaemonSet", json!({"template": {"spec": {"nodeSelector": {"a/b": "c"}}}})),
            object("batch/v1", "CronJob", json!({"suspend": false})),
            object("helm.cattle.io/v1", "HelmChart", json!({})),
            object("v1", "Pod", json!({})),
        ] {
            let stopped = patched(&running, stop_patch(&running));
            assert_eq!(stop_patch(&stopped), None, "{stopped}");
            assert_eq!(patched(&stopped, start_patch(&stopped)), running);
        }
        let paused = object("batch/v1", "CronJob", json!({"suspend": true}));
        assert_eq!([stop_patch(&paused), start_patch(&paused)], [None, None]);
    }

    #[test]
    fn a_stopped_stateful_set_keeps_its_claims_even_if_somebody_restarts_it() {
        let spec = json!({"replicas": 2, "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}});
        let running = object("apps/v1", "StatefulSet", spec);
        let mut stopped = patched(&running, stop_patch(&running));
        assert_eq!(stopped.pointer(WHEN_SCALED).unwrap(), "Retain");
        stopped["spec"]["replicas"] = 2.into();
        let again = patched(&stopped, stop_patch(&stopped));
        assert_eq!(patched(&again, start_patch(&again)), running);
    }
}
