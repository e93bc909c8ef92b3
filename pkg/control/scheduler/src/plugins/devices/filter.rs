//! Finds nodes that can use the devices of a pod's claims, or that have devices for them.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::node_selector::NodeSelector;
use device_allocation::{AllocationFailure, AllocationPlan, PlanError, SearchBudget};
use k8s_openapi::api::resource::v1::ResourceClaim;

use super::claims::{allocation, is_lost, is_usable_on, nodes};
use super::{ClusterDevices, DynamicResourcesCache};
use crate::cluster::{ClusterState, NodeIndex, NodeInfo};
use crate::events::ClusterEventKinds;
use crate::framework::{Filter, Plugin, PodRejection, UnschedulableReason};
use crate::types::{Node, Pod};

/// The number of devices that the search looks at for one node. Only claims with many equally bad choices need more.
pub const STEPS_PER_NODE: u32 = 20_000;
/// The same for all nodes together, which limits the delay of other pods.
const STEPS_PER_POD: u32 = 400_000;

pub struct DynamicResources {
    devices: ClusterDevices,
    binding_timeout: Duration,
}

impl DynamicResources {
    pub fn new(devices: &ClusterDevices, binding_timeout: Duration) -> Self {
        Self { devices: devices.clone(), binding_timeout }
    }
}

impl Plugin for DynamicResources {
    fn name(&self) -> &'static str {
        "DynamicResources"
    }

    fn wakes_on(&self) -> ClusterEventKinds {
        ClusterEventKinds::DEVICES
            .and(ClusterEventKinds::CLAIM)
            .and(ClusterEventKinds::POD_CHANGED)
            .and(ClusterEventKinds::NODE_ADDED)
            .and(ClusterEventKinds::NODE_LABELS)
            .and(ClusterEventKinds::NODE_ALLOCATABLE)
    }

    fn pre_filter(&self, pod: &Arc<Pod>, _: &mut ClusterState) -> Result<Option<Box<dyn Filter>>, PodRejection> {
        if !self.devices.concern(pod) {
            return Ok(None);
        }
        let known = self.devices.0.read();
        let claims = known.claims_of(pod)?;
        let extended = known.claimable(pod).next().map(|_| (pod.clone(), claims.open.clone()));
        let key = extended.as_ref().map(|_| super::extended::key(pod));
        if let Some(key) = key.filter(|key| known.claims.contains_key(key) || known.pending.contains_key(key)) {
            return Err(PodRejection(format!(
                "waiting for the removal of ResourceClaim {key}, which an earlier attempt created"
            )));
        }
        let plan = (!claims.open.is_empty()).then(|| known.plan(claims.open)).transpose()?;
        let places = claims.allocated.iter().filter_map(|claim| nodes(allocation(claim)?)).collect();
        let is_lost = claims.allocated.iter().any(|claim| is_lost(claim, self.binding_timeout));
        let steps = Cell::new(STEPS_PER_POD);
        Ok(Some(Box::new(DeviceNeeds { devices: self.devices.clone(), places, is_lost, plan, extended, steps })))
    }
}

struct DeviceNeeds {
    devices: ClusterDevices,
    /// The nodes on which the allocated devices can be used.
    places: Vec<NodeSelector>,
    /// Whether an allocated device cannot be used at all.
    is_lost: bool,
    /// The claims without devices.
    plan: Option<AllocationPlan>,
    /// The pod and those claims, if it needs another one for extended resources on some nodes.
    extended: Option<(Arc<Pod>, Vec<Arc<ResourceClaim>>)>,
    steps: Cell<u32>,
}

impl Filter for DeviceNeeds {
    fn filter(&self, _: NodeIndex, info: &NodeInfo) -> Result<(), UnschedulableReason> {
        let Some(node) = &info.node else { return Ok(()) };
        if self.is_lost || !self.places.iter().all(|nodes| is_usable_on(Some(nodes), node)) {
            return Err(UnschedulableReason::unresolvable("resourceclaim not available on the node"));
        }
        let known = self.devices.0.read();
        let with_extended = self.extended.as_ref().and_then(|(pod, open)| {
            let own = known.extended(pod, node)?.claim;
            Some(known.plan(open.iter().cloned().chain([own]).collect()))
        });
        let with_extended = with_extended.transpose().map_err(|error| UnschedulableReason::fatal(error.to_string()))?;
        let Some(plan) = with_extended.as_ref().or(self.plan.as_ref()) else { return Ok(()) };
        let all = self.steps.get();
        let mut steps = SearchBudget(all.min(STEPS_PER_NODE));
        let before = steps.0;
        let outcome = plan.allocate(&known.inventory, &known.usage, view(node), &mut steps);
        self.steps.set(all - (before - steps.0));
        outcome.map(drop).map_err(|failure| match failure {
            AllocationFailure::Selector(why) => UnschedulableReason::fatal(why),
            failure => UnschedulableReason::unresolvable(failure.to_string()),
        })
    }
}

/// The node as the allocation sees it.
pub fn view(node: &Node) -> device_allocation::Node<'_> {
    device_allocation::Node { name: &node.metadata.name, labels: &node.metadata.labels }
}

impl DynamicResourcesCache {
    pub fn plan(&self, claims: Vec<Arc<ResourceClaim>>) -> Result<AllocationPlan, PlanError> {
        AllocationPlan::new(claims, |name| self.classes.get(name).cloned(), &self.expressions)
    }
}
