//! Storage version migrations with a real API server.

use api_fixture::hooks::{Hooks, version};
use api_fixture::{Api, MAPS, config_map, until};
use apimachinery::meta::ObjectExt as _;
use serde_json::{Value, json};

use crate::running::start;

const MIGRATIONS: &str = "/apis/storagemigration.k8s.io/v1/storageversionmigrations";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const GADGETS: &str = "/apis/hooks.test/v1/namespaces/default/gadgets";

fn condition(object: &Value, kind: &str) -> Option<Value> {
    object.array_at("status/conditions").iter().find(|condition| condition["type"] == kind).cloned()
}

/// Migrates a resource; returns the condition that ends the migration.
async fn migrate(api: &Api, name: &str, group: &str, plural: &str) -> Value {
    let migration = json!({
        "apiVersion": "storagemigration.k8s.io/v1", "kind": "StorageVersionMigration", "metadata": { "name": name },
        "spec": { "resource": { "group": group, "resource": plural } },
    });
    api.post(MIGRATIONS, &migration).await.expect(201);
    until(api, &format!("{MIGRATIONS}/{name}"), |_, migration| {
        let end = condition(migration, "Succeeded").or(condition(migration, "Failed"))?;
        let running = condition(migration, "Running").unwrap();
        assert_eq!((running.str_at("status"), running.str_at("reason")), ("False", "MigrationCompleted"));
        Some(end)
    })
    .await
}

async fn add(api: &Api, name: &str) {
    let gadget =
        json!({"apiVersion": "hooks.test/v1", "kind": "Gadget", "metadata": {"name": name}, "spec": {"a": name}});
    api.post(GADGETS, &gadget).await.expect(201);
}

/// Name, resourceVersion and generation of each object.
async fn states(api: &Api) -> Vec<(String, String, i64)> {
    let list = api.get(GADGETS).await.expect(200);
    let state = |one: &Value| (one.name().to_owned(), one.resource_version().to_owned(), one.generation());
    list.array_at("items").iter().map(state).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_version_can_go_after_a_migration() {
    let (api, shutdown) = start().await;
    let hooks = Hooks::start(&[b"h2"]).await;
    let path = format!("{DEFINITIONS}/gadgets.hooks.test");
    api.post(DEFINITIONS, &hooks.gadgets()).await.expect(201);
    until(&api, &path, |_, definition| condition(definition, "Established")).await;
    add(&api, "old-1").await;
    add(&api, "old-2").await;
    let now_v2 = json!({"spec": {"versions": [version("v1", false), version("v2", true)]}});
    let changed = api.merge(&path, &now_v2).await.expect(200);
    assert_eq!(changed["status"]["storedVersions"], json!(["v1", "v2"]));
    add(&api, "young").await;
    let without_v1 =
        json!({"spec": {"versions": [version("v2", true)], "conversion": {"strategy": "None", "webhook": null}}});
    let refused = api.merge(&path, &without_v1).await.refused(422);
    assert!(
        refused.contains("v1 was previously a storage version, and must remain in spec.versions until"),
        "{refused}"
    );

    let before = states(&api).await;
    let end = migrate(&api, "to-v2", "hooks.test", "gadgets").await;
    assert_eq!((end.str_at("type"), end.str_at("message")), ("Succeeded", "Migration completed"));
    let after = states(&api).await;
    let written: Vec<bool> = before.iter().zip(&after).map(|(before, after)| before.1 != after.1).collect();
    assert_eq!(written, [true, true, false], "{before:?} {after:?}");
    assert!(before.iter().zip(&after).all(|(before, after)| before.2 == after.2));
    let told = api.get(&path).await.expect(200);
    assert_eq!(told["status"]["storedVersions"], json!(["v2"]));
    let migrating = condition(&told, "StorageMigrating").unwrap();
    assert_eq!(migrating.str_at("message"), "The migration has succeeded and the stored versions have been updated");
    migrate(&api, "again", "hooks.test", "gadgets").await;
    assert_eq!(states(&api).await, after, "nothing is left to be written");

    // Without the webhook, objects are returned as they are stored.
    api.merge(&path, &without_v1).await.expect(200);
    let list = api.get(&GADGETS.replace("v1", "v2")).await.expect(200);
    let seen: Vec<&Value> = list.array_at("items").iter().map(|one| &one["spec"]).collect();
    let stored = |name: &str| json!({"a": name, "wanted": "hooks.test/v2"});
    assert_eq!(seen, [&stored("old-1"), &stored("old-2"), &stored("young")]);
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn built_in_kinds_are_looked_through_without_a_write() {
    let (api, shutdown) = start().await;
    // More than one page.
    let maps: Vec<Value> = (0..501).map(|number| config_map(&format!("m{number}"), "v")).collect();
    for batch in maps.chunks(20) {
        futures::future::join_all(batch.iter().map(async |map| api.post(MAPS, map).await.expect(201))).await;
    }
    let versions = async || {
        let list = api.get(MAPS).await.expect(200);
        list.array_at("items").iter().map(|one| one.resource_version().to_owned()).collect::<Vec<_>>()
    };
    let before = versions().await;
    assert!(before.len() >= 501);
    assert_eq!(migrate(&api, "maps", "", "configmaps").await["type"], "Succeeded");
    assert_eq!(versions().await, before);

    let end = migrate(&api, "reviews", "authentication.k8s.io", "tokenreviews").await;
    assert_eq!((end.str_at("type"), end.str_at("reason")), ("Failed", "StorageVersionMigrationFailed"));
    let why = "resource \"authentication.k8s.io/v1, Resource=tokenreviews\" does not support discovery operations: \
               [update patch list]";
    assert_eq!(end.str_at("message"), why);
    shutdown.trigger();
}
