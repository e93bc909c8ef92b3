//! Waits until this server has a revision that a client saw elsewhere, or everything that was written before a request
//! for the newest state.

use std::time::Duration;

use apimachinery::ApiResult;
use apimachinery::watch::StoreStart;
use futures::StreamExt as _;
use storage::{ListRevision, WatchEnd};

use crate::errors::{from_storage, parse_revision, too_large};
use crate::{ListQuery, Registry, WatchQuery};

/// How long a read waits; upstream's watch cache waits as long.
const PATIENCE: Duration = Duration::from_secs(3);
/// A prefix of every key.
const EVERYTHING: &str = "/";

impl Registry {
    /// Waits until this server's state is at least as new as `version`, the resourceVersion of a GET request. An empty
    /// one means everything written before the call.
    pub async fn reach_version(&self, version: &str) -> ApiResult<()> {
        match parse_revision(version)? {
            None => self.reach_newest().await,
            Some(wanted) => self.reach(wanted).await,
        }
    }

    /// Returns true if this server's state is always the newest, as on a single server.
    pub fn is_alone(&self) -> bool {
        self.storage.is_alone()
    }

    /// Waits until this server has everything that was written before the call. Returns false if it always does.
    pub async fn catch_up(&self) -> ApiResult<bool> {
        self.reach_newest().await?;
        Ok(!self.is_alone())
    }

    async fn reach_newest(&self) -> ApiResult<()> {
        self.storage.read_barrier().await.map_err(from_storage)
    }

    /// Waits until [`Self::list`] can answer `query` at the requested revision.
    pub async fn reach_list(&self, query: &ListQuery) -> ApiResult<()> {
        match query.position("")?.0 {
            // Any state is acceptable, even if other servers have a newer one.
            ListRevision::Newest if query.continue_token.is_empty() && query.resource_version == "0" => Ok(()),
            ListRevision::Newest => self.reach_newest().await,
            ListRevision::NotOlderThan(wanted) | ListRevision::Exact(wanted) => self.reach(wanted).await,
        }
    }

    /// Waits until [`Self::watch`] can answer `query`. A watch that only needs changes after a revision waits by
    /// itself.
    pub async fn reach_watch(&self, query: &WatchQuery) -> ApiResult<()> {
        query.check()?;
        match parse_revision(&query.resource_version)? {
            None => self.reach_newest().await,
            Some(wanted) if query.send_initial_events == Some(true) => self.reach(wanted).await,
            Some(_) => Ok(()),
        }
    }

    /// What the head of a watch says about this store's past. A machine that returns to an image of its memory has not
    /// started again, so a store that still lacks the client's revision counts as started now.
    pub fn store_start(&self, query: &WatchQuery) -> StoreStart {
        let revision = self.revision();
        match parse_revision(&query.resource_version) {
            Ok(Some(seen)) if seen > revision => StoreStart { revision, age: Duration::ZERO },
            _ => self.storage.start(),
        }
    }

    /// Returns "Too large resource version" if the revision does not arrive in time.
    async fn reach(&self, wanted: u64) -> ApiResult<()> {
        if self.revision() >= wanted {
            return Ok(());
        }
        let came = tokio::time::timeout(PATIENCE, Box::pin(self.came(wanted))).await;
        if came.unwrap_or(false) { Ok(()) } else { Err(too_large(wanted, self.revision())) }
    }

    /// Returns true once the revision is here, and false if it will not arrive.
    async fn came(&self, wanted: u64) -> bool {
        while self.revision() < wanted {
            // Every revision changes some key. This one is newer than the current state, so it cannot have been
            // compacted.
            let Ok(mut changes) = self.storage.watch(EVERYTHING, wanted - 1) else { return true };
            match changes.next().await {
                Some(Ok(_)) => return true,
                // The whole state was replaced by that of another server.
                Some(Err(WatchEnd::Lagged)) => {}
                Some(Err(WatchEnd::Closed)) | None => return false,
            }
        }
        true
    }
}
