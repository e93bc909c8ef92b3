//! A pod's worker: one task that brings the running containers in line with the spec, step by step, and reports the
//! status.

mod error;
mod lifecycle;
mod resize;
#[cfg(test)]
mod resize_tests;
#[cfg(test)]
mod restart_tests;
mod sync;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::failures::warn_once;
use crate::kubelet::Kubelet;
use crate::objects::Objects;
use crate::pod::PodExt as _;
use crate::resize::{Given, Progress};
use crate::runtime::PodRuntimeStatus;
use crate::status::{PodFailure, Waiting};
use crate::volumes::PodVolumes;
use error::SyncError;

/// The desired state of a pod.
#[derive(Clone)]
pub struct Desired {
    pub pod: Arc<Pod>,
    /// The pod was removed from its source: stop it without reporting its status.
    pub gone: bool,
    /// Stop the pod with this reason and grace period, although nobody deleted it: the node evicts it.
    pub evict: Option<(PodFailure, Duration)>,
    /// The pod is stopped because the machine is shutting down, and will start again with it, so it has not failed.
    pub returns: bool,
    /// The pod is back at its source, as after a restore. A new worker runs it when this one has removed everything.
    pub successor: Option<Arc<Pod>>,
}

/// The kubelet's handle to a worker.
pub struct Handle {
    desired: Arc<Mutex<Desired>>,
    changed: Arc<Notify>,
    /// Triggered when the pod should stop; interrupts a running start.
    stop: CancellationToken,
    /// Triggered when all containers have stopped.
    ended: CancellationToken,
}

impl Handle {
    /// Starts a worker. `gone` is called when everything of the pod is removed.
    pub fn spawn(kubelet: Arc<Kubelet>, pod: Arc<Pod>, gone: impl FnOnce() + Send + 'static) -> Self {
        let changed = Arc::new(Notify::new());
        let desired = Arc::new(Mutex::new(Desired {
            pod: pod.clone(),
            gone: false,
            evict: None,
            returns: false,
            successor: None,
        }));
        let handle = Self {
            desired: desired.clone(),
            changed: changed.clone(),
            stop: CancellationToken::new(),
            ended: CancellationToken::new(),
        };
        let worker = Worker {
            objects: Objects::new(kubelet.informers.clone(), kubelet.given(pod.uid()), changed.clone()),
            kubelet: kubelet.clone(),
            desired,
            changed,
            stop: handle.stop.clone(),
            ended: handle.ended.clone(),
            runtime: PodRuntimeStatus::default(),
            waiting: HashMap::new(),
            status: pod.status.clone().unwrap_or_default(),
            failure: None,
            admitted: false,
            wake_at: None,
            failures: 0,
            given: Given::load(&kubelet.folders().pod(pod.uid())),
            volumes: PodVolumes::default(),
            recursive_read_only: false,
            resize: Progress::default(),
            starting: Arc::default(),
        };
        if pod.is_deleting() {
            handle.stop.cancel();
        }
        let shutdown = kubelet.shutdown.clone();
        kubelet.shutdown.spawn(async move {
            // Containers keep running when the kubelet stops; its next start finds them.
            if shutdown.race(worker.run()).await.is_some() {
                gone();
            }
        });
        handle
    }

    pub fn pod(&self) -> Arc<Pod> {
        self.desired.lock().pod.clone()
    }

    /// Whether the pod still holds its resources. The scheduler gives away those of a pod that has left the API, even
    /// if its containers are still stopping.
    pub fn is_active(&self) -> bool {
        !self.ended.is_cancelled() && !self.desired.lock().gone
    }

    pub fn ended(&self) -> CancellationToken {
        self.ended.clone()
    }

    pub fn update(&self, pod: Arc<Pod>) {
        let stop = pod.is_deleting();
        let mut desired = self.desired.lock();
        if desired.gone || desired.pod.is_deleting() && !stop {
            (desired.gone, desired.successor) = (true, Some(pod));
            return self.wake(true);
        }
        let before = std::mem::replace(&mut desired.pod, pod.clone());
        drop(desired);
        if concerns_us(&before, &pod) {
            self.wake(stop);
        }
    }

    pub fn successor(&self) -> Option<Arc<Pod>> {
        self.desired.lock().successor.clone()
    }

    pub fn remove(&self) {
        let mut desired = self.desired.lock();
        (desired.gone, desired.successor) = (true, None);
        self.wake(true);
    }

    /// `returns` means that the pod fails only if the machine's shutdown is cancelled.
    pub fn evict(&self, failure: PodFailure, grace: Duration, returns: bool) {
        let mut desired = self.desired.lock();
        if desired.evict.is_none() {
            desired.evict = Some((failure, grace));
            desired.returns = returns;
        }
        drop(desired);
        self.wake(true);
    }

    /// Wakes the worker, because something about the pod has changed.
    pub fn notify(&self) {
        self.changed.notify_one();
    }

    fn wake(&self, stop: bool) {
        if stop {
            self.stop.cancel();
        }
        self.changed.notify_one();
    }
}

