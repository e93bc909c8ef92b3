//! Further operations on objects of a custom kind.

use anyhow::ensure;
use serde_json::{Value, json};

use crate::Cluster;
use crate::custom::{define, definition, name, named, object};
use crate::kinds::{DEFINITION, Kind};
use crate::must::{must, must_cover, must_refuse};
use crate::wait::eventually;

tests!(custom_life: subresources, rules, names_and_columns, apply, deletion_with_objects);

const SCALED: Kind = Kind::namespaced("scaled.example.com/v1", "Shirt", "shirts");
const RULED: Kind = Kind::namespaced("ruled.example.com/v1", "Shirt", "shirts");
const SHOWN: Kind = Kind::namespaced("shown.example.com/v1", "Shirt", "shirts");
const APPLIED: Kind = Kind::namespaced("applied.example.com/v1", "Shirt", "shirts");
const ENDING: Kind = Kind::namespaced("ending.example.com/v1", "Shirt", "shirts");

fn schema() -> Value {
    let number = json!({"type": "integer"});
    let ports = json!({
        "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
        "items": {"type": "object", "required": ["name"], "properties": {"name": {"type": "string"}, "port": number}},
    });
    let spec = object(json!({"replicas": number, "colour": {"type": "string"}, "ports": ports}));
    let status = object(json!({"replicas": number, "selector": {"type": "string"}}));
    object(json!({"spec": spec, "status": status}))
}

async fn subresources(cluster: &Cluster) -> anyhow::Result<()> {
    let mut definition = definition(cluster, SCALED, &schema());
    definition["spec"]["versions"][0]["subresources"] = json!({
        "status": {},
        "scale": {
            "specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas",
            "labelSelectorPath": ".status.selector",
        },
    });
    define(cluster, SCALED, &definition).await?;
    let shirts = cluster.of(SCALED);
    let created = shirts.create(&named("one", json!({"spec": {"replicas": 1}, "status": {"replicas": 9}}))).await?;
    must(created.get("status").is_none(), "a status MUST NOT come with a new object", &created)?;
    must(created["metadata"]["generation"] == 1, "a new object MUST be of the first generation", &created)?;
    let status = json!({"spec": {"replicas": 5}, "status": {"replicas": 1, "selector": "app=one"}});
    let patched = shirts.sub("status").patch("one", &status).await?;
    must(
        patched["spec"]["replicas"] == 1 && patched["status"]["replicas"] == 1,
        "only the status MUST change",
        &patched,
    )?;
    must(patched["metadata"]["generation"] == 1, "a status MUST NOT make a new generation", &patched)?;

    let scale = shirts.sub("scale").get("one").await?;
    let expected = json!({
        "kind": "Scale", "apiVersion": "autoscaling/v1",
        "spec": {"replicas": 1}, "status": {"replicas": 1, "selector": "app=one"},
    });
    must_cover(&scale, &expected, "the scale MUST show both numbers and the selector")?;
    cluster.kubectl(&format!("scale --replicas=3 {}/one", name(SCALED))).await?;
    let scaled = shirts.get("one").await?;
    must(scaled["spec"]["replicas"] == 3 && scaled["metadata"]["generation"] == 2, "kubectl scale MUST set it", &scaled)
}

async fn rules(cluster: &Cluster) -> anyhow::Result<()> {
    let mut schema = schema();
    schema["properties"]["spec"]["x-kubernetes-validations"] = json!([
        {"rule": "self.replicas <= 3", "message": "three are enough", "fieldPath": ".replicas"},
        {"rule": "self.colour == oldSelf.colour", "messageExpression": "'it stays ' + oldSelf.colour", "reason": "FieldValueForbidden"},
    ]);
    schema["properties"]["spec"]["required"] = json!(["replicas", "colour"]);
    define(cluster, RULED, &definition(cluster, RULED, &schema)).await?;
    let shirts = cluster.of(RULED);
    let shirt = |replicas: u32, colour: &str| json!({"spec": {"replicas": replicas, "colour": colour}});
    let refusal = must_refuse(shirts.create(&named("one", shirt(4, "red"))).await, 422, "too many")?;
    for expected in ["spec.replicas: Invalid value", ": three are enough"] {
        ensure!(refusal.message.contains(expected), "the refusal MUST say {expected:?}: {}", refusal.message);
    }
    shirts.create(&named("one", shirt(1, "red"))).await?;
    shirts.patch("one", &shirt(2, "red")).await?;
    let refusal = must_refuse(shirts.patch("one", &shirt(2, "blue")).await, 422, "another colour")?;
    let expected = "spec: Forbidden: it stays red";
    ensure!(refusal.message.contains(expected), "the refusal MUST say {expected:?}: {}", refusal.message);
    Ok(())
}

