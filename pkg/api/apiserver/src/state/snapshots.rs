//! The interface to the process that runs this server, for requests about snapshots.

use std::pin::Pin;

use apimachinery::ApiResult;
use async_trait::async_trait;
use futures::Stream;
use serde_json::Value;

pub use crate::http::path::SNAPSHOTS_PATH as PATH;

/// The name below [`PATH`] at which a server checks its bucket.
pub const CHECK: &str = "check";

/// The progress of a snapshot, and finally its result. Dropping the stream cancels the snapshot.
pub type Saving = Pin<Box<dyn Stream<Item = ApiResult<Value>> + Send>>;

/// Implemented by the process that runs this server. The results are those that `coracle snapshot` prints.
#[async_trait]
pub trait Snapshots: Send + Sync {
    /// Lists all snapshots.
    async fn list(&self) -> ApiResult<Value>;

    /// Checks whether the backups off site can be restored. Null if there are none.
    async fn check(&self) -> Value {
        Value::Null
    }

    /// Starts a snapshot. It is complete when it has been written to disk and verified.
    async fn save(&self, request: &Value) -> ApiResult<Saving>;

    /// Deletes the oldest snapshots with a name prefix.
    async fn prune(&self, request: &Value) -> ApiResult<Value>;

    /// Deletes one snapshot.
    async fn delete(&self, name: &str) -> ApiResult<Value>;
}
