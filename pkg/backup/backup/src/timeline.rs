//! The descent of a cluster that was restored or reset.
//!
//! It is an object in the replicated store, so every server has it, however and whenever it joined. Each server copies
//! the earlier IDs to its directory, where they can be read while it is stopped. Version 0.2.0 kept them only in the directory
//! of the server that was restored; that server adds them to the store.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use futures::{FutureExt as _, StreamExt as _};
use mvcc::{Operation, SnapshotBuilder, Transaction};
use serde::{Deserialize, Serialize};
use serde_json::json;
use storage::{NewObject, SelectorAttributes, Storage, UpdateChange, UpdateError};

use crate::Error;
pub use crate::start::{ReplacedCluster, TimelineStart};

const KEY: &str = "/coracle/lineage";
const RETRY: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreTimeline {
    pub cluster: u64,
    /// The IDs that the cluster had before, newest first.
    pub earlier: Vec<u64>,
    /// `None` for a new cluster, and for one that version 0.2.0 restored.
    pub start: Option<TimelineStart>,
}

impl StoreTimeline {
    /// Everything that a running server knows.
    pub fn of(storage: &Storage) -> Self {
        let stored = storage.get(KEY);
        Self::merged(
            storage.cluster_id().unwrap_or(0),
            storage.earlier_clusters(),
            stored.as_ref().map(|one| &one.body()[..]),
        )
    }

    /// The timeline of `cluster`, from the IDs in a directory or header and the object in its state.
    pub(crate) fn in_state(cluster: u64, earlier: Vec<u64>, state: &mvcc::Snapshot) -> Self {
        Self::merged(cluster, earlier, state.get(KEY.as_bytes()).as_ref().map(|record| &record.body()[..]))
    }

    fn merged(cluster: u64, earlier: Vec<u64>, stored: Option<&[u8]>) -> Self {
        let mut own = Self { cluster, earlier, start: None };
        let Some(stored) = stored.and_then(|body| apimachinery::json::from_slice::<Self>(body).ok()) else {
            return own;
        };
        // After a restore by version 0.2.0, the object is that of an earlier cluster.
        if stored.cluster != cluster {
            own.add_earlier(&stored.ids());
            return own;
        }
        // All servers must arrive at the stored order, or they would overwrite each other forever.
        let mut stored = stored;
        stored.add_earlier(&own.earlier);
        stored
    }

    /// The cluster's ID and the earlier ones.
    pub fn ids(&self) -> Vec<u64> {
        [&[self.cluster][..], &self.earlier].concat()
    }

    /// Appends the IDs that are not known yet.
    pub fn add_earlier(&mut self, ids: &[u64]) {
        for id in ids {
            if *id != self.cluster && !self.earlier.contains(id) {
                self.earlier.push(*id);
            }
        }
    }

    fn object(&self) -> NewObject {
        let mut object = json!(self);
        object["metadata"] = json!({});
        NewObject::encode(&object, SelectorAttributes::default())
    }

    /// The state with this timeline in it.
    pub(crate) fn added_to(&self, state: mvcc::Snapshot) -> mvcc::Snapshot {
        // Only a store makes records.
        let store = mvcc::Store::new(mvcc::HistoryLimits::default());
        let NewObject { body, stamp_at, attributes } = self.object();
        let put = Operation::Put { key: KEY.into(), body, stamp_at, attributes: attributes.encode() };
        store.apply(&Transaction { preconditions: Vec::new(), operations: vec![put] }, Instant::now());
        let revision = state.revision().get();
        let mut builder = SnapshotBuilder::from(state);
        store.snapshot().range(b"", None).for_each(|record| builder.share(record));
        builder.finish(revision)
    }

    /// Changes the timeline for all servers, and returns the result. A cluster without a past stores nothing.
    pub async fn update(storage: &Storage, change: impl Fn(&mut Self) + Send + Sync) -> Result<Self, Error> {
        let cluster = storage.cluster_id().unwrap_or(0);
        let updating = storage.guaranteed_update(KEY, |stored| {
            let mut timeline =
                Self::merged(cluster, storage.earlier_clusters(), stored.as_ref().map(|one| &one.body()[..]));
            change(&mut timeline);
            let change =
                if timeline.earlier.is_empty() { UpdateChange::Keep } else { UpdateChange::Put(timeline.object()) };
            std::future::ready(Ok::<_, Infallible>(change)).boxed()
        });
        match updating.await {
            Ok(_) => Ok(Self::of(storage)),
            Err(UpdateError::Storage(error)) => Err(error.into()),
        }
    }
}

/// The number of objects in a state, without the servers' own records.
pub fn count_objects(state: &mvcc::Snapshot) -> usize {
    state.len() - usize::from(state.get(KEY.as_bytes()).is_some()) - state.range(b"/coracle/private/", None).count()
}

/// Keeps the earlier IDs in the store and in this server's directory the same. Runs until it is dropped.
pub async fn share(storage: &Storage) {
    loop {
        if let Err(error) = follow(storage).await {
            tracing::warn!(%error, "cannot share the cluster's earlier IDs; retrying");
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Returns when the store ends the watch.
async fn follow(storage: &Storage) -> Result<(), Error> {
    let mut changes = storage.watch(KEY, storage.revision().get())?;
    loop {
        let timeline = StoreTimeline::update(storage, |_| {}).await?;
        storage.learn_earlier_clusters(&timeline.earlier)?;
        if !matches!(changes.next().await, Some(Ok(_))) {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state_with(timeline: &StoreTimeline) -> mvcc::Snapshot {
        timeline.added_to(SnapshotBuilder::default().finish(50))
    }

    #[test]
    fn a_server_that_joined_knows_the_timeline_from_the_state() {
        let start = TimelineStart {
            revision: 9,
            time: 5,
            replaces: Some(vec![ReplacedCluster { cluster: u64::MAX, revision: 12 }]),
        };
        let timeline = StoreTimeline { cluster: 3, earlier: vec![u64::MAX, 1], start: Some(start) };
        assert_eq!(StoreTimeline::in_state(3, Vec::new(), &state_with(&timeline)), timeline);
    }

    #[test]
    fn a_restore_by_the_previous_version_keeps_the_ids_but_not_the_start() {
        let timeline = StoreTimeline {
            cluster: 2,
            earlier: vec![1],
            start: Some(TimelineStart { revision: 9, time: 5, replaces: None }),
        };
        let restored = StoreTimeline::in_state(3, vec![2], &state_with(&timeline));
        assert_eq!(restored, StoreTimeline { cluster: 3, earlier: vec![2, 1], start: None });
    }

    #[tokio::test]
    async fn ids_go_from_a_directory_to_the_store_and_back() {
        let dir = tempfile::tempdir().unwrap();
        let db = dir.path().join("db");
        raft::offline::create(&db, &SnapshotBuilder::default().finish(50), vec![7]).unwrap();
        let storage = Storage::open(storage::Config::new(&db)).await.unwrap();
        let mut changes = storage.watch(KEY, 50).unwrap();
        let learning = async {
            assert_eq!(changes.next().await.unwrap().unwrap().object.decode()["earlier"], json!([7]));
            StoreTimeline::update(&storage, |timeline| timeline.add_earlier(&[7, 6])).await.unwrap();
            while storage.earlier_clusters() != [7, 6] {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            () = share(&storage) => panic!("it ended"),
            outcome = tokio::time::timeout(Duration::from_secs(60), learning) => outcome.unwrap(),
        }
        assert_eq!(raft::offline::owner(&db).unwrap().unwrap().earlier, [7, 6]);
    }
}
