//! VolumeBinding: a pod needs a node that can reach its volumes, or for which they can be created.
//! Follows `k8s.io/kubernetes/pkg/scheduler/framework/plugins/volumebinding`.

use std::sync::Arc;

use super::Volumes;
use super::needs::Needs;
use crate::cluster::{Cluster, NodeIndex, NodeInfo};
use crate::events::Events;
use crate::framework::{Filter, Plugin, Reason, Rejection};
use crate::types::Pod;

pub struct VolumeBinding(pub Volumes);

impl Plugin for VolumeBinding {
    fn name(&self) -> &'static str {
        "VolumeBinding"
    }

    fn wakes_on(&self) -> Events {
        Events::VOLUMES.and(Events::CLAIM).and(Events::NODE_ADDED).and(Events::NODE_LABELS)
    }

    fn pre_filter(&self, pod: &Arc<Pod>, _: &mut Cluster) -> Result<Option<Box<dyn Filter>>, Rejection> {
        if pod.spec.volumes.is_empty() {
            return Ok(None);
        }
        let needs = Needs::of(&self.0.0.read(), pod).map_err(Rejection)?;
        Ok(needs.map(|needs| Box::new(needs) as Box<dyn Filter>))
    }
}

impl Filter for Needs {
    fn filter(&self, _: NodeIndex, info: &NodeInfo) -> Result<(), Reason> {
        let Some(node) = &info.node else { return Ok(()) };
        self.choose(node).map(drop).map_err(Reason::unresolvable)
    }
}
