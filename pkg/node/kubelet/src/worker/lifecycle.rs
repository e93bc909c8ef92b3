//! The end of a pod: stops it, leaves it while it is only finished, and removes everything once it is deleted.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kubelet_base::objects::PodObjects;
use kubelet_base::pod::PodExt as _;
use kubelet_base::reasons::EVICTED;
use kubelet_base::warn_once;
use kubelet_volumes::volumes::TearDownScope;

use super::error::SyncError;
use super::kill;
use super::{DesiredPod, PodWorker, RETRY, RETRY_MAX, WorkerEnd};
use crate::{finished_pods, gc};

impl PodWorker {
    /// Stops all containers within the grace period. A shorter grace period takes effect immediately.
    pub(super) async fn terminate(&mut self) {
        drop(tokio::time::timeout(RETRY_MAX, self.starting.lock()).await);
        self.resize = crate::resize::ResizeProgress::default();
        // The runtime does not show whether an earlier stop got as far as the network.
        let uid = self.desired.lock().pod.uid().to_owned();
        let mut is_network_freed = finished_pods::is_marked(&self.kubelet, &uid);
        loop {
            let desired = self.desired.lock().clone();
            let pod = desired.pod.clone();
            self.take_failure(&desired);
            if let Err(error) = self.observe(&pod).await {
                self.warn(&pod, &error, "stop pod");
                tokio::time::sleep(RETRY).await;
                continue;
            }
            // Readiness probes continue while a pod stops; probes that would restart a container do not.
            self.kubelet.probes.stop_restarting(pod.uid());
            self.kubelet.probes.sync(&pod, &self.runtime, &self.changed);
            self.report_unless_gone(&desired, false);
            if self.runtime.is_stopped() && (is_network_freed || self.runtime.sandboxes.is_empty()) {
                break;
            }
            let kubelet = self.kubelet.clone();
            let runtime = self.runtime.clone();
            let kill = kill::kill_pod(&kubelet, &pod, &runtime, grace(&desired));
            tokio::select! {
                outcome = kill => {
                    is_network_freed = outcome.is_ok();
                    if let Err(error) = outcome {
                        self.warn(&pod, &SyncError::Kill(error), "stop pod");
                        tokio::time::sleep(RETRY).await;
                    }
                }
                () = self.report_until_hurried(&desired) => {}
            }
        }
        self.release_claims().await;
        let desired = self.desired.lock().clone();
        self.kubelet.probes.remove(desired.pod.uid());
        if !desired.returns {
            self.report_unless_gone(&desired, true);
        }
    }

    /// Gives the pod's devices back before it counts as finished: from then on, others can have them. A pod that is
    /// already deleted, or that starts again with the machine, does not wait for its drivers.
    async fn release_claims(&self) {
        let uid = self.desired.lock().pod.uid().to_owned();
        while let Err(error) = self.kubelet.claims.unprepare(&uid).await {
            let desired = self.desired.lock().clone();
            self.warn(&desired.pod, &SyncError::ReleaseClaims(error), "release dynamic resources");
            if desired.gone || desired.returns {
                return;
            }
            let _ = tokio::time::timeout(RETRY_MAX, self.changed.notified()).await;
        }
    }

    fn take_failure(&mut self, desired: &DesiredPod) {
        if let Some((failure, _)) = desired.evict.as_ref().filter(|_| !desired.returns) {
            self.failure.get_or_insert_with(|| failure.clone());
        }
    }

    fn report_unless_gone(&mut self, desired: &DesiredPod, finished: bool) {
        if !desired.gone {
            self.report(&desired.pod, true, finished);
        }
    }

    /// Reports the results of readiness probes until the stop becomes more urgent.
    async fn report_until_hurried(&mut self, before: &DesiredPod) {
        loop {
            self.changed.notified().await;
            let now = self.desired.lock().clone();
            let length = |d: &DesiredPod| grace(d).unwrap_or(d.pod.grace_period());
            if now.gone != before.gone || length(&now) < length(before) {
                return;
            }
            self.report_unless_gone(&now, false);
        }
    }

    /// Waits until the pod is deleted or needs no worker. A pod that finished by itself keeps its containers and logs
    /// until it is deleted.
    pub(super) async fn wait_for_end(&mut self) -> WorkerEnd {
        // No more containers will start, so the pod's objects need not be watched.
        self.objects = PodObjects::new(None, None, self.changed.clone());
        let mut released = self.release_ended().await;
        self.freed.cancel();
        loop {
            let desired = self.desired.lock().clone();
            if desired.gone {
                return WorkerEnd::Removed;
            }
            if desired.returns && !self.kubelet.is_going_down() {
                // The shutdown was cancelled, and nothing starts the pod again.
                self.desired.lock().returns = false;
                let pod = desired.pod.clone();
                self.take_failure(&DesiredPod { returns: false, ..desired });
                self.report(&pod, true, true);
                released = self.release_ended().await;
                continue;
            }
            if desired.pod.is_deleting() {
                self.report(&desired.pod, true, true);
                self.kubelet.statuses.flush(desired.pod.uid()).await;
                // Once the pod disappears from the API, its volumes may be used elsewhere.
                if self.release(TearDownScope::All).await && self.confirm_deletion(&desired.pod).await {
                    return WorkerEnd::Removed;
                }
                let _ = tokio::time::timeout(RETRY, self.changed.notified()).await;
                continue;
            }
            if !released {
                let _ = tokio::time::timeout(RETRY_MAX, self.changed.notified()).await;
                released = self.release_ended().await;
            } else if self.kubelet.bound.is_none() || !desired.may_lose_worker() {
                self.changed.notified().await;
            } else if self.leave(desired.pod.uid()).await {
                return WorkerEnd::Finished;
            }
        }
    }

