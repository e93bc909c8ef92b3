//! StorageVersionMigrations rewrite every object of a resource, so that all are stored in the current storage version.
//! Follows `k8s.io/kubernetes/pkg/controller/storageversionmigrator`.
//!
//! Of several migrations of one resource only the oldest runs. Its progress is visible on the server:
//! `status.resourceVersion` was read before the first write, and newer objects have been written since, by this
//! migration or somebody else. So a migration can resume after a restart. `objects` rewrites the objects, and
//! `definition` updates the CustomResourceDefinition.

mod definition;
mod objects;

use std::sync::Arc;

use apimachinery::GroupResource;
use apimachinery::stored_time::credible;
use client::{Api, Cached as _, WatchScope, WorkQueue};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::storagemigration::v1::StorageVersionMigration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::api::{ListParams, PostParams};

use self::objects::{MigrationPace, MigrationStop};
use crate::discovery::{DiscoveredResource, discover};
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, is_not_found};

const NAME: &str = "storage_version_migrator";
/// Field manager of a migration's changes.
const MANAGER: &str = "storage-version-migrator-controller";
/// Number of resources migrated concurrently.
const WORKERS: usize = 5;
/// If a kind was defined just before its migration, a server may learn of it this much later.
const UNKNOWN_FOR: SignedDuration = SignedDuration::from_mins(1);
/// Verbs that the resource must support.
const VERBS: [&str; 3] = ["update", "patch", "list"];

const RUNNING: &str = "Running";
const SUCCEEDED: &str = "Succeeded";
const FAILED: &str = "Failed";

struct MigrationController {
    context: ControllerContext,
    migrations: Api<StorageVersionMigration>,
    pace: MigrationPace,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let migrations = context.informers.get::<StorageVersionMigration>(WatchScope::all());
    migrations.synced().await;
    let queue: WorkQueue<GroupResource> = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&migrations, {
        let queue = queue.clone();
        move |change| {
            if let Some(resource) = change.latest().and_then(|migration| target(migration)) {
                queue.add(resource);
            }
        }
    });
    let controller = Arc::new(MigrationController {
        context: context.clone(),
        migrations: Api::all(context.client.clone()),
        pace: MigrationPace::default(),
    });
    tasks.work_with(
        NAME,
        &queue,
        WORKERS,
        &controller,
        |c, resource: GroupResource| async move { c.sync(&resource).await },
    );
    tasks.run(&context).await
}

/// The resource whose objects are to be rewritten.
fn target(migration: &StorageVersionMigration) -> Option<GroupResource> {
    let resource = &migration.spec.as_ref()?.resource;
    Some(GroupResource::new(&*resource.group, &*resource.resource))
}

fn is_true(migration: &StorageVersionMigration, kind: &str) -> bool {
    let mut conditions = migration.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == kind && condition.status == "True")
}

/// The next migration to run for this resource.
fn next(all: Vec<StorageVersionMigration>, resource: &GroupResource) -> Option<StorageVersionMigration> {
    let is_left = |migration: &StorageVersionMigration| {
        target(migration).as_ref() == Some(resource) && !is_true(migration, SUCCEEDED) && !is_true(migration, FAILED)
    };
    let order = |migration: &StorageVersionMigration| {
        let created = migration.metadata.creation_timestamp.as_ref().map(|time| time.0);
        (!is_true(migration, RUNNING), created, migration.name().to_owned())
    };
    all.into_iter().filter(is_left).min_by_key(order)
}

/// Sets a condition in the status. Its time changes only with its value.
fn set(migration: &mut StorageVersionMigration, kind: &str, value: &str, reason: &str, message: &str) {
    let observed_generation = migration.metadata.generation;
    let conditions = migration.status.get_or_insert_default().conditions.get_or_insert_default();
    let old = conditions.iter().position(|condition| condition.type_ == kind);
    let since = old.map(|at| &conditions[at]).filter(|condition| condition.status == value);
    let condition = Condition {
        last_transition_time: since
            .map_or_else(|| Time(Timestamp::now()), |condition| condition.last_transition_time.clone()),
        message: message.to_owned(),
        observed_generation,
        reason: reason.to_owned(),
        status: value.to_owned(),
        type_: kind.to_owned(),
    };
    match old {
        Some(at) => conditions[at] = condition,
        None => conditions.push(condition),
    }
}

/// Records the result in the status.
fn end(migration: &mut StorageVersionMigration, outcome: &Result<(), String>) {
    set(migration, RUNNING, "False", "MigrationCompleted", "Migration completed");
    match outcome {
        Ok(()) => set(migration, SUCCEEDED, "True", "StorageVersionMigrationSucceeded", "Migration completed"),
        Err(why) => set(migration, FAILED, "True", "StorageVersionMigrationFailed", why),
    }
}

impl MigrationController {
    async fn sync(&self, resource: &GroupResource) -> SyncResult {
        // Read live: a cache may not know yet that another one has ended.
        let all = self.migrations.list(&ListParams::default()).await?.items;
        let Some(migration) = next(all, resource) else { return Ok(None) };
        match self.migrate(migration, resource).await {
            // Deleted meanwhile; its event starts the next one.
            Err(Error::Client(error)) if is_not_found(&error) => Ok(None),
            outcome => outcome.map(|()| None),
        }
    }

