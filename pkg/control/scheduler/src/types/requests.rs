//! The resources that a pod requests.
//! Follows <https://kubernetes.io/docs/concepts/workloads/pods/sidecar-containers/#resource-sharing-within-containers>.

use super::{Container, PodSpec};
use crate::resources::{ResourceList, Resources};

/// The assumed requests of a container without any when scoring nodes, so that such pods are spread as well.
const DEFAULT_CPU_MILLI: i64 = 100;
const DEFAULT_MEMORY_BYTES: i64 = 200 << 20;

impl Resources {
    /// A pod's request: the maximum of its running containers and of every initialisation step, plus the overhead.
    /// (KEP-753: a sidecar counts from its position among the init containers.)
    pub fn of_pod(spec: &PodSpec) -> Self {
        let mut running = Self::default();
        for container in &spec.containers {
            running.add(&Self::of_container(container));
        }
        let mut sidecars = Self::default();
        let mut initializing = Self::default();
        for container in &spec.init_containers {
            let mut step = Self::of_container(container);
            if container.restart_policy == "Always" {
                sidecars.add(&step);
                step = sidecars.clone();
            } else {
                step.add(&sidecars);
            }
            initializing.raise_to(&step);
        }
        running.add(&sidecars);
        running.raise_to(&initializing);
        if let Some(pod_level) = &spec.resources {
            running.replace(&Self::of_list(&pod_level.requests), &pod_level.requests);
        }
        running.add(&Self::of_list(&spec.overhead));
        running
    }

    fn of_container(container: &Container) -> Self {
        let requests = &container.resources.requests;
        let mut resources = Self::of_list(requests);
        if !requests.contains_key("cpu") {
            resources.scored_cpu_milli = DEFAULT_CPU_MILLI;
        }
        if !requests.contains_key("memory") {
            resources.scored_memory = DEFAULT_MEMORY_BYTES;
        }
        resources
    }

    /// Pod-level requests replace the containers' sums for the resources that they name.
    fn replace(&mut self, pod_level: &Self, named: &ResourceList) {
        if named.contains_key("cpu") {
            (self.cpu_milli, self.scored_cpu_milli) = (pod_level.cpu_milli, pod_level.cpu_milli);
        }
        if named.contains_key("memory") {
            (self.memory, self.scored_memory) = (pod_level.memory, pod_level.memory);
        }
        for (name, amount) in &pod_level.other {
            self.other.insert(name.clone(), *amount);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requests(spec: serde_json::Value) -> (i64, i64) {
        let spec: PodSpec = serde_json::from_value(spec).expect("a pod spec");
        let resources = Resources::of_pod(&spec);
        (resources.cpu_milli, resources.memory)
    }

    fn container(cpu: &str) -> serde_json::Value {
        serde_json::json!({"resources": {"requests": {"cpu": cpu, "memory": "1Mi"}}})
    }

    #[test]
    fn a_pod_asks_for_the_larger_of_running_and_initializing() {
        let mut sidecar = container("100m");
        sidecar["restartPolicy"] = "Always".into();
        let cases = [
            (serde_json::json!({"containers": [container("1"), container("500m")]}), 1500),
            (serde_json::json!({"containers": [container("1")], "initContainers": [container("3")]}), 3000),
            (serde_json::json!({"containers": [container("1")], "initContainers": [sidecar, container("500m")]}), 1100),
            (serde_json::json!({"containers": [container("1")], "initContainers": [sidecar, container("2")]}), 2100),
            (serde_json::json!({"containers": [container("1")], "overhead": {"cpu": "50m"}}), 1050),
            (serde_json::json!({"containers": [container("1")], "resources": {"requests": {"cpu": "2"}}}), 2000),
        ];
        for (spec, expected) in cases {
            assert_eq!(requests(spec.clone()).0, expected, "{spec}");
        }
    }

    #[test]
    fn a_container_without_requests_is_scored_with_defaults() {
        let spec: PodSpec = serde_json::from_value(serde_json::json!({"containers": [{}, {}]})).expect("a pod spec");
        let resources = Resources::of_pod(&spec);
        assert_eq!((resources.cpu_milli, resources.scored_cpu_milli, resources.scored_memory), (0, 200, 400 << 20));
    }
}
