//! The resources that a pod requests, by the rules of `pod_rules`.

use apimachinery::quantity::{Quantity, QuantityFormat};
use compact_str::CompactString;
use pod_rules::Requirement::Requests;
use pod_rules::{
    ContainerResourceStatus, ContainerResources, PodResources, Requirements, ResourceStatus, is_infeasible_resize,
};
use serde::Deserialize;

use super::{Container, CreatedClaim, PodSpec, PodStatus, ResourceRequirements};
use crate::resources::{ResourceList, Resources};

/// The assumed requests of a container without any when scoring nodes, so that such pods are spread as well.
const DEFAULT_CPU_MILLI: i64 = 100;
const DEFAULT_MEMORY_BYTES: i64 = 200 << 20;

/// A pod's status as decoded. The scheduler keeps the resources in it only during a resize.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct DecodedStatus {
    phase: String,
    nominated_node_name: String,
    start_time: String,
    resource_claim_statuses: Vec<CreatedClaim>,
    conditions: Vec<PodCondition>,
    init_container_statuses: Vec<ContainerStatus>,
    container_statuses: Vec<ContainerStatus>,
    resources: ResourceRequirements,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodCondition {
    r#type: CompactString,
    reason: CompactString,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ContainerStatus {
    name: CompactString,
    allocated_resources: ResourceList,
    resources: ResourceRequirements,
}

impl DecodedStatus {
    pub(super) fn into_status(self, spec: &PodSpec) -> PodStatus {
        PodStatus {
            held_while_resizing: self.held_while_resizing(spec).map(Box::new),
            phase: self.phase,
            nominated_node_name: self.nominated_node_name,
            start_time: self.start_time,
            is_preempted: self.conditions.iter().any(|it| it.reason == "PreemptionByScheduler"),
            resource_claim_statuses: self.resource_claim_statuses,
        }
    }

    fn held_while_resizing(&self, spec: &PodSpec) -> Option<Resources> {
        if self.container_statuses.is_empty() {
            return None;
        }

        let statuses = self.init_container_statuses.iter().chain(&self.container_statuses);
        let containers = statuses.map(|status| ContainerResourceStatus {
            name: &status.name,
            allocated: borrow_list(&status.allocated_resources),
            applied: borrow_requests(&status.resources),
        });
        let status = ResourceStatus {
            containers: containers.collect(),
            pod_level: borrow_requests(&self.resources),
            is_infeasible: self.conditions.iter().any(|it| is_infeasible_resize(&it.r#type, &it.reason)),
        };

        let held = status.held_while_resizing(&borrow_spec(spec), Requests)?;
        Some(Resources::of_amounts(&held))
    }
}

impl Resources {
    pub fn of_pod(spec: &PodSpec) -> Self {
        let pod = borrow_spec(spec);
        let scored = |name, assumed| pod.total_assuming(Requests, name, Some(assumed)).unwrap_or_default();
        Self {
            scored_cpu_milli: scored("cpu", Quantity::from_milli(DEFAULT_CPU_MILLI, QuantityFormat::DecimalSi))
                .milli_value(),
            scored_memory: scored("memory", Quantity::new(DEFAULT_MEMORY_BYTES, QuantityFormat::DecimalSi)).value(),
            ..Self::of_amounts(&pod.totals(Requests))
        }
    }
}

fn borrow_spec(spec: &PodSpec) -> PodResources<'_> {
    PodResources {
        init_containers: spec.init_containers.iter().map(borrow_container).collect(),
        containers: spec.containers.iter().map(borrow_container).collect(),
        pod_level: spec.resources.as_ref().map(borrow_requests).unwrap_or_default(),
        overhead: borrow_list(&spec.overhead),
        defaults_requests: false,
    }
}

fn borrow_container(container: &Container) -> ContainerResources<'_> {
    let Container { name, restart_policy, resources, .. } = container;
    ContainerResources { name, restart_policy: Some(restart_policy), resources: borrow_requests(resources) }
}

fn borrow_requests(resources: &ResourceRequirements) -> Requirements<'_> {
    Requirements { requests: borrow_list(&resources.requests), ..Requirements::default() }
}

fn borrow_list(list: &ResourceList) -> pod_rules::ResourceList<'_> {
    pod_rules::ResourceList::from_typed(Some(list))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::types::Pod;

    #[test]
    fn a_smaller_request_counts_once_the_node_has_applied_it() {
        let pod = |applied: &str| -> Pod {
            let container = |cpu: &str| json!({"name": "a", "resources": {"requests": {"cpu": cpu}}});
            let status = json!({"containerStatuses": [container(applied)]});
            serde_json::from_value(json!({"metadata": {}, "spec": {"containers": [container("1")]}, "status": status}))
                .expect("a pod")
        };
        let [resizing, resized] = ["3", "1"].map(pod);
        assert_eq!((resizing.requests().cpu_milli, resized.requests().cpu_milli), (3000, 1000));
        assert!(resizing.gives_way_to_others(&resized));
    }

    #[test]
    fn a_container_without_requests_is_scored_with_defaults() {
        let spec: PodSpec = serde_json::from_value(json!({"containers": [{}, {}]})).expect("a pod spec");
        let resources = Resources::of_pod(&spec);
        assert_eq!((resources.cpu_milli, resources.scored_cpu_milli, resources.scored_memory), (0, 200, 400 << 20));
    }
}
