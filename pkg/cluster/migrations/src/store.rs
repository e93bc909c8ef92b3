//! The steps that change the store. They know their work by the objects alone, so they run again after the restore of an
//! old snapshot. Each write is whole and depends on the version that it has read, so servers may die or run them at once.

use std::convert::Infallible;

use apimachinery::meta::ObjectExt as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use jiff::Timestamp;
use serde_json::Value;
use storage::{
    ListOptions, NewObject, SelectorAttributes, Storage, StorageError, StoredObject, UpdateChange, UpdateError,
};

use crate::{disabled_parts, dns_service, idle_autoscalers, volume_requests};

const VOLUMES: &str = "/registry/core/persistentvolumes/";
/// The fields that selectors can read, of all kinds that a step changes.
const FIELDS: [&str; 4] = ["metadata.name", "metadata.namespace", "spec.clusterIP", "spec.type"];

/// A server calls it at each start, when it has a quorum, and before it follows the settings or starts its controllers.
pub fn upgrade_store(storage: &Storage) -> BoxFuture<'_, Result<(), StorageError>> {
    Box::pin(async move {
        while let Some((seen, changed)) = next_change(storage)? {
            tracing::info!(key = seen.key(), "migrating an object of an earlier release");
            replace(storage, &seen, &changed).await?;
        }
        Ok(())
    })
}

/// An object that has an old form, and its new contents.
fn next_change(storage: &Storage) -> Result<Option<(StoredObject, Value)>, StorageError> {
    if let Some(settings) = storage.get(cluster_settings::STORE_KEY)
        && let Some(changed) = disabled_parts::make_setting(settings.decode())
    {
        return Ok(Some((settings, changed)));
    }

    if let Some(service) = storage.get(dns_service::KEY)
        && let Some(changed) = dns_service::retarget(service.decode())
    {
        return Ok(Some((service, changed)));
    }

    for autoscaler in storage.list(idle_autoscalers::PREFIX, &ListOptions::default())?.items {
        if let Some(changed) = idle_autoscalers::mark(autoscaler.decode()) {
            return Ok(Some((autoscaler, changed)));
        }
    }

    let stored = storage.list(VOLUMES, &ListOptions::default())?.items;
    let volumes = Vec::from_iter(stored.iter().map(StoredObject::decode));
    let Some(changed) = volume_requests::end_next(&volumes, Timestamp::now()) else { return Ok(None) };
    let place = volumes.iter().position(|volume| volume["metadata"]["name"] == changed["metadata"]["name"]);
    Ok(place.map(|place| (stored[place].clone(), changed)))
}

/// Does nothing if the object is no longer the one that was `seen`.
async fn replace(storage: &Storage, seen: &StoredObject, changed: &Value) -> Result<(), StorageError> {
    let object = NewObject::encode(changed, attributes_of(seen, changed));
    let updating = storage.guaranteed_update(seen.key(), |current| {
        let is_as_seen = current.is_some_and(|current| current.revision() == seen.revision());
        let change = if is_as_seen { UpdateChange::Put(object.clone()) } else { UpdateChange::Keep };
        std::future::ready(Ok::<_, Infallible>(change)).boxed()
    });
    if let Err(UpdateError::Storage(error)) = updating.await {
        return Err(error);
    }
    storage.read_barrier().await
}

/// No step changes what selectors read.
fn attributes_of(seen: &StoredObject, object: &Value) -> SelectorAttributes {
    let before = seen.attributes();
    let labels =
        object.labels().into_iter().flatten().filter_map(|(key, _)| Some((key.into(), before.label(key)?.into())));
    let fields = FIELDS.into_iter().filter_map(|path| Some((path.into(), before.field(path)?.into())));
    SelectorAttributes { labels: labels.collect(), fields: fields.collect() }
}

#[cfg(test)]
mod tests {
    use cluster_settings::STORE_KEY;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn selectors_still_find_a_migrated_service() {
        let directory = tempfile::tempdir().unwrap();
        let storage = Storage::open(storage::Config::new(directory.path().join("db"))).await.unwrap();
        let (label, manager) = ("app.kubernetes.io/managed-by", "coracle");
        let old = json!({"metadata": {"labels": {label: manager}}, "spec": {"ports": [{"targetPort": 10053}]}});
        let attributes = SelectorAttributes {
            labels: [(label.into(), manager.into())].into(),
            fields: [("metadata.name".into(), "kube-dns".into()), ("spec.clusterIP".into(), "10.43.0.10".into())]
                .into(),
        };
        let seen = storage.create(dns_service::KEY, NewObject::encode(&old, attributes)).await.unwrap();

        upgrade_store(&storage).await.unwrap();
        let migrated = storage.get(dns_service::KEY).unwrap();
        assert_eq!(migrated.decode()["spec"]["ports"][0]["targetPort"], 53);
        assert_eq!(migrated.attributes(), seen.attributes());
        storage.shutdown().await;
    }

    #[tokio::test]
    async fn an_old_object_is_written_once_and_never_over_a_newer_one() {
        let directory = tempfile::tempdir().unwrap();
        let storage = Storage::open(storage::Config::new(directory.path().join("db"))).await.unwrap();
        let of_file = json!({"source": {"server": "a"}, "value": {"texts": ["dns"]}, "isPrivate": false});
        let old = json!({"keys": {"disable": [of_file]}});
        let seen = storage.create(STORE_KEY, NewObject::encode(&old, SelectorAttributes::default())).await.unwrap();

        upgrade_store(&storage).await.unwrap();
        let migrated = storage.get(STORE_KEY).unwrap();
        assert_eq!(migrated.decode()["keys"]["disable"][0]["source"], "command");
        assert!(cluster_settings::SettingsRecord::parse(migrated.body()).is_ok());

        upgrade_store(&storage).await.unwrap();
        replace(&storage, &seen, &json!({"keys": {}})).await.unwrap();
        assert_eq!(storage.get(STORE_KEY).unwrap().revision(), migrated.revision());
        storage.shutdown().await;
    }
}