    /// Gives the pod up once the server has its last status. Returns false if the pod has changed first.
    async fn leave(&self, uid: &str) -> bool {
        tokio::select! {
            () = self.kubelet.statuses.sent(uid) => {}
            () = self.changed.notified() => return false,
        }
        finished_pods::mark(&self.kubelet, uid);
        // With this lock, each change reaches either this worker or a new one.
        let mut workers = self.kubelet.workers.lock();
        if !self.desired.lock().may_lose_worker() {
            return false;
        }
        self.forget(uid);
        workers.remove(uid);
        drop(workers);
        self.kubelet.weigh_burstable();
        true
    }

    /// Drops what the kubelet's other parts keep for a worker.
    fn forget(&self, uid: &str) {
        self.kubelet.statuses.forget(uid);
        self.kubelet.pleg.forget(uid);
        if let Some(network) = &self.kubelet.config.pod_network {
            network.leave(uid);
        }
        if let Some(checkpoint) = &self.kubelet.checkpoint
            && self.desired.lock().successor.is_none()
        {
            checkpoint.remove(uid);
        }
    }

    /// Frees what a pod that has ended no longer needs. An evicted one also loses its containers and logs, or the
    /// shortage would go on.
    async fn release_ended(&mut self) -> bool {
        let DesiredPod { pod, returns, .. } = self.desired.lock().clone();
        if self.status.reason.as_deref() == Some(EVICTED)
            && let Err(error) = self.clean_up_once(&pod).await
        {
            self.warn(&pod, &error, "clean up evicted pod");
            return false;
        }
        self.release(if returns { TearDownScope::Shared } else { TearDownScope::Volumes }).await
    }

    /// Releases the volumes and the cgroup. Returns false if volumes are still in use.
    async fn release(&mut self, part: TearDownScope) -> bool {
        let pod = self.desired.lock().pod.clone();
        self.kubelet.tokens.forget(pod.uid());
        self.kubelet.images.forget(pod.uid());
        self.kubelet.crash_backoff.forget(&format!("{}/", pod.uid()));
        self.kubelet.cgroups.remove_pod(&pod);
        let torn_down = self.tear_down_volumes(&pod, part).await.map_err(SyncError::Release);
        if let Err(error) = &torn_down {
            self.warn(&pod, error, "release volumes");
        }
        torn_down.is_ok() && self.leave_guard(&pod).await
    }

    /// Tells the server that the node has removed the pod. Returns whether the server has deleted it.
    async fn confirm_deletion(&self, pod: &Arc<Pod>) -> bool {
        let Some(client) = &self.kubelet.config.client else {
            return true;
        };
        if pod.metadata.finalizers.as_ref().is_some_and(|f| !f.is_empty())
            && pod.metadata.deletion_grace_period_seconds == Some(0)
        {
            // Only a finalizer of somebody else still holds the pod.
            return self.wait_gone().await;
        }
        self.wait_for_leaving_volumes(pod).await;
        if self.desired.lock().gone {
            return true;
        }
        crate::status::manager::confirm_deletion(client, pod).await && {
            if pod.metadata.finalizers.as_ref().is_some_and(|f| !f.is_empty()) { self.wait_gone().await } else { true }
        }
    }

    async fn wait_gone(&self) -> bool {
        loop {
            if self.desired.lock().gone {
                return true;
            }
            self.changed.notified().await;
        }
    }

    /// Removes the containers, sandboxes, volumes and logs. If a start was `interrupted`, the runtime may still finish it.
    pub(super) async fn clean_up(&mut self, interrupted: bool) {
        let pod = self.desired.lock().pod.clone();
        loop {
            match self.clean_up_once(&pod).await {
                Ok(()) => break,
                Err(error) => {
                    warn_once!(pod.uid(), error, pod = pod.describe(), "cannot clean up pod, retrying");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
        while !self.release(TearDownScope::All).await {
            tokio::time::sleep(RETRY).await;
        }
        self.forget(pod.uid());
        if interrupted || self.kubelet.claims.users().contains(pod.uid()) {
            let kubelet = self.kubelet.clone();
            kubelet.shutdown.clone().spawn(async move { gc::remove_first_orphans(&kubelet).await });
        }
    }

    async fn clean_up_once(&mut self, pod: &Pod) -> Result<(), SyncError> {
        self.observe(pod).await?;
        if !self.runtime.is_stopped() {
            let grace = Some(Duration::ZERO);
            kill::kill_pod(&self.kubelet, pod, &self.runtime, grace).await?;
            self.observe(pod).await?;
        }
        for container in &self.runtime.containers {
            self.kubelet.runtime.remove_container(&container.id).await?;
            crate::logs::unlink_legacy(pod, &container.name, &container.id);
        }
        for sandbox in &self.runtime.sandboxes {
            self.kubelet.runtime.stop_pod_sandbox(&sandbox.id).await?;
            self.kubelet.runtime.remove_pod_sandbox(&sandbox.id).await?;
        }
        crate::logs::remove_logs(&crate::logs::log_directory(pod)).map_err(SyncError::Logs)
    }
}

/// The grace period of an eviction, which can only shorten the pod's own.
fn grace(desired: &DesiredPod) -> Option<Duration> {
    let own = desired.pod.grace_period();
    desired.evict.as_ref().map(|(_, grace)| own.min(*grace))
}
