//! Sends an empty patch to each object of a migration. The server rewrites those that it would store differently today,
//! and leaves the others alone.

use std::time::Duration;

use client::{Api, Client};
use kube::ResourceExt as _;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams};
use kube::core::PartialObjectMeta;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::{Interval, MissedTickBehavior, interval};
use volume_binding::is_older;

use super::MANAGER;
use crate::discovery::DiscoveredResource;
use crate::skeleton::{Error, is_conflict, is_not_found, message};

const PAGE: u32 = 500;
/// Limits all migrations together to as many objects per second as upstream's client does.
const GAP: Duration = Duration::from_micros(2500);

/// Spreads the patches of all migrations over time.
pub struct MigrationPace(Mutex<Interval>);

impl Default for MigrationPace {
    fn default() -> Self {
        let mut ticks = interval(GAP);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self(Mutex::new(ticks))
    }
}

/// Why a migration stopped early.
#[derive(Debug)]
pub enum MigrationStop {
    /// A retry may get further.
    Interrupted(Error),
    /// An object cannot be written, with the text for the migration's status.
    Refused(String),
}

fn kind_of(resource: &DiscoveredResource) -> ApiResource {
    let kind = GroupVersionKind::gvk(&resource.group, &resource.version, &resource.kind);
    ApiResource::from_gvk_with_plural(&kind, &resource.plural)
}

/// The current resourceVersion of the resource.
pub async fn newest(client: &Client, resource: &DiscoveredResource) -> Result<String, Error> {
    let api: Api<DynamicObject> = Api::all_with(client.clone(), &kind_of(resource));
    let list = api.list_metadata(&ListParams::default().limit(1)).await?;
    Ok(list.metadata.resource_version.unwrap_or_default())
}

/// Patches every object that is not newer than `from`.
pub async fn rewrite(
    client: &Client,
    resource: &DiscoveredResource,
    from: &str,
    pace: &MigrationPace,
) -> Result<(), MigrationStop> {
    let kind = kind_of(resource);
    let all: Api<DynamicObject> = Api::all_with(client.clone(), &kind);
    let mut params = ListParams::default().limit(PAGE);
    let mut done = 0;
    loop {
        // If a page expired, the next attempt starts over and skips everything already written.
        let page = all.list_metadata(&params).await.map_err(|error| MigrationStop::Interrupted(error.into()))?;
        let after = usize::try_from(page.metadata.remaining_item_count.unwrap_or(0)).unwrap_or(0);
        let total = done + page.items.len() + after;
        for object in &page.items {
            // Newer objects were written after the migration began, and thus in the current version.
            let version = object.metadata.resource_version.as_deref();
            if !version.is_some_and(|version| is_older(from, version)) {
                pace.0.lock().await.tick().await;
                patch(client, &kind, object).await.map_err(|error| ended(error, total - done, total))?;
            }
            done += 1;
        }
        match page.metadata.continue_.filter(|next| !next.is_empty()) {
            Some(next) => params.continue_token = Some(next),
            None => return Ok(()),
        }
    }
}

async fn patch(
    client: &Client,
    kind: &ApiResource,
    object: &PartialObjectMeta<DynamicObject>,
) -> Result<(), kube::Error> {
    let api: Api<DynamicObject> = match object.namespace() {
        Some(namespace) => Api::namespaced_with(client.clone(), &namespace, kind),
        None => Api::all_with(client.clone(), kind),
    };
    let patch = json!({
        "apiVersion": kind.api_version, "kind": kind.kind,
        "metadata": { "resourceVersion": object.metadata.resource_version },
    });
    let params = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    match api.patch_metadata(&object.name_any(), &params, &Patch::Merge(&patch)).await {
        // Changed meanwhile, and thus written in the current version; or deleted.
        Err(error) if is_conflict(&error) || is_not_found(&error) => Ok(()),
        outcome => outcome.map(drop),
    }
}

/// Distinguishes a busy or unreachable server from one that refuses the object.
fn ended(error: kube::Error, left: usize, total: usize) -> MigrationStop {
    match &error {
        kube::Error::Api(status) if !matches!(status.code, 429 | 500 | 503 | 504) => MigrationStop::Refused(format!(
            "{left}/{total} not yet migrated. migration encountered unhandled error: {}",
            message(&error)
        )),
        _ => MigrationStop::Interrupted(error.into()),
    }
}
