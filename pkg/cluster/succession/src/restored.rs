//! Follows `coracle recover --to` on another server: this one restarts, and then waits to join the restored cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;

use component_base::backoff::Backoff;
use futures::StreamExt as _;
use join::ClusterClient;
use join::protocol::ClusterInfoResponse;
use join::redirection::JoinRedirection;
use k8s_openapi::api::core::v1::Secret;
use storage::Storage;

use crate::error::Error;
use crate::files;
use crate::notice::{ReaderFacts, SECRET, SuccessorNotice};

const RETRY_FIRST: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(5);

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("successor.json")
}

/// Returns when the server has to restart. `secrets` is the prefix of the Secrets' keys in the store.
pub async fn watch(storage: &Storage, secrets: &str, data_dir: &Path) -> Result<(), Error> {
    let key = format!("{secrets}kube-system/{SECRET}");
    let reader =
        ReaderFacts { cluster: storage.cluster_id(), member: storage.node_id(), started_at: storage.revision().get() };
    let read = || {
        let stored = storage.get(&key)?;
        let text = apimachinery::json::from_value::<Secret>(&stored.decode()).ok()?.data?.remove(SECRET)?;
        SuccessorNotice::unseal(&text.0, data_dir).filter(|notice| notice.stops(reader))
    };

    loop {
        let changes = storage.watch(&key, storage.revision().get());
        if let Some(notice) = read() {
            files::write(&path(data_dir), &notice)?;
            tracing::warn!(url = notice.url, "`coracle recover` restores the cluster; restarting to join it");
            return Ok(());
        }
        if !matches!(async { changes.ok()?.next().await }.await, Some(Ok(_))) {
            tokio::time::sleep(RETRY_FIRST).await;
        }
    }
}

/// If this server has stopped for a successor, waits until that answers. Like a wait for a quorum, it has no limit.
pub async fn awaited(data_dir: &Path) -> Result<Option<SuccessorNotice>, Error> {
    let file = path(data_dir);
    let Some(notice) = files::read::<SuccessorNotice>(&file)? else { return Ok(None) };
    tracing::warn!(
        url = notice.url,
        "waiting for the restored cluster; to go on with the old data instead, remove {} and restart",
        file.display()
    );

    let mut retry = Backoff::new(RETRY_FIRST, RETRY_MAX);
    while !cluster_at(&notice).await.is_ok_and(|cluster| notice.is_fulfilled_by(cluster)) {
        tokio::time::sleep(retry.next_delay()).await;
    }
    Ok(Some(notice))
}

async fn cluster_at(notice: &SuccessorNotice) -> Result<Option<u64>, join::Error> {
    let info: ClusterInfoResponse = ClusterClient::find(&notice.url, &notice.token, None).await?.cluster_info().await?;
    Ok(info.timeline.cluster)
}

/// Call it when this server has joined the successor, or has been restored itself.
pub fn forget(data_dir: &Path) -> Result<(), Error> {
    JoinRedirection::cancel(data_dir)?;
    files::remove(&path(data_dir))
}
