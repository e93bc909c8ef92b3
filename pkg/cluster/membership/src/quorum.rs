//! A member among others: it waits for them at startup, and ends when they have removed it.

use std::time::Duration;

use anyhow::anyhow;
use storage::Storage;

/// How long a member waits for the others before it says so again.
const READY_LIMIT: Duration = Duration::from_secs(300);

const REMOVED: &str = "this server was removed from its cluster; to join again, start it once with --server, --token and \
                       --resync, which moves its data aside";
const REPLACED: &str = "the cluster was reset or restored without this server, so its data is outdated; to join again, \
                        start it once with --server, --token and --resync, which moves its data aside";

/// Warns about an even number of servers, which is fine for a while only.
pub fn warn_if_even(servers: usize) {
    if servers.is_multiple_of(2) {
        tracing::warn!(servers, "an even number of servers tolerates no more failures than one less; add another");
    }
}

/// Waits at startup until this member knows what is committed. A member that was the leader before knows no more than
/// others.
pub async fn wait_for_others(storage: &Storage) -> anyhow::Result<()> {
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
        tracing::warn!(%error, "still waiting for a majority of the servers");
    }
    Ok(())
}

/// Returns when this server was removed from its cluster. The others say so when it contacts them.
pub async fn wait_until_removed(storage: &Storage) -> anyhow::Error {
    storage.removed().await;
    explain_removal(storage, anyhow!(REMOVED))
}

/// Replaces an error by its cause if this server is no member any more.
pub fn explain_removal(storage: &Storage, error: anyhow::Error) -> anyhow::Error {
    match (storage.is_removed(), storage.is_replaced()) {
        (_, true) => anyhow!(REPLACED),
        (true, false) => anyhow!(REMOVED),
        (false, false) => error,
    }
}
