//! CustomResourceDefinitions as objects, and their effect on the API.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::discovery::{AGGREGATED, must_serve};
use crate::Cluster;
use crate::custom::{anything, define, definition, name, named, object};
use crate::kinds::{DEFINITION, Kind};
use crate::must::must;
use crate::wait::eventually;

tests!(definitions:
    watch_their_objects, create_and_delete, list_and_delete_collection, status, defaults, discovery,
    aggregated_interface, aggregated_raw,
);

const WATCHED: Kind = Kind::cluster("watched.example.com/v1", "Noxu", "noxus");
const SIMPLE: Kind = Kind::cluster("simple.example.com/v1", "Noxu", "noxus");
const WITH_STATUS: Kind = Kind::cluster("with-status.example.com/v1", "Noxu", "noxus");
const DEFAULTED: Kind = Kind::cluster("defaulted.example.com/v1", "Noxu", "noxus");
const FOUND: Kind = Kind::namespaced("found.example.com/v1", "Noxu", "noxus");
const FOUND_RAW: Kind = Kind::namespaced("found-raw.example.com/v1", "Noxu", "noxus");
const MANY: [Kind; 11] = [
    Kind::cluster("listed.example.com/v1", "A", "as"),
    Kind::cluster("listed.example.com/v1", "B", "bs"),
    Kind::cluster("listed.example.com/v1", "C", "cs"),
    Kind::cluster("listed.example.com/v1", "D", "ds"),
    Kind::cluster("listed.example.com/v1", "E", "es"),
    Kind::cluster("listed.example.com/v1", "F", "fs"),
    Kind::cluster("listed.example.com/v1", "G", "gs"),
    Kind::cluster("listed.example.com/v1", "H", "hs"),
    Kind::cluster("listed.example.com/v1", "I", "is"),
    Kind::cluster("listed.example.com/v1", "J", "js"),
    Kind::cluster("listed.example.com/v1", "Other", "others"),
];

async fn watch_their_objects(cluster: &Cluster) -> anyhow::Result<()> {
    define(cluster, WATCHED, &definition(cluster, WATCHED, &anything())).await?;
    let objects = cluster.of(WATCHED);
    let mut watch = objects.watch_from_now("").await?;
    for name in ["a", "b"] {
        objects.create(&named(name, json!({"spec": {"size": 1}}))).await?;
        watch.expect("ADDED", name, |seen| seen["metadata"]["name"] == name).await?;
    }
    for name in ["a", "b"] {
        objects.patch(name, &json!({"spec": {"size": 2}})).await?;
        watch.expect("MODIFIED", name, |seen| seen["metadata"]["name"] == name && seen["spec"]["size"] == 2).await?;
        objects.delete(name).await?;
        watch.expect_deleted(name).await?;
    }
    Ok(())
}

async fn create_and_delete(cluster: &Cluster) -> anyhow::Result<()> {
    define(cluster, SIMPLE, &definition(cluster, SIMPLE, &anything())).await?;
    cluster.of(SIMPLE).create(&named("one", json!({}))).await?;
    let definitions = cluster.of(DEFINITION);
    let deleted = definitions.delete(&name(SIMPLE)).await?;
    must(!deleted["metadata"]["deletionTimestamp"].is_null(), "a deleted definition MUST be going", &deleted)?;
    definitions.until_gone(&name(SIMPLE)).await?;
    eventually(async || {
        let groups = cluster.raw("/apis").await?;
        let is_gone = !groups.to_string().contains(SIMPLE.group_version().0);
        must(is_gone, "the group of a deleted definition MUST go", &json!({}))
    })
    .await
}

async fn list_and_delete_collection(cluster: &Cluster) -> anyhow::Result<()> {
    let definitions = cluster.of(DEFINITION);
    let (other, listed) = MANY.split_last().context("there are many")?;
    for kind in listed {
        let mut definition = definition(cluster, *kind, &anything());
        definition["metadata"]["labels"]["listed"] = json!(cluster.unique);
        define(cluster, *kind, &definition).await?;
    }
    define(cluster, *other, &definition(cluster, *other, &anything())).await?;
    let selector = format!("listed={}", cluster.unique);
    let found = definitions.items(&selector).await?;
    must(found.len() == listed.len(), "the list MUST have the labelled definitions", &json!(found.len()))?;
    definitions.delete_collection(&selector).await?;
    definitions.until_count(&selector, 0).await?;
    definitions.get(&name(*other)).await.context("a definition without the label MUST stay").map(drop)
}

