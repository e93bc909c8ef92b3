//! The kubelet's side of a pod's worker: the desired state, and the signals that wake the worker.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kubelet_base::pod::PodExt as _;
use kubelet_base::reasons::PodFailure;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The desired state of a pod.
#[derive(Clone)]
pub struct DesiredPod {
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

impl DesiredPod {
    /// Whether the server shows the pod as finished, and nobody asks for more. No server has a static pod.
    pub fn may_lose_worker(&self) -> bool {
        self.pod.is_terminal() && !self.pod.is_deleting() && !self.pod.is_static() && !self.gone && !self.returns
    }
}

/// The kubelet's handle to a worker.
pub struct WorkerHandle {
    pub desired: Arc<Mutex<DesiredPod>>,
    pub changed: Arc<Notify>,
    /// Triggered when the pod should stop; interrupts a running start.
    pub stop: CancellationToken,
    /// Triggered when all containers have stopped.
    pub ended: CancellationToken,
    /// Triggered after that, when the worker has tried to remove the volumes.
    pub freed: CancellationToken,
}

impl WorkerHandle {
    pub fn new(pod: Arc<Pod>) -> Self {
        let stop = CancellationToken::new();
        if pod.is_deleting() {
            stop.cancel();
        }
        let desired = DesiredPod { pod, gone: false, evict: None, returns: false, successor: None };
        Self {
            desired: Arc::new(Mutex::new(desired)),
            changed: Arc::default(),
            stop,
            ended: CancellationToken::new(),
            freed: CancellationToken::new(),
        }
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
    let old = &before.metadata;
    let new = &now.metadata;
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_echo_of_our_own_status_is_no_news() {
        let pod = |label: &str, conditions: Value, phase: &str| -> Pod {
            serde_json::from_value(json!({"metadata": {"name": "p", "labels": {"l": label}},
            "status": {"phase": phase, "conditions": conditions}}))
            .expect("a pod")
        };
        let ours = json!([{"type": "Ready", "status": "True"}]);
        let gate = json!([{"type": "example.com/gate", "status": "True"}]);
        let base = pod("a", json!([]), "Pending");
        assert!(!concerns_us(&base, &pod("a", ours, "Running")));
        assert!(concerns_us(&base, &pod("b", json!([]), "Pending")));
        assert!(concerns_us(&base, &pod("a", gate, "Pending")));
        assert!(concerns_us(&base, &pod("a", json!([]), "Failed")));
    }
}
