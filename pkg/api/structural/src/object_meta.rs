//! The schema of metadata, as far as server-side apply needs it.

use std::sync::LazyLock;

use serde_json::{Value, json};

/// A schema of `ObjectMeta`.
pub static OBJECT_META: LazyLock<Value> = LazyLock::new(|| {
    let text = json!({ "type": "string" });
    let texts = json!({ "type": "object", "additionalProperties": text });
    let flag = json!({ "type": "boolean" });
    let number = json!({ "type": "integer" });
    let owner = json!({ "type": "object", "x-kubernetes-map-type": "atomic", "properties": {
        "apiVersion": text, "blockOwnerDeletion": flag, "controller": flag, "kind": text, "name": text, "uid": text,
    } });
    let entry = json!({ "type": "object", "properties": {
        "apiVersion": text, "fieldsType": text, "fieldsV1": { "type": "object" }, "manager": text, "operation": text,
        "subresource": text, "time": text,
    } });
    json!({ "type": "object", "properties": {
        "annotations": texts,
        "creationTimestamp": text,
        "deletionGracePeriodSeconds": number,
        "deletionTimestamp": text,
        "finalizers": { "type": "array", "items": text, "x-kubernetes-list-type": "set" },
        "generateName": text,
        "generation": number,
        "labels": texts,
        "managedFields": { "type": "array", "items": entry },
        "name": text,
        "namespace": text,
        "ownerReferences": {
            "type": "array", "items": owner, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["uid"],
        },
        "resourceVersion": text,
        "selfLink": text,
        "uid": text,
    } })
});
