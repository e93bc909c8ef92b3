//! NodeResourcesFit and NodeResourcesBalancedAllocation. Their scores are in `allocation`.
//! Follows `k8s.io/kubernetes/pkg/scheduler/framework/plugins/noderesources`.

use std::borrow::Cow;
use std::sync::Arc;

use super::ClusterDevices;
use super::allocation::{AllocationScore, BalancedAllocationScore};
use crate::cluster::{ClusterState, NodeIndex, NodeInfo};
use crate::configuration::arguments;
use crate::events::{ClusterEvent, ClusterEventKinds, EventSubject};
use crate::framework::{Filter, Plugin, PodRejection, Score, UnschedulableReason};
use crate::resources::Resources;
use crate::types::Pod;

const WAKES: ClusterEventKinds = ClusterEventKinds::NODE_ADDED
    .and(ClusterEventKinds::NODE_ALLOCATABLE)
    .and(ClusterEventKinds::POD_GONE)
    .and(ClusterEventKinds::POD_CHANGED)
    .and(ClusterEventKinds::CLASSES);

pub struct NodeResourcesFit(pub arguments::NodeResourcesFitArgs, pub ClusterDevices);

impl Plugin for NodeResourcesFit {
    fn name(&self) -> &'static str {
        "NodeResourcesFit"
    }

    fn wakes_on(&self) -> ClusterEventKinds {
        WAKES
    }

    /// A node helps only if the pod fits there without others.
    fn may_help(&self, pod: &Pod, event: &ClusterEvent, _: &ClusterState) -> bool {
        let EventSubject::Node(node) = &event.subject else { return true };
        let asked = pod.requests();
        let has = Resources::of_list(&node.status.allocatable);
        let other = |(name, amount): (&String, &i64)| {
            self.ignores(name) || self.1.has_class_for(name) || *amount <= has.other.get(name).copied().unwrap_or(0)
        };
        asked.cpu_milli <= has.cpu_milli
            && asked.memory <= has.memory
            && asked.ephemeral_storage <= has.ephemeral_storage
            && asked.other.iter().all(other)
    }

    fn pre_filter(&self, pod: &Arc<Pod>, _: &mut ClusterState) -> Result<Option<Box<dyn Filter>>, PodRejection> {
        let mut asked = pod.requests().clone();
        asked.other.retain(|name, _| !self.ignores(name));
        let claimable = asked.other.keys().filter(|name| self.1.has_class_for(name)).cloned().collect();
        Ok(Some(Box::new(FitFilter { asked, claimable })))
    }

    fn pre_score(&self, pod: &Arc<Pod>, _: &mut ClusterState, _: &[NodeIndex]) -> Option<Box<dyn Score>> {
        Some(Box::new(AllocationScore::new(&self.0, pod.requests())))
    }
}

impl NodeResourcesFit {
    /// Whether an extended resource is not checked.
    fn ignores(&self, name: &str) -> bool {
        name.split_once('/').is_some_and(|(group, _)| {
            self.0.ignored_resources.iter().any(|ignored| ignored == name)
                || self.0.ignored_groups.iter().any(|ignored| ignored == group)
        })
    }
}

struct FitFilter {
    asked: Resources,
    /// Extended resources that come from a DeviceClass on nodes that do not offer them.
    claimable: Vec<String>,
}

impl Filter for FitFilter {
    fn filter(&self, _: NodeIndex, node: &NodeInfo) -> Result<(), UnschedulableReason> {
        let asked = &self.asked;
        let has = &node.allocatable;
        let used = &node.requested;
        if node.pods.len() as i64 + 1 > has.pods {
            return Err(UnschedulableReason::new("Too many pods"));
        }
        short("cpu", asked.cpu_milli, has.cpu_milli, used.cpu_milli)?;
        short("memory", asked.memory, has.memory, used.memory)?;
        short("ephemeral-storage", asked.ephemeral_storage, has.ephemeral_storage, used.ephemeral_storage)?;
        for (name, amount) in &asked.other {
            let of = |resources: &Resources| resources.other.get(name).copied().unwrap_or(0);
            if of(has) > 0 || !self.claimable.contains(name) {
                short(name, *amount, of(has), of(used))?;
            }
        }
        Ok(())
    }
}

fn short(name: &str, asked: i64, has: i64, used: i64) -> Result<(), UnschedulableReason> {
    if asked == 0 || asked <= has - used {
        return Ok(());
    }
    let text: Cow<'static, str> = match name {
        "cpu" => "Insufficient cpu".into(),
        "memory" => "Insufficient memory".into(),
        name => format!("Insufficient {name}").into(),
    };
    // The request exceeds the whole node, so evicting pods does not help.
    Err(if asked > has { UnschedulableReason::unresolvable(text) } else { UnschedulableReason::new(text) })
}

/// Prefers nodes whose resources would be used about equally.
pub struct BalancedAllocation(pub arguments::WeightedResources);

impl Plugin for BalancedAllocation {
    fn name(&self) -> &'static str {
        "NodeResourcesBalancedAllocation"
    }

    fn wakes_on(&self) -> ClusterEventKinds {
        ClusterEventKinds::NONE
    }

    fn pre_score(&self, pod: &Arc<Pod>, _: &mut ClusterState, _: &[NodeIndex]) -> Option<Box<dyn Score>> {
        BalancedAllocationScore::new(&self.0, pod.requests()).map(|score| Box::new(score) as Box<dyn Score>)
    }
}
