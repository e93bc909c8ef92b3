//! The resources that the node has promised to its pods, and the resizes that wait for room.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kubelet_base::machine::NodeView;
use kubelet_base::pod::{PodExt as _, QosClass};
use kubelet_base::resources::pod_request_milli;
use parking_lot::Mutex;

use super::{RESIZABLE, is_same_size, with_resources};
use crate::admission::fits;

/// The reason why the node has not accepted a resize.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResizePendingReason {
    /// `Infeasible` if the node is too small, `Deferred` if other pods use the room.
    pub reason: &'static str,
    pub message: String,
}

#[derive(Default)]
pub struct PodAllocations(Mutex<AllocationTable>);

#[derive(Default)]
struct AllocationTable {
    /// A version of each pod with the resources that it may use, by UID.
    accepted: HashMap<String, Arc<Pod>>,
    /// Deferred resizes, oldest first.
    deferred: Vec<Arc<Pod>>,
}

impl PodAllocations {
    /// Registers a pod that is new to this kubelet. `in_force` returns it with the resources that it has now.
    pub fn enter(&self, uid: &str, in_force: impl FnOnce() -> Pod) {
        self.0.lock().accepted.entry(uid.to_owned()).or_insert_with(|| Arc::new(in_force()));
    }

    pub fn leave(&self, uid: &str) {
        let mut table = self.0.lock();
        table.accepted.remove(uid);
        table.deferred.retain(|pod| pod.uid() != uid);
    }

    /// The pod with the resources that it may use.
    pub fn accepted(&self, pod: &Arc<Pod>) -> Arc<Pod> {
        self.0.lock().accepted(pod)
    }

    /// The UIDs of the pods whose resizes wait for room.
    pub fn deferred(&self) -> Vec<String> {
        self.0.lock().deferred.iter().map(|pod| pod.uid().to_owned()).collect()
    }

    /// Whether the pod's spec asks for other resources than the accepted ones. Otherwise its resize no longer waits.
    pub fn is_asked_to_resize(&self, pod: &Arc<Pod>) -> bool {
        let mut table = self.0.lock();
        if table.accepted.get(pod.uid()).is_some_and(|accepted| !is_same_size(accepted, pod)) {
            return true;
        }
        table.accept(pod);
        false
    }

    /// Accepts the resources of the pod's spec if they fit beside the `active` pods, and no better resize does.
    pub fn resize(&self, pod: &Arc<Pod>, active: &[Arc<Pod>], node: &NodeView) -> Result<(), ResizePendingReason> {
        let mut table = self.0.lock();
        if let Err(failure) = fits(pod, &[], node) {
            table.deferred.retain(|other| other.uid() != pod.uid());
            return Err(ResizePendingReason { reason: "Infeasible", message: failure.message });
        }
        match table.deferred.iter_mut().find(|other| other.uid() == pod.uid()) {
            Some(place) => *place = pod.clone(),
            None => table.deferred.push(pod.clone()),
        }
        let room = |pod: &Arc<Pod>| {
            let others = active.iter().filter(|other| other.uid() != pod.uid());
            let others: Vec<Arc<Pod>> = others.map(|other| table.accepted(other)).collect();
            if table.grows(pod) { fits(pod, &others, node).map_err(|failure| failure.message) } else { Ok(()) }
        };
        let deferred = |message| ResizePendingReason { reason: "Deferred", message };
        room(pod).map_err(deferred)?;
        let best = table.deferred.iter().filter(|other| room(other).is_ok()).min_by_key(|other| table.rank(other));
        if best.is_some_and(|best| best.uid() != pod.uid()) {
            return Err(deferred("The resize of another pod on the node comes first".to_owned()));
        }
        table.accept(pod);
        Ok(())
    }
}

impl AllocationTable {
    fn accept(&mut self, pod: &Arc<Pod>) {
        self.deferred.retain(|other| other.uid() != pod.uid());
        self.accepted.insert(pod.uid().to_owned(), pod.clone());
    }

    fn accepted(&self, pod: &Arc<Pod>) -> Arc<Pod> {
        let Some(accepted) = self.accepted.get(pod.uid()).filter(|accepted| !is_same_size(accepted, pod)) else {
            return pod.clone();
        };
        let whole = accepted.pod_spec().resources.clone().unwrap_or_default();
        Arc::new(with_resources(pod, Some(whole), |container| {
            accepted.find_container(&container.name).map(|found| found.resources.unwrap_or_default())
        }))
    }

    fn grows(&self, pod: &Pod) -> bool {
        let Some(accepted) = self.accepted.get(pod.uid()) else { return true };
        RESIZABLE
            .iter()
            .any(|name| pod_request_milli(pod.pod_spec(), name) > pod_request_milli(accepted.pod_spec(), name))
    }

    /// Upstream's order: resizes that need no room, then by priority, then guaranteed pods. Of equals, the oldest.
    fn rank(&self, pod: &Pod) -> impl Ord + use<> {
        (self.grows(pod), Reverse(pod.pod_spec().priority.unwrap_or(0)), pod.qos_class() != QosClass::Guaranteed)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use kubelet_base::machine::NodeResources;

    fn pod(uid: &str, cpu: i32, priority: i32) -> Arc<Pod> {
        let container = json!({"name": "c", "resources": {"requests": {"cpu": cpu.to_string()}}});
        let pod = json!({"metadata": {"uid": uid}, "spec": {"priority": priority, "containers": [container]}});
        Arc::new(serde_json::from_value(pod).expect("a pod"))
    }

    #[test]
    fn deferred_resizes_take_no_room_and_go_by_priority() {
        let allocatable = NodeResources { cpu_milli: 10_000, memory: 0, ephemeral_storage: 0 };
        let node = NodeView { name: "n".into(), labels: [].into(), allocatable, max_pods: 10 };
        let all = PodAllocations::default();
        for pod in [pod("big", 6, 0), pod("low", 1, 0), pod("high", 1, 9)] {
            all.enter(pod.uid(), || (*pod).clone());
        }
        let big = pod("big", 6, 0);
        let low = pod("low", 6, 0);
        let high = pod("high", 6, 9);
        let outcome = |pod, active: &[Arc<Pod>]| all.resize(pod, active, &node).map_err(|pending| pending.reason);
        let active = [big.clone(), low.clone(), high.clone()];
        assert!(all.is_asked_to_resize(&low) && !all.is_asked_to_resize(&big));
        assert_eq!((outcome(&low, &active), outcome(&high, &active)), (Err("Deferred"), Err("Deferred")));
        assert_eq!(all.accepted(&low).spec, pod("low", 1, 0).spec);

        all.leave("big");
        let active = [low.clone(), high.clone()];
        assert_eq!(outcome(&low, &active), Err("Deferred"), "the other one comes first");
        assert_eq!((outcome(&high, &active), outcome(&low, &active)), (Ok(()), Err("Deferred")));
        assert_eq!(all.deferred(), ["low"]);
        let huge = pod("low", 11, 0);
        assert_eq!(outcome(&huge, &active), Err("Infeasible"));
        assert!(all.deferred().is_empty());
    }
}
