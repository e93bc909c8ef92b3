//! Stand-ins for the process around the server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use admin_api::servers::ServerList;
use admin_api::snapshots::{
    DeletedSnapshots, PruneRequest, SaveEvent, SaveProgress, SaveRequest, SavedSnapshot, SnapshotList,
};
use admin_api::store::StoreReport;
use futures::StreamExt as _;
use serde_json::Value;

/// Replaces the process around the server: responses repeat the request.
pub struct FakeHost {
    pub authority: String,
    pub has_started: Arc<AtomicBool>,
}

#[async_trait::async_trait]
impl apiserver::ClusterAdminApi for FakeHost {
    fn authority(&self) -> String {
        self.authority.clone()
    }

    fn answer_challenge(&self, _: &str) -> Option<String> {
        None
    }

    fn config(&self) -> Value {
        serde_json::json!({ "kind": "config" })
    }

    fn admit(&self, _: &Value) -> apimachinery::ApiResult<Value> {
        Ok(serde_json::json!({ "kind": "keys" }))
    }

    async fn add(&self, _: &str, _: &Value) -> apimachinery::ApiResult<()> {
        Ok(())
    }

    async fn servers(&self) -> apimachinery::ApiResult<ServerList> {
        Ok(ServerList { answered_by: 7, ..ServerList::default() })
    }

    async fn missing(&self) -> Vec<String> {
        Vec::new()
    }

    async fn store(&self) -> apimachinery::ApiResult<StoreReport> {
        Ok(StoreReport::default())
    }

    fn has_started(&self) -> bool {
        self.has_started.load(Ordering::Relaxed)
    }

    async fn settings(&self) -> apimachinery::ApiResult<Value> {
        Ok(Value::Null)
    }

    async fn change_settings(&self, _: &Value) -> apimachinery::ApiResult<u64> {
        Ok(0)
    }

    fn settings_to_join(&self) -> Value {
        Value::Null
    }

    fn store_problem(&self) -> Option<String> {
        None
    }

    fn store_warnings(&self) -> Vec<String> {
        vec!["the store is full (--store-quota)".to_owned()]
    }

    async fn problems(&self) -> Vec<admin_api::problem::Problem> {
        Vec::new()
    }

    async fn keys(&self) -> apimachinery::ApiResult<Value> {
        Ok(serde_json::json!({ "kind": "keys" }))
    }

    fn rotate(&self, _: &Value) -> apimachinery::ApiResult<()> {
        Ok(())
    }

    async fn remove(&self, _: &str) -> apimachinery::ApiResult<()> {
        Ok(())
    }
}

/// Responses repeat the request.
pub struct FakeSnapshots;

#[async_trait::async_trait]
impl apiserver::snapshots::SnapshotService for FakeSnapshots {
    async fn list(&self) -> apimachinery::ApiResult<SnapshotList> {
        Ok(SnapshotList::default())
    }

    async fn save(&self, request: SaveRequest) -> apimachinery::ApiResult<apiserver::snapshots::Saving> {
        let progress = SaveEvent::Running { progress: SaveProgress { objects: 1, ..SaveProgress::default() } };
        let last = match request.name.as_str() {
            "full-disk" => Err(apimachinery::ApiError::internal("no space left")),
            name => Ok(SaveEvent::Saved(SavedSnapshot { snapshots: vec![name.into()], ..SavedSnapshot::default() })),
        };
        let slowly = async move {
            tokio::time::sleep(Duration::from_millis(100)).await;
            last
        };
        Ok(futures::stream::iter([Ok(progress)]).chain(futures::stream::once(slowly)).boxed())
    }

    async fn prune(&self, request: PruneRequest) -> apimachinery::ApiResult<DeletedSnapshots> {
        Ok(DeletedSnapshots { deleted: vec![format!("{}-{}", request.name, request.retention)] })
    }

    async fn delete(&self, _: &str) -> apimachinery::ApiResult<()> {
        Ok(())
    }
}

/// Has room until a test says otherwise.
#[derive(Default)]
pub struct FakeMemory {
    pub is_short: AtomicBool,
    pub times_given_back: AtomicUsize,
}

impl apiserver::ProcessMemory for FakeMemory {
    fn room(&self) -> usize {
        if self.is_short.load(Ordering::Relaxed) { 0 } else { usize::MAX }
    }

    fn give_back(&self) {
        self.times_given_back.fetch_add(1, Ordering::Relaxed);
    }
}
