//! Deletes events an hour after their last write. All entries have the same lifetime, so a single queue is in order of
//! expiry. Every server follows all events, because the one that wrote an event may be gone by then.
//!
//! While the store is almost full, the oldest events go early.

use std::collections::VecDeque;
use std::time::Duration;

use apimachinery::ApiResult;
use apimachinery::meta::ObjectExt as _;
use futures::StreamExt as _;
use storage::{EventKind, ListOptions, Storage, StoredObject, UpdateChange};
use tokio::time::Instant;

use crate::errors::from_storage;

pub const LIFETIME: Duration = Duration::from_secs(3600);
/// The delay after a failed deletion, as while the store has no quorum. Followers give the leader this long, too.
const RETRY: Duration = Duration::from_secs(60);
/// So many events stay in a store that is almost full, to tell what happens there.
const KEPT: usize = 500;
const PREFIX: &str = "/registry/core/events/";

/// An event at its last write. A later write adds another entry with a newer revision.
struct ExpiringEvent {
    due: Instant,
    key: Box<str>,
    revision: u64,
}

impl ExpiringEvent {
    fn new(stored: &StoredObject, left: Duration) -> Self {
        Self { due: Instant::now() + left, key: stored.key().into(), revision: stored.revision().get() }
    }

    fn is_about(&self, current: Option<&StoredObject>) -> bool {
        current.is_some_and(|stored| stored.revision().get() == self.revision)
    }
}

/// Deletes expired events. Returns when the store stops or the watch falls behind.
pub async fn run(storage: &Storage, lifetime: Duration) -> ApiResult<()> {
    let (mut entries, revision) = load(storage, lifetime)?;
    let mut changes = storage.watch(PREFIX, revision).map_err(from_storage)?;
    // Each call starts a task that lasts as long as the store.
    let leads = storage.leadership();
    let mut crowding = storage.crowding();
    let mut retry_at = Instant::now();
    loop {
        let is_crowded = *crowding.borrow_and_update() && storage.count(PREFIX) > KEPT;
        let due = |entry: &ExpiringEvent| match *leads.borrow() {
            true if is_crowded => retry_at,
            true => entry.due.max(retry_at),
            false => entry.due.max(retry_at) + RETRY,
        };
        let next = entries.front().map(due);
        tokio::select! {
            Ok(()) = crowding.changed() => {}
            change = changes.next() => match change {
                Some(Ok(change)) if change.kind == EventKind::Deleted => {}
                Some(Ok(change)) => entries.push_back(ExpiringEvent::new(&change.object, lifetime)),
                Some(Err(_)) | None => return Ok(()),
            },
            () = tokio::time::sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {
                let Some(entry) = entries.pop_front() else { continue };
                if entry.is_about(storage.get(&entry.key).as_ref()) && !expire(storage, &entry).await {
                    // All later ones wait behind it.
                    retry_at = Instant::now() + RETRY;
                    entries.push_front(entry);
                }
            }
        }
    }
}

/// The stored events by age, and the revision of that state.
fn load(storage: &Storage, lifetime: Duration) -> ApiResult<(VecDeque<ExpiringEvent>, u64)> {
    let page = storage.list(PREFIX, &ListOptions::default()).map_err(from_storage)?;
    let now = jiff::Timestamp::now().as_second();
    let entry = |stored| ExpiringEvent::new(stored, lifetime.saturating_sub(age(stored, now)));
    let mut entries: Vec<ExpiringEvent> = page.items.iter().map(entry).collect();
    entries.sort_by_key(|entry| entry.due);
    Ok((entries.into(), page.revision.get()))
}

/// Returns false if the store failed.
async fn expire(storage: &Storage, entry: &ExpiringEvent) -> bool {
    let update = |current: Option<StoredObject>| {
        let change = if entry.is_about(current.as_ref()) { UpdateChange::Delete } else { UpdateChange::Keep };
        Box::pin(std::future::ready(Ok::<_, std::convert::Infallible>(change))) as futures::future::BoxFuture<'_, _>
    };
    if let Err(error) = storage.guaranteed_update(&entry.key, update).await {
        tracing::warn!(key = %entry.key, %error, "cannot delete an expired Event, retrying");
        return false;
    }
    true
}

/// The time since the event was last seen, as far as it is known.
fn age(stored: &StoredObject, now: i64) -> Duration {
    let event = stored.decode();
    let stamps = ["lastTimestamp", "eventTime", "metadata/creationTimestamp"];
    let last = stamps.iter().filter_map(|field| apimachinery::time::parse_seconds(event.str_at(field))).max();
    let seconds = now - last.unwrap_or(now);
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use storage::NewObject;

    use super::*;

    #[tokio::test]
    async fn events_expire_whichever_server_wrote_them() {
        let directory = tempfile::tempdir().unwrap();
        let storage = Storage::open(storage::Config::new(directory.path())).await.unwrap();
        let write = async |name: &str| {
            let event = NewObject::encode(&json!({}), storage::SelectorAttributes::default());
            storage.create(&format!("{PREFIX}default/{name}"), event).await.unwrap();
        };
        let mut changes = storage.watch(PREFIX, storage.revision().get()).unwrap();
        write("before").await;
        let story = async {
            while changes.next().await.unwrap().unwrap().kind != EventKind::Deleted {}
            write("meanwhile").await;
            while changes.next().await.unwrap().unwrap().kind != EventKind::Deleted {}
        };
        tokio::select! {
            ended = run(&storage, Duration::from_millis(10)) => panic!("{ended:?}"),
            outcome = tokio::time::timeout(RETRY / 2, story) => outcome.unwrap(),
        }
        assert_eq!(storage.count(PREFIX), 0);
    }

    #[tokio::test]
    async fn the_oldest_events_make_room() {
        let directory = tempfile::tempdir().unwrap();
        let config = storage::Config { quota_bytes: 1 << 20, ..storage::Config::new(directory.path()) };
        let storage = Storage::open(config).await.unwrap();
        let object =
            |size: usize| NewObject::encode(&json!({"a": "x".repeat(size)}), storage::SelectorAttributes::default());
        let events = Vec::from_iter((0..KEPT + 5).map(|number| format!("{PREFIX}default/{number:03}")));
        for result in futures::future::join_all(events.iter().map(|key| storage.create(key, object(0)))).await {
            result.unwrap();
        }
        let mut changes = storage.watch(PREFIX, storage.revision().get()).unwrap();
        let story = async {
            for number in 0.. {
                storage.create(&format!("/registry/core/secrets/default/{number}"), object(10_000)).await.unwrap();
                if *storage.crowding().borrow() {
                    break;
                }
            }
            for key in &events[..5] {
                assert_eq!(changes.next().await.unwrap().unwrap().object.key(), key);
            }
        };
        tokio::select! {
            ended = run(&storage, LIFETIME) => panic!("{ended:?}"),
            outcome = tokio::time::timeout(RETRY / 2, story) => outcome.unwrap(),
        }
        assert_eq!(storage.count(PREFIX), KEPT);
    }
}
