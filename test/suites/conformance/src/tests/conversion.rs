//! Custom objects in several versions with a conversion webhook: `v1` has `hostPort`, `v2` has `host` and `port`.

use kube::api::ListParams;
use serde_json::{Value, json};

use crate::Cluster;
use crate::custom::{define, definition, name, named, object, version};
use crate::extension::Extension;
use crate::kinds::{DEFINITION, Kind};
use crate::must::{must, must_cover};
use crate::resource::Resource;
use crate::wait::eventually;

tests!(conversion: from_v1_to_v2, list_of_both, field_selectors);

const ONE: [Kind; 2] = [
    Kind::namespaced("converted.example.com/v1", "Stable", "stables"),
    Kind::namespaced("converted.example.com/v2", "Stable", "stables"),
];
const MIXED: [Kind; 2] = [
    Kind::namespaced("mixed.example.com/v1", "Stable", "stables"),
    Kind::namespaced("mixed.example.com/v2", "Stable", "stables"),
];
const SELECTED: [Kind; 2] = [
    Kind::namespaced("selected.example.com/v1", "Stable", "stables"),
    Kind::namespaced("selected.example.com/v2", "Stable", "stables"),
];

/// Defines both versions, of which the first is stored, and waits until conversion works.
async fn prepare(cluster: &Cluster, kinds: [Kind; 2]) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let text = json!({"type": "string"});
    let mut definition = definition(cluster, kinds[0], &object(json!({"hostPort": text})));
    let versions = &mut definition["spec"]["versions"];
    versions[0]["selectableFields"] = json!([{"jsonPath": ".hostPort"}]);
    let mut second = version("v2", &object(json!({"host": text, "port": text})));
    second["selectableFields"] = json!([{"jsonPath": ".host"}, {"jsonPath": ".port"}]);
    crate::samples::push(versions, second);
    definition["spec"]["conversion"] = json!({
        "strategy": "Webhook",
        "webhook": {"clientConfig": extension.client_config("/convert"), "conversionReviewVersions": ["v1"]},
    });
    define(cluster, kinds[0], &definition).await?;
    // The webhook may become reachable a moment after its pod is ready.
    cluster.of(kinds[0]).create(&named("first", json!({"hostPort": "first:1"}))).await?;
    eventually(async || cluster.of(kinds[1]).get("first").await.map(drop)).await?;
    cluster.of(kinds[0]).delete("first").await.map(drop)
}

async fn from_v1_to_v2(cluster: &Cluster) -> anyhow::Result<()> {
    prepare(cluster, ONE).await?;
    let [v1, v2] = ONE.map(|kind| cluster.of(kind));
    v1.create(&named("one", json!({"hostPort": "localhost:8080"}))).await?;
    let expected = json!({"apiVersion": ONE[1].api_version, "host": "localhost", "port": "8080"});
    must_cover(&v2.get("one").await?, &expected, "an object MUST be read as v2")?;
    v2.create(&named("two", json!({"host": "localhost", "port": "80"}))).await?;
    let expected = json!({"apiVersion": ONE[0].api_version, "hostPort": "localhost:80"});
    must_cover(&v1.get("two").await?, &expected, "an object that was written as v2 MUST be read as v1")
}

async fn list_of_both(cluster: &Cluster) -> anyhow::Result<()> {
    prepare(cluster, MIXED).await?;
    let [v1, v2] = MIXED.map(|kind| cluster.of(kind));
    v1.create(&named("one", json!({"hostPort": "one:1"}))).await?;
    let store = |d: &mut Value| {
        for (i, version) in d["spec"]["versions"].as_array_mut().into_iter().flatten().enumerate() {
            version["storage"] = json!(i == 1);
        }
    };
    cluster.of(DEFINITION).change(&name(MIXED[0]), store).await?;
    v2.create(&named("two", json!({"host": "two", "port": "2"}))).await?;
    for (resource, field, expected) in
        [(v1, "hostPort", json!(["one:1", "two:2"])), (v2, "host", json!(["one", "two"]))]
    {
        let found: Value = resource.items("").await?.iter().map(|item| item[field].clone()).collect();
        must(found == expected, "a list MUST have all objects in its own version", &found)?;
    }
    Ok(())
}

/// Returns the names of the objects that match a field selector.
async fn chosen(resource: &Resource, fields: &str) -> anyhow::Result<Value> {
    let list = resource.list_by(&ListParams::default().fields(fields)).await?;
    Ok(list["items"].as_array().into_iter().flatten().map(|item| item["metadata"]["name"].clone()).collect())
}

async fn field_selectors(cluster: &Cluster) -> anyhow::Result<()> {
    prepare(cluster, SELECTED).await?;
    let [v1, v2] = SELECTED.map(|kind| cluster.of(kind));
    let mut by_host = v2.watch_fields("host=host1").await?;
    let mut by_both = v2.watch_fields("host=host1,port=80").await?;
    let mut by_old = v1.watch_fields("hostPort=host1:80").await?;
    for (name, host, port) in [("a", "host1", "80"), ("b", "host1", "8080"), ("c", "host2", "80")] {
        v2.create(&named(name, json!({"host": host, "port": port}))).await?;
    }
    for (resource, fields, expected) in [
        (&v2, "host=host1", json!(["a", "b"])),
        (&v2, "host=host1,port=80", json!(["a"])),
        (&v1, "hostPort=host1:80", json!(["a"])),
        (&v1, "hostPort=host1:8080", json!(["b"])),
    ] {
        let found = chosen(resource, fields).await?;
        must(found == expected, &format!("a list MUST have what {fields} chooses"), &found)?;
    }
    by_host.expect("ADDED", "a", |seen| seen["metadata"]["name"] == "a").await?;
    by_host.expect("ADDED", "b", |seen| seen["metadata"]["name"] == "b").await?;
    by_both.expect("ADDED", "a", |seen| seen["metadata"]["name"] == "a").await?;
    by_old.expect("ADDED", "a", |seen| seen["metadata"]["name"] == "a").await?;

    v2.delete("a").await?;
    v2.change("b", |object| object["host"] = json!("host2")).await?;
    let found = chosen(&v2, "host=host1").await?;
    must(found == json!([]), "what changed or went MUST NOT be chosen any more", &found)?;
    by_host.expect_deleted("a").await?;
    by_host.expect_deleted("b").await?;
    by_both.expect_deleted("a").await?;
    by_old.expect_deleted("a").await.map(drop)
}
