//! Definitions of custom kinds for tests.

use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::{DEFINITION, Kind};
use crate::must::must;
use crate::wait::eventually;

/// Returns a schema of objects with these fields.
pub fn object(properties: Value) -> Value {
    json!({"type": "object", "properties": properties})
}

/// Returns a schema that accepts any field.
pub fn anything() -> Value {
    json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

/// Returns a version that is served but not stored.
pub fn version(name: &str, schema: &Value) -> Value {
    json!({"name": name, "served": true, "storage": false, "schema": {"openAPIV3Schema": schema}})
}

/// Returns the name of a kind's definition.
pub fn name(kind: Kind) -> String {
    format!("{}.{}", kind.plural, kind.group_version().0)
}

/// Returns the definition of a kind with this schema and a single version.
pub fn definition(cluster: &Cluster, kind: Kind, schema: &Value) -> Value {
    let (group, only) = kind.group_version();
    let mut stored = version(only, schema);
    stored["storage"] = json!(true);
    json!({
        "metadata": {"name": name(kind), "labels": cluster.labels()},
        "spec": {
            "group": group,
            "scope": if kind.namespaced { "Namespaced" } else { "Cluster" },
            "names": {"plural": kind.plural, "singular": kind.kind.to_lowercase(), "kind": kind.kind},
            "versions": [stored],
        },
    })
}

/// Creates a definition and waits until its objects can be listed. Returns the created definition.
pub async fn define(cluster: &Cluster, kind: Kind, definition: &Value) -> anyhow::Result<Value> {
    let created = cluster.of(DEFINITION).create(definition).await?;
    established(cluster, kind).await?;
    Ok(created)
}

/// Waits until objects of a kind can be listed.
pub async fn established(cluster: &Cluster, kind: Kind) -> anyhow::Result<()> {
    let is_established = |d: &Value| {
        let conditions = d["status"]["conditions"].as_array();
        conditions.into_iter().flatten().any(|c| c["type"] == "Established" && c["status"] == "True")
    };
    cluster.of(DEFINITION).until(&name(kind), "a definition MUST become Established", is_established).await?;
    eventually(async || {
        let list = cluster.everywhere(kind).list("").await?;
        must(list["items"].is_array(), "objects of a defined kind MUST be listed", &list)
    })
    .await
}

/// Returns an object of a custom kind with these fields and a name.
pub fn named(name: &str, fields: Value) -> Value {
    let mut object = fields;
    object["metadata"]["name"] = json!(name);
    object
}
