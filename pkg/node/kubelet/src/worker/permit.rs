//! The worker's part in permits: it starts nothing without the guard's consent, and releases the volumes of a pod whose
//! permit has ended before the watchdog resets the machine.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::EventType::{Normal, Warning};
use client::{Handler, Informer, WatchScope};
use component_base::task::spawn_blocking;
use failover::permit::{self, FencingMethod, PermitRefusal};
use guard::Request;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kubelet_base::names;
use kubelet_base::objects::ObjectError;
use kubelet_base::pod::PodExt as _;
use kubelet_base::warn_once;
use kubelet_volumes::volumes::{TearDownScope, VolumeError};

use super::error::SyncError;
use super::{PodWorker, RETRY, SyncOutcome, kill};
use crate::permits::{Entry, Error, PermitManager};

/// No event tells that a server has joined, or that a watchdog has become free.
const ASK_AGAIN: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct PodPermitState {
    /// Why the servers or the guard gave no permit, and when. The record does not list the pod since then.
    refused: Option<(PermitRefusal, Instant)>,
    /// The record is known not to list the pod, so it may run without a server.
    is_unlisted: bool,
    /// The Event about the end of the permit is sent.
    has_ended: bool,
    /// The namespace of a pod that needs the watchdog. Its changes wake the worker.
    namespace: Option<(Informer<Namespace>, Handler<Namespace>)>,
}

impl PodWorker {
    /// A sync that the end of the pod's permit interrupts.
    pub(super) async fn guarded_sync(&mut self, pod: &Arc<Pod>) -> Result<SyncOutcome, SyncError> {
        let kubelet = self.kubelet.clone();
        let Some(permits) = &kubelet.permits else { return self.sync(pod).await };
        let ends = permits.until_it_ends(pod.uid());
        if permits.status(pod.uid()).is_some_and(|status| !status.is_permitted) {
            self.stand_down(pod).await?;
        } else if std::mem::take(&mut self.permit.has_ended) && permits.status(pod.uid()).is_some() {
            // The Event about the end may not have reached a server.
            let text = "The permit had ended, which stopped the pod. Its node has renewed the permit now";
            kubelet.events.pod(pod, Normal, "PermitGranted", text);
        }
        let outcome = tokio::select! {
            outcome = self.sync(pod) => outcome,
            () = ends => {
                self.changed.notify_one();
                return Ok(SyncOutcome::Wait);
            }
        };
        self.ask_guard(pod, Request::Settle).await?;
        outcome
    }

    /// The guard has killed the processes. The volumes come first, because the runtime may be slow.
    async fn stand_down(&mut self, pod: &Arc<Pod>) -> Result<(), SyncError> {
        if !std::mem::replace(&mut self.permit.has_ended, true) {
            let text = "Stopping the pod, because its node could not renew the permit";
            self.kubelet.events.pod(pod, Warning, "PermitEnded", text);
        }
        drop(self.starting.lock().await);
        let released = self.tear_down_volumes(pod, TearDownScope::Shared).await;
        self.ask_guard(pod, if released.is_ok() { Request::Release } else { Request::Settle }).await?;
        self.observe(pod).await?;
        if !self.runtime.is_stopped() {
            kill::kill_pod(&self.kubelet, pod, &self.runtime, Some(Duration::ZERO)).await?;
        }
        // It has not crashed.
        self.kubelet.crash_backoff.forget(&format!("{}/", pod.uid()));
        released.map_err(SyncError::Release)
    }

    /// The volumes of a pod with a permit are flushed first.
    pub(super) async fn tear_down_volumes(&mut self, pod: &Pod, part: TearDownScope) -> Result<(), VolumeError> {
        if self.kubelet.permits.as_ref().is_some_and(|permits| permits.status(pod.uid()).is_some()) {
            let volumes = self.kubelet.directories().volumes(pod.uid());
            let flushed = spawn_blocking(move || guard::flush(&volumes)).await;
            flushed
                .unwrap_or_else(|error| Err(error.into()))
                .map_err(|error| VolumeError::Refused(format!("flushing: {error}")))?;
        }
        self.volumes.tear_down(&self.kubelet.volumes, pod.uid(), part).await
    }

    /// Whether volumes may be mounted and containers started. Brings the guard and the record in line with the pod first.
    pub(super) async fn may_run(&mut self, pod: &Arc<Pod>) -> Result<bool, SyncError> {
        let kubelet = self.kubelet.clone();
        let Some(permits) = kubelet.permits.as_ref().filter(|permits| permits.concern(pod)) else { return Ok(true) };
        if self.runtime.ready_sandbox().is_none() && self.has_namesake(pod).await? {
            kubelet.events.pod(pod, Warning, "FailedPermit", "An earlier pod of this name still runs on the node");
            self.wake_in(RETRY);
            return Ok(false);
        }
        let mut wish = self.wish(pod).await?;
        if wish == Some(Ok(FencingMethod::Watchdog)) {
            match self.namespace(permits, pod) {
                Some(namespace) => wish = permit::reset_refusal(&namespace).map(Err).or(wish),
                // Until the namespace is known, a permit stays, and none is added.
                None if permits.status(pod.uid()).is_some() => {}
                None => return Ok(self.permit.is_unlisted),
            }
        }
        let would_start = wish.is_some() && !self.permit.is_unlisted && self.runtime.ready_sandbox().is_none();
        if would_start && self.waits_after_restore(permits, pod).await {
            return Ok(false);
        }
        if permits.is_arranged(&kubelet, pod, &wish) {
            self.permit.is_unlisted = !matches!(wish, Some(Ok(_)));
        } else if kubelet.node.as_ref().is_some_and(client::Informer::is_synced) {
            self.arrange(permits, pod, wish).await;
        }
        let Some(status) = permits.status(pod.uid()) else {
            return Ok(self.permit.is_unlisted || !permit::is_asked(pod));
        };
        if status.is_permitted && self.runtime.ready_sandbox().is_none() {
            self.ask_guard(pod, Request::Prepare).await?;
        }
        Ok(status.is_permitted)
    }

