//! Chooses the pods that make room for a critical pod which came without the scheduler. Pure.
//! Follows `k8s.io/kubernetes/pkg/kubelet/preemption`.

use std::cmp::Reverse;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kubelet_base::pod::{PodExt as _, QosClass};
use kubelet_base::resources::pod_request_milli;

/// Takes the pods out of `others` that must go so that `pod` fits beside the rest. Takes none if that would not help.
pub fn take_victims(pod: &Pod, others: &mut Vec<Arc<Pod>>, fits_beside: impl Fn(&[Arc<Pod>]) -> bool) -> Vec<Arc<Pod>> {
    if !pod.is_critical() || fits_beside(others) {
        return Vec::new();
    }

    let gives_way = |other: &Arc<Pod>| {
        !other.is_critical() || !other.is_static() && other.pod_spec().priority < pod.pod_spec().priority
    };
    let (mut candidates, mut staying): (Vec<_>, Vec<_>) = others.iter().cloned().partition(gives_way);
    if !fits_beside(&staying) {
        return Vec::new();
    }

    // Each pod stays if there is still room for it. Higher classes and larger pods are tried first.
    candidates.sort_by_key(|other| {
        let class = other.qos_class();
        let size = ["memory", "cpu"].map(|name| pod_request_milli(other.pod_spec(), name));
        Reverse((class == QosClass::Guaranteed, class == QosClass::Burstable, size))
    });
    let mut victims = Vec::new();
    for candidate in candidates {
        staying.push(candidate);
        if !fits_beside(&staying) {
            victims.extend(staying.pop());
        }
    }
    *others = staying;
    victims
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const CRITICAL: i32 = 2_000_000_000;

    fn pod(name: &str, priority: i32, cpus: &str) -> Arc<Pod> {
        let spec = json!({"priority": priority, "containers": [{"resources": {"requests": {"cpu": cpus}}}]});
        Arc::new(serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap())
    }

    #[test]
    fn only_the_pods_go_that_must() {
        let all = [pod("idle", 0, "0"), pod("small", 0, "1"), pod("large", 0, "3"), pod("dns", CRITICAL, "2")];
        for (priority, room, expected) in [
            (CRITICAL, 6, ""),
            (CRITICAL, 5, "small"),
            (CRITICAL, 4, "large"),
            (CRITICAL, 2, "large small"),
            (CRITICAL, 1, ""),
            (CRITICAL + 1000, 1, "large dns"),
            (1000, 5, ""),
        ] {
            let fits = |pods: &[Arc<Pod>]| {
                pods.iter().map(|pod| pod_request_milli(pod.pod_spec(), "cpu")).sum::<i64>() <= room * 1000
            };
            let victims = take_victims(&pod("new", priority, "1"), &mut all.to_vec(), fits);
            assert_eq!(victims.iter().map(|pod| pod.name()).collect::<Vec<_>>().join(" "), expected, "{room}");
        }
    }
}