/// False if only the status changed that we sent ourselves.
fn concerns_us(before: &Pod, now: &Pod) -> bool {
    let claims = |pod: &Pod| pod.status.as_ref().and_then(|status| status.resource_claim_statuses.clone());
    let of_others = |pod: &Pod| {
        let conditions = pod.status.iter().flat_map(|s| s.conditions.iter().flatten());
        let foreign = conditions.filter(|c| !crate::status::conditions::OWNED.contains(&c.type_.as_str()));
        foreign.map(|c| (c.type_.clone(), c.status.clone())).collect::<Vec<_>>()
    };
    let (old, new) = (&before.metadata, &now.metadata);
    before.spec != now.spec
        || old.generation != new.generation
        || old.labels != new.labels
        || old.annotations != new.annotations
        || old.finalizers != new.finalizers
        || old.deletion_timestamp != new.deletion_timestamp
        || old.deletion_grace_period_seconds != new.deletion_grace_period_seconds
        || before.is_terminal() != now.is_terminal()
        || of_others(before) != of_others(now)
        || claims(before) != claims(now)
}

struct Worker {
    kubelet: Arc<Kubelet>,
    desired: Arc<Mutex<Desired>>,
    changed: Arc<Notify>,
    stop: CancellationToken,
    ended: CancellationToken,
    objects: Objects,
    volumes: PodVolumes,
    /// Whether the runtime supports recursive read-only mounts; determined once a container requests one.
    recursive_read_only: bool,
    runtime: PodRuntimeStatus,
    waiting: HashMap<String, Waiting>,
    status: PodStatus,
    failure: Option<PodFailure>,
    admitted: bool,
    /// The next time to wake up without an event.
    wake_at: Option<Instant>,
    /// The number of consecutive failed syncs.
    failures: u32,
    /// The resources of running containers.
    given: Given,
    resize: Progress,
    /// Held while the runtime starts a container.
    starting: Arc<tokio::sync::Mutex<()>>,
}

/// The delay after a failed sync (the runtime is unavailable, a volume is not ready), which grows with each failure.
/// Objects that the pod refers to are watched, so the wait often ends early.
const RETRY: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(8);

/// The result of a sync.
enum Next {
    Wait,
    /// The pod must be stopped: it finished, failed, or exceeded its deadline.
    Stop,
}

impl Worker {
    async fn run(mut self) {
        let mut interrupted = false;
        loop {
            let desired = self.desired.lock().clone();
            if self.must_stop(&desired) {
                break;
            }
            self.wake_at = None;
            let stop = self.stop.clone();
            // A pod that is deleted while it starts must not wait for the start.
            match stop.run_until_cancelled(self.sync(&desired.pod)).await {
                None => {
                    interrupted = true;
                    break;
                }
                Some(Ok(Next::Stop)) => break,
                Some(Ok(Next::Wait)) => self.failures = 0,
                Some(Err(error)) => {
                    warn_once!(desired.pod.uid(), error, pod = desired.pod.describe(), "cannot sync pod, retrying");
                    self.wake_in((RETRY * 2u32.saturating_pow(self.failures)).min(RETRY_MAX));
                    self.failures = self.failures.saturating_add(1).min(8);
                }
            }
            self.wait().await;
        }
        self.terminate().await;
        self.ended.cancel();
        let uid = self.desired.lock().pod.uid().to_owned();
        self.kubelet.allocations.leave(&uid);
        self.kubelet.retry_resizes(&uid);
        self.wait_for_deletion().await;
        self.clean_up(interrupted).await;
    }

    fn must_stop(&self, desired: &Desired) -> bool {
        desired.gone || desired.pod.is_deleting() || desired.evict.is_some() || desired.pod.is_terminal()
    }

    async fn wait(&self) {
        let changed = self.changed.notified();
        match self.wake_at {
            None => changed.await,
            Some(at) => {
                let _ = tokio::time::timeout_at(at.into(), changed).await;
            }
        }
    }

    fn wake_in(&mut self, wait: Duration) {
        let at = Instant::now() + wait;
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    fn wake_at_time(&mut self, at: Timestamp) {
        self.wake_in(Duration::try_from(at.duration_since(Timestamp::now())).unwrap_or_default());
    }

    /// Reads the pod's state from the runtime.
    async fn observe(&mut self, pod: &Pod) -> Result<(), SyncError> {
        let observed = crate::runtime::observe::observe(&*self.kubelet.runtime, pod.uid(), &self.runtime).await;
        self.runtime = observed.map_err(SyncError::Observe)?;
        self.kubelet.pleg.remember_all(pod.uid(), &self.runtime);
        if let Some(node_ip) = self.kubelet.config.node_ips.first() {
            self.runtime.prefer_family_of(*node_ip);
        }
        Ok(())
    }

    /// Computes the status and queues it for sending.
    fn report(&mut self, pod: &Arc<Pod>, terminating: bool, finished: bool) {
        let probes = self.kubelet.probes.results(pod.uid());
        let devices = self.kubelet.device_health(pod);
        let inputs = crate::status::Inputs {
            runtime: &self.runtime,
            probes: &probes,
            waiting: &self.waiting,
            given: &self.given,
            resize: &self.resize,
            failure: self.failure.as_ref(),
            rejected: self.failure.is_some() && !self.admitted && self.runtime.sandboxes.is_empty(),
            node_ips: &self.kubelet.config.node_ips,
            recursive_read_only: self.recursive_read_only,
            devices: &devices,
            old: &self.status,
            terminating,
            finished,
            now: Timestamp::now(),
        };
        let status = crate::status::generate(pod, &inputs);
        crate::metrics::count_terminations(&self.status, &status);
        self.status = status;
        self.kubelet.statuses.set(pod, self.status.clone());
    }
}
