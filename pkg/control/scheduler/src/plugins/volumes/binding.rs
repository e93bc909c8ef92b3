//! VolumeBinding: a pod needs a node that can reach its volumes, or for which they can be created.
//! Follows `k8s.io/kubernetes/pkg/scheduler/framework/plugins/volumebinding`.

use std::sync::Arc;

use super::ClusterVolumes;
use super::needs::VolumeNeeds;
use crate::cluster::{ClusterState, NodeIndex, NodeInfo};
use crate::events::ClusterEventKinds;
use crate::framework::{Filter, Plugin, PodRejection, UnschedulableReason};
use crate::types::Pod;

pub struct VolumeBinding(pub ClusterVolumes);

impl Plugin for VolumeBinding {
    fn name(&self) -> &'static str {
        "VolumeBinding"
    }

    fn wakes_on(&self) -> ClusterEventKinds {
        ClusterEventKinds::VOLUMES
            .and(ClusterEventKinds::CLAIM)
            .and(ClusterEventKinds::NODE_ADDED)
            .and(ClusterEventKinds::NODE_LABELS)
    }

    fn pre_filter(&self, pod: &Arc<Pod>, _: &mut ClusterState) -> Result<Option<Box<dyn Filter>>, PodRejection> {
        if pod.spec.volumes.is_empty() {
            return Ok(None);
        }
        let needs = VolumeNeeds::of(&self.0.0.read(), pod).map_err(PodRejection)?;
        Ok(needs.map(|needs| Box::new(needs) as Box<dyn Filter>))
    }
}

impl Filter for VolumeNeeds {
    fn filter(&self, _: NodeIndex, info: &NodeInfo) -> Result<(), UnschedulableReason> {
        let Some(node) = &info.node else { return Ok(()) };
        self.choose(node).map(drop)
    }
}