    async fn migrate(&self, mut migration: StorageVersionMigration, resource: &GroupResource) -> Result<(), Error> {
        if !is_true(&migration, RUNNING) {
            definition::begin(&self.context.client, resource, migration.name()).await?;
            set(&mut migration, RUNNING, "True", "MigrationRunning", "The migration is running");
            migration = self.write(&migration).await?;
        }
        let (migration, outcome) = match self.find(&migration, resource).await? {
            Ok(found) => self.rewrite(migration, &found).await?,
            Err(why) => (migration, Err(why)),
        };
        // Before the migration reports success, because a client that waits for that may drop old versions immediately.
        definition::finish(&self.context.client, resource, outcome.is_ok()).await?;
        let mut ended = migration;
        end(&mut ended, &outcome);
        self.write(&ended).await.map(drop)
    }

    async fn write(&self, migration: &StorageVersionMigration) -> Result<StorageVersionMigration, Error> {
        let params = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        Ok(self.migrations.replace_status(migration.name(), &params, migration).await?)
    }

    /// The resource as it is served, or why its objects cannot be rewritten.
    async fn find(
        &self,
        migration: &StorageVersionMigration,
        resource: &GroupResource,
    ) -> Result<Result<DiscoveredResource, String>, Error> {
        let served = discover(&self.context.client).await?;
        let Some(found) = served.find(&resource.group, &resource.resource) else {
            let created = migration.metadata.creation_timestamp.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
            let now = self.context.now();
            if now.duration_since(credible(created, now)) < UNKNOWN_FOR {
                return Err(Error::Wait("the resource is not served yet"));
            }
            return Ok(Err("resource does not exist in discovery".to_owned()));
        };
        if !VERBS.iter().all(|verb| found.can(verb)) {
            let name = format!("{}/{}, Resource={}", found.group, found.version, found.plural);
            let verbs = VERBS.join(" ");
            return Ok(Err(format!("resource {name:?} does not support discovery operations: [{verbs}]")));
        }
        Ok(Ok(found.clone()))
    }

    /// Rewrites the objects; returns the updated migration and its result.
    async fn rewrite(
        &self,
        mut migration: StorageVersionMigration,
        resource: &DiscoveredResource,
    ) -> Result<(StorageVersionMigration, Result<(), String>), Error> {
        let known = migration.status.as_ref().and_then(|status| status.resource_version.clone());
        let from = match known.filter(|version| !version.is_empty()) {
            Some(version) => version,
            None => {
                let newest = objects::newest(&self.context.client, resource).await?;
                migration.status.get_or_insert_default().resource_version = Some(newest.clone());
                migration = self.write(&migration).await?;
                newest
            }
        };
        let outcome = match objects::rewrite(&self.context.client, resource, &from, &self.pace).await {
            Ok(()) => Ok(()),
            Err(MigrationStop::Refused(why)) => Err(why),
            Err(MigrationStop::Interrupted(error)) => return Err(error),
        };
        Ok((migration, outcome))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn migration(name: &str, plural: &str, created: &str, conditions: &[(&str, &str)]) -> StorageVersionMigration {
        let condition = |(kind, status): &(&str, &str)| {
            json!({
                "type": kind, "status": status, "reason": "R", "message": "",
                "lastTransitionTime": "2026-01-01T00:00:00Z",
            })
        };
        let conditions: Vec<Value> = conditions.iter().map(condition).collect();
        serde_json::from_value(json!({
            "metadata": { "name": name, "generation": 1, "creationTimestamp": format!("2026-01-01T00:00:{created}Z") },
            "spec": { "resource": { "group": "x.io", "resource": plural } }, "status": { "conditions": conditions },
        }))
        .unwrap()
    }

    #[test]
    fn one_migration_of_a_resource_runs_at_a_time() {
        let run = &[("Running", "True")][..];
        let old = &[][..];
        let done = &[("Running", "False"), ("Succeeded", "True")][..];
        let failed = &[("Running", "True"), ("Failed", "True")][..];
        for (all, wanted) in [
            (vec![], None),
            (vec![migration("a", "foos", "02", old), migration("b", "foos", "01", old)], Some("b")),
            (vec![migration("b", "foos", "01", old), migration("a", "foos", "01", old)], Some("a")),
            (vec![migration("a", "foos", "01", old), migration("b", "foos", "02", run)], Some("b")),
            (vec![migration("a", "foos", "01", done), migration("b", "foos", "02", old)], Some("b")),
            (vec![migration("a", "foos", "01", failed), migration("b", "foos", "02", old)], Some("b")),
            (vec![migration("a", "foos", "01", done), migration("b", "bars", "02", old)], None),
        ] {
            let found = next(all, &GroupResource::new("x.io", "foos"));
            assert_eq!(found.as_ref().map(|one| one.name()), wanted);
        }
    }

    #[test]
    fn the_end_is_told_by_conditions() {
        let told = |outcome: &Result<(), String>| {
            let mut ended = migration("a", "foos", "01", &[("Running", "True")]);
            end(&mut ended, outcome);
            let conditions = ended.status.unwrap().conditions.unwrap();
            assert_ne!(conditions[0].last_transition_time.0.to_string(), "2026-01-01T00:00:00Z");
            conditions
                .iter()
                .map(|c| format!("{} {} {}: {}", c.type_, c.status, c.reason, c.message))
                .collect::<Vec<_>>()
        };
        let over = "Running False MigrationCompleted: Migration completed";
        assert_eq!(told(&Ok(())), [over, "Succeeded True StorageVersionMigrationSucceeded: Migration completed"]);
        assert_eq!(told(&Err("why".to_owned())), [over, "Failed True StorageVersionMigrationFailed: why"]);
    }
}
