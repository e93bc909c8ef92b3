//! The way from the kubelet to the rules: a pod starts only once its policies are in force.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::json;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{Notify, watch};

use crate::types::{Pod, PodIp};

/// Time for the rules of a pod. The kubelet tries again afterwards.
const LIMIT: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub enum GateError {
    #[error("the pod is not readable: {0}")]
    Pod(#[from] serde_json::Error),
    #[error("the pod's network policies are not in force after {} s", LIMIT.as_secs())]
    Slow,
}

/// This node's pods with their addresses. Clones share them.
#[derive(Clone, Default)]
pub struct LocalPodAddresses(Arc<SharedLocalPods>);

#[derive(Default)]
struct SharedLocalPods {
    pods: Mutex<LocalPods>,
    changed: Notify,
    /// The version whose rules are in force.
    in_force: watch::Sender<u64>,
}

#[derive(Default)]
struct LocalPods {
    by_uid: BTreeMap<String, Arc<Pod>>,
    /// Increases with every change.
    version: u64,
}

impl LocalPodAddresses {
    /// Registers a pod that has just got its addresses, and waits until its policies are in force.
    pub async fn enter(&self, pod: Value, addresses: &[IpAddr]) -> Result<(), GateError> {
        let mut pod: Pod = json::from_value(&pod)?;
        pod.status.pod_ips = addresses.iter().map(|ip| PodIp { ip: *ip }).collect();
        // First, so that the loop finds this pod waiting.
        let mut in_force = self.0.in_force.subscribe();
        let version = self.change(|pods| pods.insert(pod.metadata.uid.clone(), Arc::new(pod)));
        // The sender lives as long as the gate.
        let waited = tokio::time::timeout(LIMIT, in_force.wait_for(|reached| *reached >= version)).await;
        waited.map(drop).map_err(|_| GateError::Slow)
    }

    /// Forgets a pod.
    pub fn leave(&self, uid: &str) {
        self.change(|pods| pods.remove(uid));
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<String, Arc<Pod>>) -> Option<Arc<Pod>>) -> u64 {
        let mut pods = self.0.pods.lock();
        change(&mut pods.by_uid);
        pods.version += 1;
        self.0.changed.notify_one();
        pods.version
    }

    /// Returns after the next change, which may have happened before the call.
    pub(crate) async fn changed(&self) {
        self.0.changed.notified().await;
    }

    /// Returns all pods, and the version to report once their rules are in force.
    pub(crate) fn pods(&self) -> (BTreeMap<String, Arc<Pod>>, u64) {
        let pods = self.0.pods.lock();
        (pods.by_uid.clone(), pods.version)
    }

    /// Whether a pod waits for its rules.
    pub(crate) fn is_awaited(&self) -> bool {
        self.0.in_force.receiver_count() > 0
    }

    pub(crate) fn set_in_force(&self, version: u64) {
        self.0.in_force.send_replace(version);
    }
}