async fn names_and_columns(cluster: &Cluster) -> anyhow::Result<()> {
    let mut definition = definition(cluster, SHOWN, &schema());
    definition["spec"]["names"]["shortNames"] = json!(["shsh"]);
    definition["spec"]["names"]["categories"] = json!(["wardrobe"]);
    definition["spec"]["versions"][0]["additionalPrinterColumns"] = json!([
        {"name": "Colour", "type": "string", "jsonPath": ".spec.colour"},
        {"name": "Size", "type": "integer", "jsonPath": ".spec.replicas", "priority": 1},
    ]);
    define(cluster, SHOWN, &definition).await?;
    cluster.of(SHOWN).create(&named("one", json!({"spec": {"colour": "red", "replicas": 7}}))).await?;
    for (line, expected) in [
        ("get shsh", vec!["NAME", "COLOUR", "one", "red"]),
        ("get wardrobe -o wide", vec!["NAME", "COLOUR", "SIZE", "one", "red", "7"]),
        ("get shirt.shown.example.com one -o 'jsonpath={.spec.colour}'", vec!["red"]),
    ] {
        let said = eventually(async || cluster.kubectl(line).await).await?;
        let words: Vec<&str> = said.split_whitespace().collect();
        ensure!(words == expected, "kubectl {line} MUST show {expected:?}: {said}");
    }
    Ok(())
}

async fn apply(cluster: &Cluster) -> anyhow::Result<()> {
    define(cluster, APPLIED, &definition(cluster, APPLIED, &schema())).await?;
    let shirt = |ports: Value| json!({"apiVersion": APPLIED.api_version, "kind": APPLIED.kind, "metadata": {"name": "one"}, "spec": {"ports": ports}});
    let line = |manager: &str| format!("apply --server-side --field-manager={manager} -f -");
    cluster.feed(&line("a"), &shirt(json!([{"name": "http", "port": 80}]))).await?;
    cluster.feed(&line("b"), &shirt(json!([{"name": "https", "port": 443}]))).await?;
    let both = json!([{"name": "http", "port": 80}, {"name": "https", "port": 443}]);
    let found = cluster.of(APPLIED).get("one").await?;
    must(found["spec"]["ports"] == both, "items of several managers MUST be merged by their key", &found)?;
    let Err(error) = cluster.feed(&line("b"), &shirt(json!([{"name": "http", "port": 81}]))).await else {
        anyhow::bail!("a field of another manager MUST be a conflict");
    };
    let expected = r#"conflict with "a": .spec.ports[name="http"].port"#;
    ensure!(format!("{error:#}").contains(expected), "the conflict MUST say {expected:?}: {error:#}");
    cluster.feed(&line("a"), &shirt(json!([]))).await?;
    let found = cluster.of(APPLIED).get("one").await?;
    must(found["spec"]["ports"] == json!([both[1]]), "what its only manager gives up MUST go", &found)
}

async fn deletion_with_objects(cluster: &Cluster) -> anyhow::Result<()> {
    define(cluster, ENDING, &definition(cluster, ENDING, &schema())).await?;
    let shirts = cluster.of(ENDING);
    shirts.create(&named("free", json!({}))).await?;
    shirts.create(&named("held", json!({"metadata": {"finalizers": ["example.com/hold"]}}))).await?;
    let definitions = cluster.of(DEFINITION);
    definitions.delete(&name(ENDING)).await?;
    let is_ending = |d: &Value| {
        let conditions = d["status"]["conditions"].as_array();
        conditions
            .into_iter()
            .flatten()
            .any(|c| c["type"] == "Terminating" && c["reason"] == "InstanceDeletionInProgress")
    };
    definitions.until(&name(ENDING), "the definition MUST say that its objects are deleted", is_ending).await?;
    shirts.until_gone("free").await?;
    let refusal = must_refuse(shirts.create(&named("new", json!({}))).await, 403, "a new object of a kind that ends")?;
    let expected = "create not allowed while custom resource definition is terminating";
    ensure!(refusal.message.contains(expected), "the refusal MUST say {expected:?}: {}", refusal.message);
    shirts.patch("held", &json!({"metadata": {"finalizers": null}})).await?;
    definitions.until_gone(&name(ENDING)).await
}
