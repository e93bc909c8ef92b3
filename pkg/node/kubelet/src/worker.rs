//! A pod's worker: one task that brings the running containers in line with the spec, step by step, and reports the
//! status.

mod admit;
#[cfg(test)]
mod confirmation_tests;
mod error;
#[cfg(test)]
mod hung_runtime_tests;
mod kill;
mod leaving_volumes;
mod lifecycle;
#[cfg(test)]
mod lifecycle_tests;
mod older_data;
mod permit;
mod resize;
#[cfg(test)]
mod resize_tests;
#[cfg(test)]
mod restart_tests;
mod start;
mod sync;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use component_base::backoff::Backoff;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kubelet_base::objects::PodObjects;
use kubelet_base::pod::PodExt as _;
use kubelet_base::reasons::{PodFailure, WaitingReason};
use kubelet_base::warn_once;
use kubelet_volumes::volumes::PodVolumes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

use crate::kubelet::{Kubelet, PodSource};
use crate::resize::{ActuatedResources, ResizeProgress};
use crate::runtime::PodRuntimeStatus;
use crate::runtime::confirmation::Observation;
use crate::worker_handle::{DesiredPod, WorkerHandle};
use error::SyncError;

impl Kubelet {
    /// Handles a pod that was added or changed at its source.
    pub fn upsert(&self, pod: Arc<Pod>, source: PodSource) {
        if source == PodSource::Api && pod.is_mirror() {
            return;
        }
        let mut workers = self.workers.lock();
        match workers.get(pod.uid()) {
            Some(handle) => handle.update(pod),
            None => self.start_worker(&mut workers, pod),
        }
    }

    fn start_worker(&self, workers: &mut HashMap<String, WorkerHandle>, pod: Arc<Pod>) {
        let Some(this) = self.this.get().and_then(Weak::upgrade) else {
            return;
        };
        let uid = pod.uid().to_owned();
        if !pod.is_terminal() {
            crate::finished_pods::unmark(self, &uid);
        }
        let weak = Arc::downgrade(&this);
        let ended = uid.clone();
        let on_end = move || {
            let Some(kubelet) = weak.upgrade() else { return };
            let mut workers = kubelet.workers.lock();
            if let Some(pod) = workers.remove(&ended).and_then(|handle| handle.successor()) {
                kubelet.start_worker(&mut workers, pod);
            }
            drop(workers);
            kubelet.weigh_burstable();
        };
        workers.insert(uid, spawn(this, pod, on_end));
    }
}

/// Starts a worker. `gone` is called when everything of the pod is removed.
fn spawn(kubelet: Arc<Kubelet>, pod: Arc<Pod>, gone: impl FnOnce() + Send + 'static) -> WorkerHandle {
    let handle = WorkerHandle::new(pod.clone());
    let desired = handle.desired.clone();
    let changed = handle.changed.clone();
    let worker = PodWorker {
        objects: PodObjects::new(kubelet.informers.clone(), kubelet.given(pod.uid()), changed.clone()),
        kubelet: kubelet.clone(),
        desired,
        changed,
        stop: handle.stop.clone(),
        ended: handle.ended.clone(),
        freed: handle.freed.clone(),
        runtime: PodRuntimeStatus::default(),
        has_observed: false,
        waiting: HashMap::new(),
        status: pod.status.clone().unwrap_or_default(),
        failure: None,
        admitted: false,
        wake_at: None,
        retry: Backoff::new(RETRY, RETRY_MAX),
        given: ActuatedResources::load(&kubelet.directories().pod(pod.uid())),
        volumes: PodVolumes::default(),
        recursive_read_only: false,
        resize: ResizeProgress::default(),
        starting: Arc::default(),
        permit: permit::PodPermitState::default(),
    };
    let shutdown = kubelet.shutdown.clone();
    kubelet.shutdown.spawn(async move {
        // Containers keep running when the kubelet stops; its next start finds them.
        if shutdown.race(worker.run()).await == Some(WorkerEnd::Removed) {
            gone();
        }
    });
    handle
}

struct PodWorker {
    kubelet: Arc<Kubelet>,
    desired: Arc<Mutex<DesiredPod>>,
    changed: Arc<Notify>,
    stop: CancellationToken,
    ended: CancellationToken,
    freed: CancellationToken,
    objects: PodObjects,
    volumes: PodVolumes,
    /// Whether the runtime supports recursive read-only mounts; determined once a container requests one.
    recursive_read_only: bool,
    runtime: PodRuntimeStatus,
    has_observed: bool,
    waiting: HashMap<String, WaitingReason>,
    status: PodStatus,
    failure: Option<PodFailure>,
    admitted: bool,
    /// The next time to wake up without an event.
    wake_at: Option<Instant>,
    /// The number of consecutive failed syncs.
    retry: Backoff,
    /// The resources of running containers.
    given: ActuatedResources,
    resize: ResizeProgress,
    /// Held while the runtime starts a container.
    starting: Arc<tokio::sync::Mutex<()>>,
    permit: permit::PodPermitState,
}

/// The delay after a failed sync (the runtime is unavailable, a volume is not ready), which grows with each failure.
/// Objects that the pod refers to are watched, so the wait often ends early.
const RETRY: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(8);

/// The result of a sync.
enum SyncOutcome {
    Wait,
    /// The pod must be stopped: it finished, failed, or exceeded its deadline.
    Stop,
}

