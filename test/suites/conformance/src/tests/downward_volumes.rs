//! Pod fields and container resources as files, in separate and in projected volumes.

use apimachinery::quantity::Quantity;
use serde_json::{Value, json};

use crate::Cluster;
use crate::case::{Case, Change, PRIVATE, READABLE};
use crate::kinds::{CONFIG_MAP, NODE, POD, SECRET};

type Wrap = fn(Value) -> Value;

cases! { downward_volumes(cluster):
    cpu_limit: limited(alone).reads("/volume/cpu_limit", READABLE, "2");
    cpu_request: limited(alone).reads("/volume/cpu_request", READABLE, "1");
    memory_limit: limited(alone).reads("/volume/memory_limit", READABLE, "67108864");
    memory_request: limited(alone).reads("/volume/memory_request", READABLE, "33554432");
    cpu_of_the_node: of_the_node(cluster, alone, "cpu").await?;
    memory_of_the_node: of_the_node(cluster, alone, "memory").await?;
    pod_name: fields(alone).reads("/volume/podname", READABLE, "one");
    with_a_mode: private(alone).reads("/volume/podname", PRIVATE, "one");
    item_with_a_mode: fields(alone).reads("/volume/private", PRIVATE, "one");
    annotations_updated: updated(alone, "annotations");
    labels_updated: updated(alone, "labels");

    projected_cpu_limit: limited(projected).reads("/volume/cpu_limit", READABLE, "2");
    projected_cpu_request: limited(projected).reads("/volume/cpu_request", READABLE, "1");
    projected_memory_limit: limited(projected).reads("/volume/memory_limit", READABLE, "67108864");
    projected_memory_request: limited(projected).reads("/volume/memory_request", READABLE, "33554432");
    projected_cpu_of_the_node: of_the_node(cluster, projected, "cpu").await?;
    projected_memory_of_the_node: of_the_node(cluster, projected, "memory").await?;
    projected_pod_name: fields(projected).reads("/volume/podname", READABLE, "one");
    projected_with_a_mode: private(projected).reads("/volume/podname", PRIVATE, "one");
    projected_item_with_a_mode: fields(projected).reads("/volume/private", PRIVATE, "one");
    projected_annotations_updated: updated(projected, "annotations");
    projected_labels_updated: updated(projected, "labels");

    projected_with_all_sources: with_all_sources();
}

fn alone(source: Value) -> Value {
    json!({"downwardAPI": source})
}

fn projected(source: Value) -> Value {
    json!({"projected": {"sources": [alone(source)]}})
}

fn items() -> Value {
    let field = |path: &str, field: &str| json!({"path": path, "fieldRef": {"fieldPath": field}});
    let resource = |path: &str, resource: &str| json!({"path": path, "resourceFieldRef": {"containerName": "container-0", "resource": resource}});
    let mut private = field("private", "metadata.name");
    private["mode"] = json!(0o400);
    json!([
        field("podname", "metadata.name"),
        private,
        field("labels", "metadata.labels"),
        field("annotations", "metadata.annotations"),
        resource("cpu_limit", "limits.cpu"),
        resource("cpu_request", "requests.cpu"),
        resource("memory_limit", "limits.memory"),
        resource("memory_request", "requests.memory"),
    ])
}

fn fields(wrap: Wrap) -> Case {
    Case::new("one").mounts("/volume", wrap(json!({"items": items()})))
}

/// Distinct resource values, with fractions of a CPU.
fn resources() -> Value {
    json!({"limits": {"cpu": "1250m", "memory": "64Mi"}, "requests": {"cpu": "50m", "memory": "32Mi"}})
}

fn limited(wrap: Wrap) -> Case {
    fields(wrap).resources(resources())
}

fn private(wrap: Wrap) -> Case {
    let mut volume = wrap(json!({"items": items()}));
    for source in volume.as_object_mut().into_iter().flat_map(|fields| fields.values_mut()) {
        source["defaultMode"] = json!(0o400);
    }
    Case::new("one").mounts("/volume", volume)
}

/// Labels or annotations. One is changed and one is added while the pod runs.
fn updated(wrap: Wrap, of: &'static str) -> Case {
    let change = json!({"metadata": {of: {"key-2": "value-3", "key-3": "value-4"}}});
    fields(wrap)
        .set("metadata", of, json!({"key-1": "value-1", "key-2": "value-2"}))
        .reads(&format!("/volume/{of}"), READABLE, "key-1=\"value-1\"\nkey-2=\"value-2\"")
        .then_reads(READABLE, "key-1=\"value-1\"\nkey-2=\"value-3\"\nkey-3=\"value-4\"")
        .changes(Change::Merge(POD, "one", change))
}

/// A Secret, a ConfigMap and pod fields in one volume.
fn with_all_sources() -> Case {
    let object = |field: &str, key: &str| json!({"metadata": {"name": "object"}, field: {key: "value"}});
    let of_object = |key: &str| json!({"name": "object", "items": [{"key": key, "path": format!("all/{key}")}]});
    let sources =
        json!([{"secret": of_object("secret")}, {"configMap": of_object("map")}, {"downwardAPI": {"items": items()}}]);
    Case::new("one")
        .with(SECRET, object("stringData", "secret"))
        .with(CONFIG_MAP, object("data", "map"))
        .resources(resources())
        .mounts("/volume", json!({"projected": {"sources": sources}}))
        .reads("/volume/all/secret", READABLE, "value")
        .reads("/volume/all/map", READABLE, "value")
        .reads("/volume/podname", READABLE, "one")
        .reads("/volume/cpu_limit", READABLE, "2")
        .reads("/volume/cpu_request", READABLE, "1")
        .reads("/volume/memory_limit", READABLE, "67108864")
        .reads("/volume/memory_request", READABLE, "33554432")
}

async fn of_the_node(cluster: &Cluster, wrap: Wrap, resource: &str) -> anyhow::Result<Case> {
    let (node, amount) = allocatable(cluster, resource).await?;
    Ok(fields(wrap).set("spec", "nodeName", node).reads(&format!("/volume/{resource}_limit"), READABLE, &amount))
}

/// Returns the name of a node, and its allocatable amount of a resource in whole units.
pub async fn allocatable(cluster: &Cluster, resource: &str) -> anyhow::Result<(Value, String)> {
    let nodes = cluster.of(NODE).items("").await?;
    anyhow::ensure!(!nodes.is_empty(), "there is no node to compare with");
    let amount = Quantity::from_value(&nodes[0]["status"]["allocatable"][resource])?.value();
    Ok((nodes[0]["metadata"]["name"].clone(), amount.to_string()))
}
