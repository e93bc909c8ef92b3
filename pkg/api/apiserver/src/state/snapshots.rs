//! The interface to the process that runs this server, for requests about snapshots.

use std::pin::Pin;

use admin_api::snapshots::{BackupCheck, DeletedSnapshots, PruneRequest, SaveEvent, SaveRequest, SnapshotList};
use apimachinery::ApiResult;
use async_trait::async_trait;
use futures::Stream;

/// The progress of a snapshot, and finally its result. Dropping the stream cancels the snapshot.
pub type Saving = Pin<Box<dyn Stream<Item = ApiResult<SaveEvent>> + Send>>;

/// Implemented by the process that runs this server. The results are those that `coracle snapshot` prints.
#[async_trait]
pub trait SnapshotService: Send + Sync {
    /// Lists all snapshots.
    async fn list(&self) -> ApiResult<SnapshotList>;

    /// Checks whether the backups off site can be restored. `None` if there are none.
    async fn check(&self) -> Option<BackupCheck> {
        None
    }

    /// Starts a snapshot. It is complete when it has been written to disk and verified.
    async fn save(&self, request: SaveRequest) -> ApiResult<Saving>;

    /// Deletes the oldest snapshots with a name prefix.
    async fn prune(&self, request: PruneRequest) -> ApiResult<DeletedSnapshots>;

    /// Deletes one snapshot.
    async fn delete(&self, name: &str) -> ApiResult<()>;
}
