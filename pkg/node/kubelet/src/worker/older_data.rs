//! Stops a pod that got a local volume before the cluster found the directory older than the volume's data. Nothing would
//! replace a bare pod, so the object stays, and waits for the volume like a new one.

use std::sync::Arc;
use std::time::Duration;

use client::EventType::Warning;
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::pod::{PodExt as _, claim_of};
use kubelet_volumes::volumes::TearDownScope;

use super::error::SyncError;
use super::leaving_volumes::local_volume;
use super::{PodWorker, kill};
use crate::volume_data::gate;

/// Only a node without a server needs longer for the pod's objects, and their arrival brings another sync.
const PATIENCE: Duration = Duration::from_secs(2);

impl PodWorker {
    /// Returns whether the pod has such a volume, and must start nothing.
    pub(super) async fn stop_for_older_data(&mut self, pod: &Arc<Pod>) -> Result<bool, SyncError> {
        let Some(cause) = self.find_older_data(pod).await else { return Ok(false) };
        self.kubelet.events.pod(pod, Warning, "FailedMount", &format!("Stopping the pod for {cause}"));
        if !self.runtime.is_stopped() {
            // With a grace period it would go on serving old data, and might exit as if its work were done.
            kill::kill_pod(&self.kubelet, pod, &self.runtime, Some(Duration::ZERO)).await.map_err(SyncError::Kill)?;
            // It has not crashed.
            self.kubelet.crash_backoff.forget(&format!("{}/", pod.uid()));
            // The next sync reports the new status.
            self.changed.notify_one();
        }

        // Only a new mount passes the gate.
        self.tear_down_volumes(pod, TearDownScope::Shared).await.map_err(SyncError::Release)?;
        Ok(true)
    }

    /// The first such claim, with the reason.
    async fn find_older_data(&self, pod: &Pod) -> Option<String> {
        for claim in pod.pod_spec().volumes.iter().flatten().filter_map(|volume| claim_of(pod, volume)) {
            if let Ok(Ok(Some(volume))) = tokio::time::timeout(PATIENCE, local_volume(&self.objects, pod, &claim)).await
                && let Err(refusal) = gate::check_running(&self.kubelet, &volume).await
            {
                return Some(format!("the PVC {claim}: {refusal}"));
            }
        }
        None
    }
}
