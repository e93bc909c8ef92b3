//! The total requests and limits of a pod, and its QoS class.
//! See <https://kubernetes.io/docs/concepts/workloads/pods/sidecar-containers/#resource-sharing-within-containers>.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt as _;
use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::{Container, PodSpec};
use serde_json::{Map, Value};

use crate::resource_list::Requirement::{Limits, Requests};
use crate::resource_list::{Amounts, Requirement, Requirements, ResourceList};

/// Whether an init container with this `restartPolicy` keeps running beside the later containers.
pub fn is_sidecar(restart_policy: Option<&str>) -> bool {
    restart_policy == Some("Always")
}

/// The quality-of-service class of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QosClass {
    Guaranteed,
    Burstable,
    BestEffort,
}

impl QosClass {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Guaranteed => "Guaranteed",
            Self::Burstable => "Burstable",
            Self::BestEffort => "BestEffort",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ContainerResources<'a> {
    pub name: &'a str,
    pub restart_policy: Option<&'a str>,
    pub resources: Requirements<'a>,
}

/// The fields of a pod's spec that concern resources, borrowed from any form of the pod.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodResources<'a> {
    pub init_containers: Vec<ContainerResources<'a>>,
    pub containers: Vec<ContainerResources<'a>>,
    /// `spec.resources`
    pub pod_level: Requirements<'a>,
    pub overhead: ResourceList<'a>,
    /// A limit counts as the request where that is missing. The API server fills those in, but never sees a static pod.
    pub defaults_requests: bool,
}

impl<'a> PodResources<'a> {
    pub fn from_json(pod: &'a Value) -> Self {
        pod.get("spec").and_then(Value::as_object).map(Self::from_json_spec).unwrap_or_default()
    }

    pub fn from_json_spec(spec: &'a Map<String, Value>) -> Self {
        let read = |container: &'a Value| ContainerResources {
            name: container.str_at("name"),
            restart_policy: container.get("restartPolicy").and_then(Value::as_str),
            resources: Requirements::from_json(container.get("resources")),
        };
        let list = |name: &str| spec.get(name).and_then(Value::as_array).into_iter().flatten().map(read).collect();

        Self {
            init_containers: list("initContainers"),
            containers: list("containers"),
            pod_level: Requirements::from_json(spec.get("resources")),
            overhead: ResourceList::from_json(spec.get("overhead")),
            defaults_requests: false,
        }
    }

    pub fn from_spec(spec: &'a PodSpec) -> Self {
        let read = |container: &'a Container| ContainerResources {
            name: &container.name,
            restart_policy: container.restart_policy.as_deref(),
            resources: Requirements::from_typed(container.resources.as_ref()),
        };

        Self {
            init_containers: spec.init_containers.iter().flatten().map(read).collect(),
            containers: spec.containers.iter().map(read).collect(),
            pod_level: Requirements::from_typed(spec.resources.as_ref()),
            overhead: ResourceList::from_typed(spec.overhead.as_ref()),
            defaults_requests: true,
        }
    }

    /// The pod's own amount, or else that of its containers, plus the overhead.
    pub fn total(&self, requirement: Requirement, name: &str) -> Option<Quantity> {
        self.total_assuming(requirement, name, None)
    }

    /// Like [`Self::total`], with `assumed` for each container that has no amount.
    pub fn total_assuming(&self, requirement: Requirement, name: &str, assumed: Option<Quantity>) -> Option<Quantity> {
        let total = self.pod_level.list(requirement).get(name).or_else(|| self.peak(requirement, name, assumed));
        let is_unlimited = requirement == Limits && total.is_none_or(|total| total.is_zero());
        if is_unlimited { total } else { sum(total, self.overhead.get(name)) }
    }

    pub fn totals(&self, requirement: Requirement) -> Amounts {
        self.for_each_name(&|name| self.total(requirement, name))
    }

    /// The most that the containers need at one time, without the pod's own amount and the overhead.
    pub fn containers_total(&self, requirement: Requirement, name: &str) -> Option<Quantity> {
        self.peak(requirement, name, None)
    }

    pub fn containers_totals(&self, requirement: Requirement) -> Amounts {
        self.for_each_name(&|name| self.containers_total(requirement, name))
    }

    /// The limit for the pod's cgroup. It has one if the pod or each of its containers has one.
    pub fn enforced_limit(&self, name: &str) -> Option<Quantity> {
        let is_limited = |resources: &Requirements<'_>| self.positive(resources, Limits, name).is_some();
        let has_limit = is_limited(&self.pod_level) || self.of_containers().all(is_limited);
        self.total(Limits, name).filter(|limit| has_limit && !limit.is_zero())
    }

    pub fn qos_class(&self) -> QosClass {
        let has_own = self.pod_level != Requirements::default();
        let counted: Vec<_> = if has_own { vec![&self.pod_level] } else { self.of_containers().collect() };

        let mut has_any = false;
        let mut is_guaranteed = true;
        for resources in counted {
            for name in ["cpu", "memory"] {
                let [request, limit] = [Requests, Limits].map(|list| self.positive(resources, list, name));
                has_any |= request.or(limit).is_some();
                is_guaranteed &= limit.is_some() && request == limit;
            }
        }

        match (has_any, is_guaranteed) {
            (false, _) => QosClass::BestEffort,
            (true, true) => QosClass::Guaranteed,
            (true, false) => QosClass::Burstable,
        }
    }

    /// Each init container runs beside the sidecars before it, and the main containers beside all sidecars.
    fn peak(&self, requirement: Requirement, name: &str, assumed: Option<Quantity>) -> Option<Quantity> {
        let of = |container: &ContainerResources<'_>| self.amount(&container.resources, requirement, name).or(assumed);

        let mut sidecars = None;
        let mut initializing = None;
        for container in &self.init_containers {
            let step = sum(of(container), sidecars);
            initializing = step.max(initializing);
            if is_sidecar(container.restart_policy) {
                sidecars = step;
            }
        }

        let main = self.containers.iter().map(of).fold(None, sum);
        initializing.max(sum(main, sidecars))
    }

    fn amount(&self, resources: &Requirements<'_>, requirement: Requirement, name: &str) -> Option<Quantity> {
        match resources.list(requirement).get(name) {
            None if self.defaults_requests => resources.limits.get(name),
            amount => amount,
        }
    }

    fn positive(&self, resources: &Requirements<'_>, requirement: Requirement, name: &str) -> Option<Quantity> {
        self.amount(resources, requirement, name).filter(|amount| *amount > Quantity::ZERO)
    }

    fn of_containers(&self) -> impl Iterator<Item = &Requirements<'a>> {
        self.init_containers.iter().chain(&self.containers).map(|container| &container.resources)
    }

    fn for_each_name(&self, amount: &dyn Fn(&str) -> Option<Quantity>) -> Amounts {
        let lists = self.of_containers().chain([&self.pod_level]).flat_map(|own| [own.requests, own.limits]);
        let names: BTreeSet<&str> = lists.chain([self.overhead]).flat_map(ResourceList::names).collect();
        names.into_iter().filter_map(|name| Some((name.to_owned(), amount(name)?))).collect()
    }
}

fn sum(left: Option<Quantity>, right: Option<Quantity>) -> Option<Quantity> {
    match (left, right) {
        (Some(left), Some(right)) => Some(left + right),
        _ => left.or(right),
    }
}
