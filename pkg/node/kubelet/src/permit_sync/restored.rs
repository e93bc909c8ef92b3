//! Holds back the pods with permits after a restore. The snapshot may have a pod whose successor runs on another node.
//!
//! No record of the restored cluster lists that successor, so its guard renews no permit for it. The old servers stopped
//! before this node first heard of the new cluster. After [`protocol::wait`] from then on, the successor has ended, even
//! if its node is cut off or unknown.

use std::time::Duration;

use client::Informer;
use component_base::durable;
use failover::permit::protocol;
use k8s_openapi::api::core::v1::Node;
use kubelet_base::warn_once;

use crate::followed_cluster::ClusterError;
use crate::kubelet::Kubelet;
use crate::permits::PermitManager;

/// The kubelet's file with the ID of the last cluster for which it has waited. Its loss only costs another wait.
const WAITED_FOR: &str = "permits-cluster";
const RETRY: Duration = Duration::from_secs(5);

impl PermitManager {
    /// How much longer a pod from before a restore may run elsewhere.
    pub async fn wait_after_restore(&self, kubelet: &Kubelet) -> Result<Option<Duration>, ClusterError> {
        let Some((cluster, age)) = kubelet.cluster.with_age().await? else { return Ok(None) };
        let file = kubelet.config.root_dir.join(WAITED_FOR);
        if !cluster.is_restored || std::fs::read_to_string(&file).is_ok_and(|id| id == cluster.id) {
            return Ok(None);
        }

        let left = protocol::wait(self.settings.duration).checked_sub(age);
        if left.is_none()
            && let Err(error) = durable::write_unsynced(&file, cluster.id.as_bytes())
        {
            warn_once!((), error, "cannot note that the permits from before the restore have ended");
        }
        Ok(left)
    }
}

/// Begins the wait when the node hears of a restore, so that a later failover does not have to.
pub(super) async fn wait_ahead(kubelet: &Kubelet, permits: &PermitManager, node: &Informer<Node>) {
    let mut changes = node.subscribe();
    while changes.next().await.is_some() {
        while let Some(left) = permits.wait_after_restore(kubelet).await.unwrap_or(Some(RETRY)) {
            tokio::time::sleep(left).await;
        }
    }
}
