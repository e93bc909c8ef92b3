//! A member among others: it waits for them at startup, and ends when they have removed it.

use std::path::Path;
use std::time::Duration;

use component_base::backoff::Backoff;
use raft::Verdict;
use raft::offline::record_verdict;
use storage::Storage;

use crate::start_error::StartError;

/// How long a member waits for the others before it says so again.
const READY_LIMIT: Duration = Duration::from_secs(300);
const RECORD_RETRY_FIRST: Duration = Duration::from_millis(100);
const RECORD_RETRY_MAX: Duration = Duration::from_secs(2);

/// Warns about an even number of servers, which is fine for a while only.
pub fn warn_if_even(servers: usize) {
    if servers.is_multiple_of(2) {
        tracing::warn!(servers, "an even number of servers tolerates no more failures than one less; add another");
    }
}

/// Waits at startup until this member knows what is committed. A member that was the leader before knows no more than
/// others.
pub async fn wait_for_others(storage: &Storage) -> Result<(), StartError> {
    if storage.is_removed() {
        return Err(wait_until_removed(storage).await);
    }
    if storage.is_alone() {
        return Ok(());
    }
    tracing::info!("waiting for the other servers");
    while let Err(error) = storage.ready(READY_LIMIT).await {
        if storage.is_removed() {
            return Err(wait_until_removed(storage).await);
        }
        tracing::warn!(%error, "still waiting for a quorum of the servers");
    }
    Ok(())
}

/// Returns when this server was removed from its cluster. The others say so when it contacts them.
pub async fn wait_until_removed(storage: &Storage) -> StartError {
    storage.removed().await;
    removal(storage).unwrap_or(StartError::Removed)
}

/// Why this server is no member any more. It explains other errors.
pub fn removal(storage: &Storage) -> Option<StartError> {
    storage.verdict().map(StartError::Outdated).or_else(|| storage.is_removed().then_some(StartError::Removed))
}

/// Returns when the verdict is on the disk. The store has tried once, and a start without the record would serve again.
pub async fn keep_verdict(data_dir: &Path, verdict: &Verdict) {
    let db = data_dir.join("server/db");
    let mut backoff = Backoff::new(RECORD_RETRY_FIRST, RECORD_RETRY_MAX);
    let mut has_logged = false;
    while let Err(error) = record_verdict(&db, verdict) {
        if !std::mem::replace(&mut has_logged, true) {
            tracing::error!(%error, "cannot record that this server's data is outdated; serving nothing, and retrying");
        }
        backoff.wait().await;
    }
}

/// Why the server in a data directory must not start, if an earlier run has found its data outdated.
pub fn recorded_verdict(data_dir: &Path) -> Result<Option<StartError>, StartError> {
    Ok(raft::offline::verdict(&data_dir.join("server/db"))?.map(StartError::Outdated))
}
