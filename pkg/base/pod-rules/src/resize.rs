//! The resources that a pod holds during a resize (KEP-1287).
//!
//! A resize has three stages: the spec asks, the kubelet allocates, and the runtime applies. The pod holds the largest
//! amount of these, so nothing is free before the last one.

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

use crate::resource_list::{Amounts, Requirement, Requirements, ResourceList};
use crate::resources::PodResources;

/// Whether this condition of a pod says that its node will never grant the spec's resources.
pub fn is_infeasible_resize(condition_type: &str, reason: &str) -> bool {
    condition_type == "PodResizePending" && reason == "Infeasible"
}

#[derive(Clone, Copy, Debug)]
pub struct ContainerResourceStatus<'a> {
    pub name: &'a str,
    /// `allocatedResources`
    pub allocated: ResourceList<'a>,
    /// `resources`
    pub applied: Requirements<'a>,
}

/// The fields of a pod's status that concern resources.
#[derive(Clone, Debug, Default)]
pub struct ResourceStatus<'a> {
    /// Init containers and main containers.
    pub containers: Vec<ContainerResourceStatus<'a>>,
    /// `status.resources`
    pub pod_level: Requirements<'a>,
    pub is_infeasible: bool,
}

impl<'a> ResourceStatus<'a> {
    pub fn from_json(pod: &'a Value) -> Self {
        let statuses =
            pod.array_at("status/initContainerStatuses").iter().chain(pod.array_at("status/containerStatuses"));
        let containers = statuses.map(|status| ContainerResourceStatus {
            name: status.str_at("name"),
            allocated: ResourceList::from_json(status.get("allocatedResources")),
            applied: Requirements::from_json(status.get("resources")),
        });
        let mut conditions = pod.array_at("status/conditions").iter();

        Self {
            containers: containers.collect(),
            pod_level: Requirements::from_json(pod.at("status/resources")),
            is_infeasible: conditions.any(|it| is_infeasible_resize(it.str_at("type"), it.str_at("reason"))),
        }
    }

    /// The totals that the scheduler and quotas count for the pod.
    pub fn held(&self, spec: &PodResources<'a>, requirement: Requirement) -> Amounts {
        self.held_while_resizing(spec, requirement).unwrap_or_else(|| spec.totals(requirement))
    }

    /// Like [`Self::held`], but `None` if the status agrees with the spec.
    pub fn held_while_resizing(&self, spec: &PodResources<'a>, requirement: Requirement) -> Option<Amounts> {
        let stages = [
            self.stage(spec, |status| status.allocated.or(status.applied.requests)),
            self.stage(spec, |status| status.applied.requests.or(status.allocated)),
        ];
        if stages.iter().all(|stage| stage == spec) {
            return None;
        }

        let mut held = if self.is_infeasible { Amounts::new() } else { spec.totals(requirement) };
        for (name, amount) in stages.iter().flat_map(|stage| stage.totals(requirement)) {
            let largest = held.entry(name).or_insert(amount);
            *largest = amount.max(*largest);
        }
        Some(held)
    }

    /// The spec with the amounts that the status reports.
    fn stage(
        &self,
        spec: &PodResources<'a>,
        requests: fn(&ContainerResourceStatus<'a>) -> ResourceList<'a>,
    ) -> PodResources<'a> {
        let replace = |own: &mut Requirements<'a>, requests: ResourceList<'a>, limits: ResourceList<'a>| {
            *own = Requirements { requests: requests.or(own.requests), limits: limits.or(own.limits) };
        };

        let mut stage = spec.clone();
        for container in stage.init_containers.iter_mut().chain(&mut stage.containers) {
            if let Some(status) = self.containers.iter().find(|status| status.name == container.name) {
                replace(&mut container.resources, requests(status), status.applied.limits);
            }
        }
        if spec.pod_level != Requirements::default() {
            replace(&mut stage.pod_level, self.pod_level.requests, self.pod_level.limits);
        }
        stage
    }
}
