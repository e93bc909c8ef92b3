//! Reports migrations in the status of a CustomResourceDefinition: that one is running, and afterwards that no objects
//! are stored in old versions any more, so that these can be dropped.

use apimachinery::GroupResource;
use apimachinery::meta::ObjectExt as _;
use apimachinery::time::now_rfc3339;
use client::Client;
use http::Request;
use serde_json::{Value, json};

use super::MANAGER;
use crate::skeleton::{Error, is_conflict, is_not_found};

const MIGRATING: &str = "StorageMigrating";

/// Records that the migration is running, and for which state of the definition.
pub async fn begin(client: &Client, resource: &GroupResource, migration: &str) -> Result<(), Error> {
    change(client, resource, |definition| Some(begun(definition, migration))).await
}

/// Records the end. Old versions are removed from the stored versions if the definition has not changed since the
/// beginning.
pub async fn finish(client: &Client, resource: &GroupResource, succeeded: bool) -> Result<(), Error> {
    change(client, resource, |definition| finished(definition, succeeded)).await
}

/// Patches the status of the resource's definition, if there is one, with the resourceVersion that was read.
async fn change(
    client: &Client,
    resource: &GroupResource,
    status: impl FnOnce(&Value) -> Option<Value>,
) -> Result<(), Error> {
    if resource.group.is_empty() {
        return Ok(());
    }
    let path = format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{resource}");
    let request = Request::get(&path).body(Vec::new()).map_err(kube::Error::HttpError)?;
    let definition = match client::request::<Value>(client, request).await {
        Err(error) if is_not_found(&error) => return Ok(()),
        answer => answer?,
    };
    let Some(status) = status(&definition) else { return Ok(()) };
    let patch = json!({ "metadata": { "resourceVersion": definition.resource_version() }, "status": status });
    let request = Request::patch(format!("{path}/status?fieldManager={MANAGER}"))
        .header("content-type", "application/merge-patch+json")
        .body(patch.to_string().into_bytes());
    match client::request::<Value>(client, request.map_err(kube::Error::HttpError)?).await {
        Err(error) if is_conflict(&error) => Err(Error::Wait("the definition changed meanwhile")),
        outcome => Ok(outcome.map(drop)?),
    }
}

fn migrating(definition: &Value) -> Option<&Value> {
    definition.array_at("status/conditions").iter().find(|condition| condition.str_at("type") == MIGRATING)
}

/// All conditions, with an updated one for migrations.
fn conditions(definition: &Value, value: &str, reason: &str, message: &str) -> Value {
    let since = migrating(definition).filter(|condition| condition.str_at("status") == value);
    let since = since.map_or_else(now_rfc3339, |condition| condition.str_at("lastTransitionTime").to_owned());
    let condition = json!({
        "type": MIGRATING, "status": value, "reason": reason, "message": message, "lastTransitionTime": since,
        "observedGeneration": definition.generation(),
    });
    let mut all = definition.array_at("status/conditions").to_vec();
    match all.iter_mut().find(|condition| condition.str_at("type") == MIGRATING) {
        Some(old) => *old = condition,
        None => all.push(condition),
    }
    all.into()
}

fn begun(definition: &Value, migration: &str) -> Value {
    let message = format!("Migration {migration} is running");
    json!({ "conditions": conditions(definition, "True", "MigrationRunning", &message) })
}

/// The status after a migration; `None` if it was already recorded.
fn finished(definition: &Value, succeeded: bool) -> Option<Value> {
    let told = migrating(definition);
    if told.is_some_and(|condition| condition.str_at("status") != "True") {
        return None;
    }
    let is_as_begun =
        told.and_then(|condition| condition.i64_at("observedGeneration")) == Some(definition.generation());
    if !succeeded {
        return Some(json!({
            "conditions": conditions(definition, "False", "MigrationFailed", "The migration has failed"),
        }));
    }
    let and = if is_as_begun {
        "and the stored versions have been updated"
    } else {
        "but the stored versions have not been updated due to a generation mismatch"
    };
    let message = format!("The migration has succeeded {and}");
    let mut status = json!({ "conditions": conditions(definition, "False", "MigrationSucceeded", &message) });
    let versions = definition.array_at("spec/versions");
    let storing = versions.iter().find(|version| version.get("storage") == Some(&Value::Bool(true)));
    if let Some(storing) = storing.filter(|_| is_as_begun) {
        status["storedVersions"] = json!([storing.str_at("name")]);
    }
    Some(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definition(generation: i64, status: Value) -> Value {
        let version = |name: &str, storage: bool| json!({ "name": name, "served": true, "storage": storage });
        json!({
            "metadata": { "name": "foos.x.io", "generation": generation }, "status": status,
            "spec": { "versions": [version("v1", false), version("v2", true)] },
        })
    }

    #[test]
    fn old_versions_are_dropped_unless_the_definition_changed() {
        let other = json!({ "type": "Established", "status": "True" });
        let before = definition(3, json!({ "conditions": [other], "storedVersions": ["v1", "v2"] }));
        let running = begun(&before, "m");
        let condition = &running["conditions"][1];
        assert_eq!(running["conditions"][0], other);
        assert_eq!((condition.str_at("status"), condition.str_at("message")), ("True", "Migration m is running"));
        let unchanged = "The migration has succeeded and the stored versions have been updated";
        let mismatch =
            "The migration has succeeded but the stored versions have not been updated due to a generation mismatch";
        for (generation, succeeded, reason, message, stored) in [
            (3, true, "MigrationSucceeded", unchanged, json!(["v2"])),
            (4, true, "MigrationSucceeded", mismatch, Value::Null),
            (3, false, "MigrationFailed", "The migration has failed", Value::Null),
        ] {
            let status = finished(&definition(generation, running.clone()), succeeded).unwrap();
            let condition = &status["conditions"][1];
            assert_eq!((condition.str_at("reason"), condition.str_at("message")), (reason, message));
            assert_eq!(status["storedVersions"], stored);
            // Recorded only once: a second time, the definition would seem unchanged since the beginning.
            assert_eq!(finished(&definition(generation, status), succeeded), None);
        }
        let unmarked = finished(&definition(1, json!({})), true).unwrap();
        assert_eq!(
            (unmarked["conditions"][0].str_at("message"), &unmarked["storedVersions"]),
            (mismatch, &Value::Null)
        );
    }
}
