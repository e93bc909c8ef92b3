//! SparePods: a spare stays away from the nodes of its original and of that pod's earlier spares.
//!
//! Those nodes are lost, but their taints are not enough. The spare may tolerate them, or reach the scheduler before they
//! do, because nodes and pods come through separate watches.

use std::sync::Arc;

use crate::cluster::{ClusterState, NodeIndex, NodeInfo};
use crate::events::{ClusterEvent, ClusterEventKinds, EventSubject};
use crate::framework::{Filter, Plugin, PodRejection, UnschedulableReason};
use crate::types::Pod;

pub struct SparePods;

impl Plugin for SparePods {
    fn name(&self) -> &'static str {
        "SparePods"
    }

    fn wakes_on(&self) -> ClusterEventKinds {
        // A pod is placed again when its deletion begins.
        ClusterEventKinds::NODE_ADDED.and(ClusterEventKinds::POD_GONE).and(ClusterEventKinds::POD_PLACED)
    }

    fn may_help(&self, pod: &Pod, event: &ClusterEvent, _: &ClusterState) -> bool {
        let EventSubject::Pod(other) = &event.subject else { return true };
        replaces(pod, other)
    }

    fn pre_filter(&self, pod: &Arc<Pod>, cluster: &mut ClusterState) -> Result<Option<Box<dyn Filter>>, PodRejection> {
        if !has_original(pod, cluster) {
            return Ok(None);
        }
        let nodes = cluster.replaced.of(pod).iter().map(|other| other.node).collect();
        Ok(Some(Box::new(LostNodesFilter(nodes))))
    }
}

/// Whether the pod is a spare. Without its original, it is an ordinary replica.
pub fn has_original(pod: &Pod, cluster: &ClusterState) -> bool {
    cluster.replaced.of(pod).iter().any(|other| other.is_original && cluster.node(other.node).is_some())
}

/// Whether `other` is the spare's original, or another spare for it.
fn replaces(spare: &Pod, other: &Pod) -> bool {
    spare.spare_for().is_some_and(|original| other.metadata.name == original || other.spare_for() == Some(original))
        && other.metadata.namespace == spare.metadata.namespace
}

struct LostNodesFilter(Vec<NodeIndex>);

impl Filter for LostNodesFilter {
    fn filter(&self, index: NodeIndex, _: &NodeInfo) -> Result<(), UnschedulableReason> {
        if self.0.contains(&index) {
            return Err(UnschedulableReason::unresolvable("node(s) had a pod that this spare replaces"));
        }
        Ok(())
    }

    fn is_local(&self) -> bool {
        false
    }
}