    fn namespace(&mut self, permits: &PermitManager, pod: &Pod) -> Option<Arc<Namespace>> {
        let (informer, _) = self.permit.namespace.get_or_insert_with(|| {
            let informer = permits.settings.namespaces.get::<Namespace>(WatchScope::object("", pod.namespace()));
            let changed = self.changed.clone();
            let handler = informer.handle(move |_| changed.notify_one());
            (informer, handler)
        });
        informer.store().get("", pod.namespace())
    }

    async fn waits_after_restore(&mut self, permits: &PermitManager, pod: &Pod) -> bool {
        match permits.wait_after_restore(&self.kubelet).await {
            Ok(None) => return false,
            Ok(Some(left)) => {
                let text = "The cluster was restored. The pod waits until the permits from before that have ended";
                self.kubelet.events.pod(pod, Normal, "PermitDelayed", text);
                self.wake_in(left);
            }
            Err(error) => {
                warn_once!(pod.uid(), error, pod = pod.describe(), "cannot arrange the pod's permit, retrying");
                self.wake_in(RETRY);
            }
        }
        true
    }

    /// Whether another pod of this name still runs here, as after a restore or a forced deletion.
    async fn has_namesake(&self, pod: &Pod) -> Result<bool, cri::Error> {
        let is_namesake = |container: &cri::v1::Container| {
            let has = |label: &str, value: &str| container.labels.get(label).is_some_and(|found| found == value);
            container.state() == cri::v1::ContainerState::ContainerRunning
                && has(names::POD_NAMESPACE, pod.namespace())
                && has(names::POD_NAME, pod.name())
                && !has(names::POD_UID, pod.uid())
        };
        Ok(self.kubelet.runtime.list_containers(None).await?.iter().any(is_namesake))
    }

    /// The entry that the pod should have in the record.
    async fn wish(&mut self, pod: &Pod) -> Result<Option<Entry>, SyncError> {
        if !permit::is_asked(pod) {
            return Ok(None);
        }
        let means = self.means(pod).await.map_err(SyncError::PermitVolumes)?;
        // Such a pod has never been listed.
        self.permit.is_unlisted |= means.is_err();
        if means.is_ok() && self.kubelet.own_node().is_some_and(|node| permit::is_disarmed(&node)) {
            return Ok(Some(Err(PermitRefusal::Disarmed)));
        }
        let recent = self.permit.refused.clone().filter(|(_, at)| at.elapsed() < ASK_AGAIN);
        let Some((refusal, at)) = recent else { return Ok(Some(means)) };
        self.wake_in(ASK_AGAIN.saturating_sub(at.elapsed()));
        Ok(Some(Err(refusal)))
    }

    async fn means(&self, pod: &Pod) -> Result<Result<FencingMethod, PermitRefusal>, ObjectError> {
        let mut bound = HashMap::new();
        let volumes = pod.pod_spec().volumes.iter().flatten();
        for source in volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref()) {
            let claim = self.objects.claim(pod.namespace(), &source.claim_name).await?;
            let name = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).filter(|name| !name.is_empty());
            let unbound = || ObjectError::NotFound { kind: "the volume of the PVC", name: source.claim_name.clone() };
            bound.insert(source.claim_name.as_str(), self.objects.persistent_volume(name.ok_or_else(unbound)?).await?);
        }
        Ok(permit::means(pod, |claim| bound.get(claim).cloned()))
    }

    /// A failure changes nothing for a pod that runs.
    async fn arrange(&mut self, permits: &PermitManager, pod: &Pod, wish: Option<Entry>) {
        let wants_permit = matches!(wish, Some(Ok(_)));
        match permits.arrange(&self.kubelet, pod, wish).await {
            Ok(entry) => {
                self.permit.is_unlisted = !matches!(entry, Some(Ok(_)));
                if let Some(Err(refusal)) = entry.filter(|_| wants_permit) {
                    self.permit.refused = Some((refusal, Instant::now()));
                    self.wake_in(ASK_AGAIN);
                }
            }
            Err(error) => {
                if !error.is_expected() {
                    warn_once!(pod.uid(), error, pod = pod.describe(), "cannot arrange the pod's permit, retrying");
                }
                if matches!(error, Error::Guard(_) | Error::Failed(_) | Error::Files(_)) {
                    self.kubelet.events.pod(
                        pod,
                        Warning,
                        "FailedPermit",
                        &format!("Cannot arrange the permit: {error}"),
                    );
                }
                self.wake_in(RETRY);
            }
        }
    }

    /// Succeeds if the guard consents, or does not cover the pod.
    pub(super) async fn ask_guard(&self, pod: &Pod, request: fn(String) -> Request) -> Result<(), Error> {
        match self.kubelet.permits.as_ref().filter(|permits| permits.status(pod.uid()).is_some()) {
            Some(permits) => permits.ask(request(pod.uid().to_owned())).await,
            None => Ok(()),
        }
    }

    /// The pod has ended, and its volumes are released. Returns whether the guard knows.
    pub(super) async fn leave_guard(&self, pod: &Pod) -> bool {
        let left = self.ask_guard(pod, Request::Leave).await;
        left.inspect_err(|error| warn_once!(pod.uid(), error, pod = pod.describe(), "cannot end the pod's permit"))
            .is_ok()
    }
}