async fn status(cluster: &Cluster) -> anyhow::Result<()> {
    let created = define(cluster, WITH_STATUS, &definition(cluster, WITH_STATUS, &anything())).await?;
    let status = cluster.of(DEFINITION).sub("status");
    let name = name(WITH_STATUS);
    let read = status.get(&name).await?;
    must(read["spec"] == created["spec"], "the status subresource MUST show the whole definition", &read)?;
    let has = |d: &Value, text: &str| {
        let conditions = d["status"]["conditions"].as_array();
        conditions.into_iter().flatten().any(|condition| condition["message"] == text)
    };
    let add = |d: &mut Value| {
        // Go writes a condition like this if only the message is set.
        let condition = json!({"type": "", "status": "", "lastTransitionTime": null, "message": "updated"});
        crate::samples::push(&mut d["status"]["conditions"], condition);
    };
    let updated = status.change(&name, add).await?;
    must(has(&updated, "updated"), "an updated status MUST have the condition", &updated)?;
    let patch = json!([{"op": "add", "path": "/status/conditions", "value": [{"message": "patched"}]}]);
    let patched = status.patch_by(&name, patch).await?;
    must(has(&patched, "patched"), "a patched status MUST have the condition", &patched)
}

async fn defaults(cluster: &Cluster) -> anyhow::Result<()> {
    let text = json!({"type": "string"});
    let schema = object(json!({"a": text, "b": text}));
    define(cluster, DEFAULTED, &definition(cluster, DEFAULTED, &schema)).await?;
    let objects = cluster.of(DEFAULTED);
    let definitions = cluster.of(DEFINITION);
    let defined = name(DEFAULTED);
    objects.create(&named("one", json!({}))).await?;

    let at = |field: &str| format!("/spec/versions/0/schema/openAPIV3Schema/properties/{field}/default");
    let patch = json!([{"op": "add", "path": at("a"), "value": "A"}]);
    definitions.patch_by(&defined, patch).await?;
    objects.until("one", "a default MUST be read into stored objects", |o| o["a"] == "A").await?;
    let two = objects.create(&named("two", json!({}))).await?;
    must(two["a"] == "A", "a default MUST be in a new object", &two)?;

    let patch = json!([{"op": "remove", "path": at("a")}, {"op": "add", "path": at("b"), "value": "B"}]);
    definitions.patch_by(&defined, patch).await?;
    let one = objects.until("one", "the new default MUST be read", |o| o["b"] == "B").await?;
    must(one.get("a").is_none(), "a default that was never stored MUST go with it", &one)?;
    let two = objects.until("two", "the new default MUST be read", |o| o["b"] == "B").await?;
    must(two["a"] == "A", "a default that was stored MUST stay", &two)
}

async fn discovery(cluster: &Cluster) -> anyhow::Result<()> {
    must_serve(cluster, DEFINITION, &["status"]).await
}

async fn aggregated_interface(cluster: &Cluster) -> anyhow::Result<()> {
    define(cluster, FOUND, &definition(cluster, FOUND, &anything())).await?;
    eventually(async || {
        let groups = cluster.client.list_api_groups_aggregated().await?;
        let wanted = FOUND.group_version().0;
        let group =
            groups.items.iter().find(|g| g.metadata.as_ref().is_some_and(|m| m.name.as_deref() == Some(wanted)));
        let versions = &group.context("a custom group MUST be found")?.versions;
        let resources = versions.iter().flat_map(|version| &version.resources);
        let names: Vec<_> = resources.filter_map(|resource| resource.resource.as_deref()).collect();
        ensure!(names == [FOUND.plural], "its resource MUST be found, not {names:?}");
        Ok(())
    })
    .await
}

async fn aggregated_raw(cluster: &Cluster) -> anyhow::Result<()> {
    define(cluster, FOUND_RAW, &definition(cluster, FOUND_RAW, &anything())).await?;
    eventually(async || {
        let document = cluster.request("GET", "/apis", &[("accept", AGGREGATED)], Vec::new()).await?;
        let groups = document["items"].as_array().context("a list of groups")?;
        let group = groups.iter().find(|group| group["metadata"]["name"] == FOUND_RAW.group_version().0);
        let found = &group.context("a custom group MUST be found")?["versions"][0]["resources"][0];
        let expected = json!([FOUND_RAW.plural, "Namespaced", FOUND_RAW.kind]);
        let is = json!([found["resource"], found["scope"], found["responseKind"]["kind"]]);
        must(is == expected, "its resource MUST be as it was defined", found)
    })
    .await
}
