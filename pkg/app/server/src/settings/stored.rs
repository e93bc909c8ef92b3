//! Reads and writes the record of the settings in the store.

use cluster_settings::{STORE_KEY, SettingsError, SettingsRecord};
use futures::{FutureExt as _, StreamExt as _};
use storage::{NewObject, SelectorAttributes, Storage, StoredObject, UpdateChange, UpdateError};

#[derive(Debug, thiserror::Error)]
#[error("the settings have changed meanwhile; try again")]
pub struct ConcurrentChange;

fn revision_of(stored: Option<&StoredObject>) -> u64 {
    stored.map_or(0, |stored| stored.revision().get())
}

/// The revision of the record, and the record. A cluster with only defaults has none, which counts as an empty one.
pub fn read(storage: &Storage) -> (u64, Result<SettingsRecord, SettingsError>) {
    let stored = storage.get(STORE_KEY);
    (revision_of(stored.as_ref()), stored.map_or_else(|| Ok(Default::default()), |it| SettingsRecord::parse(it.body())))
}

/// Writes `record` if the stored one still has `revision`.
pub async fn replace(
    storage: &Storage,
    revision: u64,
    record: &SettingsRecord,
) -> Result<(), UpdateError<ConcurrentChange>> {
    let object = NewObject::encode(&serde_json::json!(record), SelectorAttributes::default());
    let updating = storage.guaranteed_update(STORE_KEY, |stored| {
        let is_unchanged = revision_of(stored.as_ref()) == revision;
        std::future::ready(if is_unchanged { Ok(UpdateChange::Put(object.clone())) } else { Err(ConcurrentChange) })
            .boxed()
    });
    updating.await?;
    Ok(storage.read_barrier().await?)
}

/// Returns when `key` has changed after `revision`, or may have.
pub async fn changed(storage: &Storage, key: &str, revision: u64) {
    let changes = storage.watch(key, revision);
    if !matches!(async { changes.ok()?.next().await }.await, Some(Ok(_))) {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    }
}
