//! Protects a VolumeAttributesClass while a claim or a volume refers to it (KEP-3751).

use std::sync::Arc;

use client::{Api, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use http::Request;
use k8s_openapi::api::storage::v1::VolumeAttributesClass;
use kube::api::PostParams;
use serde::Deserialize;
use volume_binding::{Claim, Volume};

use super::FinalizerAction;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, enqueue, ignore_not_found};

const FINALIZER: &str = "kubernetes.io/vac-protection";
const NAME: &str = "vacprotection";

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let classes = context.informers.get::<VolumeAttributesClass>(WatchScope::all());
    let claims = context.informers.get::<Claim>(WatchScope::all());
    let volumes = context.informers.get::<Volume>(WatchScope::all());
    classes.synced().await;
    claims.synced().await;
    volumes.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&classes, enqueue(&queue));
    tasks.feed(&claims, {
        let queue = queue.clone();
        move |change: &ObjectChange<Claim>| released(&queue, change, named_by_claim)
    });
    tasks.feed(&volumes, {
        let queue = queue.clone();
        move |change: &ObjectChange<Volume>| released(&queue, change, named_by_volume)
    });
    let shared = Arc::new((context.clone(), classes.store()));
    tasks.work_with(NAME, &queue, 1, &shared, |shared, key: ObjectKey| async move {
        sync(&shared.0, &shared.1, &key.name).await
    });
    tasks.run(&context).await
}

/// Enqueues each class that an object no longer refers to.
fn released<K>(queue: &WorkQueue<ObjectKey>, change: &ObjectChange<K>, named: fn(&K) -> Vec<&str>) {
    let now = change.new.as_deref().map(named).unwrap_or_default();
    for class in change.old.as_deref().map(named).unwrap_or_default() {
        if !now.contains(&class) {
            queue.add(ObjectKey { namespace: "".into(), name: class.into() });
        }
    }
}

async fn sync(context: &ControllerContext, classes: &Store<VolumeAttributesClass>, name: &str) -> SyncResult {
    let Some(class) = classes.get("", name) else { return Ok(None) };
    match super::hold(
        class.metadata.deletion_timestamp.is_some(),
        class.metadata.finalizers.as_deref().unwrap_or_default(),
        FINALIZER,
    ) {
        FinalizerAction::Nothing => return Ok(None),
        FinalizerAction::Release if is_used(context, name).await? => return Ok(None),
        FinalizerAction::Add | FinalizerAction::Release => {}
    }
    let mut wanted = (*class).clone();
    super::turn(&mut wanted.metadata, FINALIZER);
    let api: Api<VolumeAttributesClass> = Api::all(context.client.clone());
    ignore_not_found(api.replace(name, &PostParams::default(), &wanted).unread().await)?;
    Ok(None)
}

/// A list response.
#[derive(Deserialize)]
struct ListResponse<K> {
    items: Vec<K>,
}

/// Read live, because the cache may not know the newest objects.
async fn is_used(context: &ControllerContext, name: &str) -> Result<bool, Error> {
    let list =
        |plural: &str| Request::get(format!("/api/v1/{plural}")).body(Vec::new()).map_err(kube::Error::HttpError);
    let claims: ListResponse<Claim> = client::request(&context.client, list("persistentvolumeclaims")?).await?;
    let volumes: ListResponse<Volume> = client::request(&context.client, list("persistentvolumes")?).await?;
    Ok(claims.items.iter().any(|claim| named_by_claim(claim).contains(&name))
        || volumes.items.iter().any(|volume| named_by_volume(volume).contains(&name)))
}

/// The classes that a claim requests, has, or is being changed to.
fn named_by_claim(claim: &Claim) -> Vec<&str> {
    let all = [&claim.attributes_class, &claim.status_attributes_class, &claim.next_attributes_class];
    all.into_iter().map(|class| class.as_str()).filter(|class| !class.is_empty()).collect()
}

fn named_by_volume(volume: &Volume) -> Vec<&str> {
    Some(volume.attributes_class.as_str()).filter(|class| !class.is_empty()).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_class_is_named_by_what_asks_for_it_has_it_or_changes_to_it() {
        for (claim, named) in [
            (json!({"spec": {}}), vec![]),
            (json!({"spec": {"volumeAttributesClassName": "gold"}}), vec!["gold"]),
            (json!({"status": {"currentVolumeAttributesClassName": "silver"}}), vec!["silver"]),
            (
                json!({"status": {"modifyVolumeStatus": {"status": "Pending", "targetVolumeAttributesClassName": "gold"}}}),
                vec!["gold"],
            ),
        ] {
            let claim: Claim = serde_json::from_value(claim).unwrap();
            assert_eq!(named_by_claim(&claim), named);
        }
        let volume: Volume = serde_json::from_value(json!({"spec": {"volumeAttributesClassName": "gold"}})).unwrap();
        assert_eq!(named_by_volume(&volume), ["gold"]);
    }

    #[test]
    fn a_class_is_looked_at_again_when_nothing_names_it_any_more() {
        let claim = |class: &str| -> Arc<Claim> {
            Arc::new(
                serde_json::from_value(json!({"metadata": {}, "spec": {"volumeAttributesClassName": class}})).unwrap(),
            )
        };
        for (old, new, looked_at) in [
            (Some("a"), None, true),
            (Some("a"), Some("b"), true),
            (Some("a"), Some("a"), false),
            (None, Some("a"), false),
        ] {
            let queue: WorkQueue<ObjectKey> = WorkQueue::new("test");
            let key = ObjectKey { namespace: "default".into(), name: "data".into() };
            let change = ObjectChange { key, old: old.map(claim), new: new.map(claim) };
            released(&queue, &change, named_by_claim);
            assert_eq!(!queue.is_empty(), looked_at, "{old:?} to {new:?}");
        }
    }
}
