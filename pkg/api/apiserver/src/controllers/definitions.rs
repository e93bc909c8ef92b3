//! Background work for CustomResourceDefinitions: updates their status, and deletes their objects before a definition
//! is removed. Every server does this; the slower ones find nothing left to write.

use std::collections::HashMap;
use std::sync::Arc;

use apiextensions::deletion::{self, CrdDeletionStep};
use apimachinery::ApiResult;
use apimachinery::meta::{ObjectExt as _, object_mut};
use apimachinery::time::now_rfc3339;
use futures::StreamExt as _;
use registry::{ListQuery, ObjectChange, Registry, WatchEvent, WatchQuery, WriteCall};
use serde_json::Value;

use super::writer::{LoopbackWriter, Pending, all};
use crate::catalogue::definitions::{DEFINITIONS, name_of};
use crate::state::ServerState;

/// Follows definitions until shutdown.
pub async fn run(server: Arc<ServerState>) -> ApiResult<()> {
    let registry = &*server.config.registry;
    let Some(found) = registry.built_in().newest(DEFINITIONS.0, DEFINITIONS.1) else { return Ok(()) };
    let query = WatchQuery { resource_version: registry.revision().to_string(), ..WatchQuery::default() };
    let mut watch = registry.watch(found.resource, None, query)?;
    server.definitions.catalogue(registry);
    let mut due = server.definitions.names();
    // Definitions whose objects are being deleted: name to UID.
    let mut going: HashMap<String, String> = HashMap::new();
    loop {
        while let Some(name) = due.pop_first() {
            // Refreshes the catalogue: the previous definition may have taken names, and watchers must learn of changes
            // even if there are no requests.
            server.definitions.catalogue(registry);
            let all = server.definitions.outlines_beside(&name);
            let Some(definition) = all.get(&name) else {
                going.remove(&name);
                continue;
            };
            tell_status(&server, definition, &all.values().map(|one| &**one).collect::<Vec<_>>()).await?;
            let uid = definition.uid();
            if deletion::is_awaited(definition) && going.get(&name).is_none_or(|going| going != uid) {
                going.insert(name, uid.to_owned());
                let server = server.clone();
                let definition = definition.clone();
                server.shutdown.clone().spawn(async move { end(&server, &definition).await });
            }
        }
        let Some(event) = watch.next().await else { return Ok(()) };
        let WatchEvent::Change { object, .. } = event? else { continue };
        let name = name_of(&object);
        // Other definitions in its group may have waited for names that it released.
        let others = server.definitions.outlines_beside(name).into_iter();
        due.extend(others.filter(|(_, other)| !apiextensions::is_true(other, "NamesAccepted")).map(|(name, _)| name));
        due.insert(name.to_owned());
    }
}

/// Updates a definition that may no longer exist.
async fn change(
    writer: &LoopbackWriter<'_>,
    definition: &Value,
    subresource: &str,
    how: &(dyn Fn(&mut Value) + Send + Sync),
) -> ApiResult<()> {
    let found = writer.found(DEFINITIONS.0, DEFINITIONS.1)?;
    let call = WriteCall { subresource, ..writer.call(found, definition) };
    let uid = definition.uid();
    let patch = |mut current: Value| {
        if current.uid() == uid {
            how(&mut current);
        }
        Ok(current)
    };
    match writer.registry.update(&call, ObjectChange::Patch(&patch)).await {
        Err(error) if error.reason() != "NotFound" => Err(error),
        _ => Ok(()),
    }
}

async fn tell_status(server: &ServerState, definition: &Value, all: &[&Value]) -> ApiResult<()> {
    let now = now_rfc3339();
    if apiextensions::status(definition, all, &now).is_none() {
        return Ok(());
    }
    let put = |current: &mut Value| {
        if let Some(status) = apiextensions::status(current, all, &now) {
            object_mut(current).insert("status".to_owned(), status);
        }
    };
    change(&LoopbackWriter::of(server), definition, "status", &put).await
}

/// Deletes the objects of a definition, then removes its finalizer.
async fn end(server: &ServerState, definition: &Value) {
    let mut step = deletion::first_step(definition);
    while !step.is_last() {
        if let Err(error) = tell_step(server, definition, &step).await {
            tracing::warn!(definition = definition.name(), %error, "cannot write the progress of deleting a definition");
        }
        step = match server.shutdown.race(clear(server, definition)).await {
            None => return,
            Some(Ok(())) => CrdDeletionStep::Completed,
            Some(Err(error)) => {
                tracing::warn!(definition = definition.name(), %error, "cannot delete the objects of a definition yet, retrying");
                if server.shutdown.race(tokio::time::sleep(RETRY)).await.is_none() {
                    return;
                }
                CrdDeletionStep::NotDeleted(error.message().to_owned())
            }
        };
    }
    let release = |current: &mut Value| {
        deletion::tell(current, &step, &now_rfc3339());
    };
    if let Err(error) = change(&LoopbackWriter::of(server), definition, "", &release).await {
        tracing::warn!(definition = definition.name(), %error, "cannot remove the finalizer of a definition");
    }
}

/// The delay after a failure.
const RETRY: std::time::Duration = std::time::Duration::from_secs(5);

async fn tell_step(server: &ServerState, definition: &Value, step: &CrdDeletionStep) -> ApiResult<()> {
    let put = |current: &mut Value| {
        deletion::tell(current, step, &now_rfc3339());
    };
    change(&LoopbackWriter::of(server), definition, "status", &put).await
}

/// Deletes all objects of a kind, and waits for those with finalizers.
async fn clear(server: &ServerState, definition: &Value) -> ApiResult<()> {
    let writer = LoopbackWriter::of(server);
    let registry = writer.registry;
    loop {
        let catalogue = server.definitions.catalogue(registry);
        let names = (definition.str_at("spec/group"), definition.str_at("status/acceptedNames/plural"));
        let Some(found) = catalogue.newest(names.0, names.1) else { return Ok(()) };
        let query = WatchQuery { resource_version: registry.revision().to_string(), ..WatchQuery::default() };
        let mut watch = registry.watch(found.resource, None, query)?;
        let objects = registry.list(found.resource, None, &ListQuery::default())?.items;
        // Checked after the list: a faster server may have finished, and the objects may be those of a new definition.
        if !exists(registry, definition) {
            return Ok(());
        }
        all(objects.iter().map(|object| Box::pin(writer.remove(found, object)) as Pending<'_>).collect()).await?;
        while registry.count(found.resource, None) > 0 {
            if watch.next().await.transpose()?.is_none() {
                // The definition has changed in the meantime.
                break;
            }
        }
        if registry.count(found.resource, None) == 0 {
            return Ok(());
        }
    }
}

fn exists(registry: &Registry, definition: &Value) -> bool {
    let current = registry.read(DEFINITIONS.0, DEFINITIONS.1, "", definition.name());
    current.is_some_and(|current| current.uid() == definition.uid())
}
