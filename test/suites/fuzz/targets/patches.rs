//! JSON, merge and strategic merge patches of a pod.
#![no_main]

use apimachinery::GroupVersionKind;
use apimachinery::decode::{ContentType, decode};
use apimachinery::patch::{json_patch, merge_patch, strategic};
use serde_json::json;

libfuzzer_sys::fuzz_target!(|patch: &[u8]| {
    let container =
        |name| json!({ "name": name, "args": ["a"], "ports": [{ "containerPort": 1 }, { "containerPort": 1 }] });
    let pod = json!({
        "metadata": { "finalizers": ["a", "b"], "labels": { "a": "b" } },
        "spec": { "containers": [container("a"), container("b")], "volumes": [{ "name": "a", "emptyDir": {} }] },
    });
    let _ = json_patch(&mut pod.clone(), patch);
    let Ok(decoded) = decode(patch, ContentType::Json) else { return };
    let _ = merge_patch(&mut pod.clone(), &decoded.object);
    let root = schema::type_of(&GroupVersionKind::new("", "v1", "Pod")).expect("pods have a schema");
    let _ = strategic::merge(&mut pod.clone(), decoded.object, &schema::BuiltinSchema, root);
});