/// The reason why a worker ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WorkerEnd {
    Removed,
    /// The pod stays without a worker: see [`crate::finished_pods`].
    Finished,
}

impl PodWorker {
    async fn run(mut self) -> WorkerEnd {
        let mut interrupted = false;
        loop {
            let desired = self.desired.lock().clone();
            if self.must_stop(&desired) {
                break;
            }
            self.wake_at = None;
            let stop = self.stop.clone();
            let span = tracing::debug_span!("sync_pod", pod = desired.pod.describe());
            // A pod that is deleted while it starts must not wait for the start.
            let is_first = !self.admitted;
            let begun = Instant::now();
            // The large futures are boxed, so that a waiting worker does not hold their memory.
            let outcome = stop.run_until_cancelled(Box::pin(self.guarded_sync(&desired.pod)).instrument(span)).await;
            crate::metrics::pod_sync(is_first, begun.elapsed());
            match outcome {
                None => {
                    interrupted = true;
                    break;
                }
                Some(Ok(SyncOutcome::Stop)) => break,
                Some(Ok(SyncOutcome::Wait)) => self.retry.reset(),
                Some(Err(error)) => {
                    self.warn(&desired.pod, &error, "sync pod");
                    if error.may_be_fault_of_node(self.retry.failures()) {
                        self.kubelet.starts.note_failure(desired.pod.uid());
                    }
                    let delay = self.retry.next_delay();
                    self.wake_in(delay);
                }
            }
            self.wait().await;
        }
        Box::pin(self.terminate()).await;
        self.ended.cancel();
        let uid = self.desired.lock().pod.uid().to_owned();
        self.kubelet.allocations.leave(&uid);
        self.kubelet.retry_resizes(&uid);
        self.kubelet.cpu_manager.wake();
        let end = Box::pin(self.wait_for_end()).await;
        if end == WorkerEnd::Removed {
            Box::pin(self.clean_up(interrupted)).await;
        }
        end
    }

    /// Reports an error that holds the pod back: in the log, and to the pod's owner.
    fn warn(&self, pod: &Pod, error: &SyncError, action: &str) {
        warn_once!(pod.uid(), error, pod = pod.describe(), "cannot {action}, retrying");
        error.record(&self.kubelet.events, pod);
    }

    fn must_stop(&self, desired: &DesiredPod) -> bool {
        desired.gone || desired.pod.is_deleting() || desired.evict.is_some() || desired.pod.is_terminal()
    }

    async fn wait(&self) {
        let changed = self.changed.notified();
        match self.wake_at {
            None => changed.await,
            Some(at) => {
                let _ = tokio::time::timeout_at(at, changed).await;
            }
        }
    }

    fn wake_in(&mut self, wait: Duration) {
        self.wake_by(Instant::now() + wait);
    }

    fn wake_by(&mut self, at: Instant) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    fn wake_at_time(&mut self, at: Timestamp) {
        self.wake_in(Duration::try_from(at.duration_since(Timestamp::now())).unwrap_or_default());
    }

    /// Reads the pod's state from the runtime.
    async fn observe(&mut self, pod: &Pod) -> Result<(), SyncError> {
        let begun = Instant::now();
        let observed = crate::runtime::observe::observe(&*self.kubelet.runtime, pod.uid(), &self.runtime).await;
        let before = std::mem::replace(&mut self.runtime, observed.map_err(SyncError::Observe)?);
        if std::mem::replace(&mut self.has_observed, true) {
            let has_exited = &|id: &str| self.kubelet.pleg.has_exited(id);
            if let Some(at) = (Observation { pod, before: &before, begun, has_exited }).mark(&mut self.runtime) {
                self.wake_by(at);
            }
        }

        self.kubelet.pleg.oom_victims.mark(&mut self.runtime);
        self.kubelet.pleg.remember_all(pod.uid(), &self.runtime);
        if let Some(node_ip) = self.kubelet.config.node_ips.first() {
            self.runtime.prefer_family_of(*node_ip);
        }
        Ok(())
    }

    /// Computes the status and queues it for sending.
    fn report(&mut self, pod: &Arc<Pod>, terminating: bool, finished: bool) {
        let devices = self.kubelet.device_health(pod);
        let status = self.kubelet.probes.with_results(pod.uid(), |probes| {
            // Readiness probes may have changed it since the last report.
            let queued = self.kubelet.statuses.get(pod.uid());
            let inputs = crate::status::PodStatusInputs {
                runtime: &self.runtime,
                probes,
                waiting: &self.waiting,
                given: &self.given,
                resize: &self.resize,
                failure: self.failure.as_ref(),
                rejected: self.failure.is_some() && !self.admitted && self.runtime.sandboxes.is_empty(),
                node_ips: &self.kubelet.config.node_ips,
                recursive_read_only: self.recursive_read_only,
                devices: &devices,
                old: queued.as_ref().unwrap_or(&self.status),
                terminating,
                finished,
                now: Timestamp::now(),
            };
            let status = crate::status::generate(pod, &inputs);
            self.kubelet.statuses.set(pod, status.clone());
            status
        });
        crate::metrics::count_terminations(&self.status, &status);
        crate::metrics::measure_start(&self.status, &status);
        self.status = status;
    }
}
