//! VolumeZone: a volume with zone labels is usable only from nodes of its zone.
//! Follows `k8s.io/kubernetes/pkg/scheduler/framework/plugins/volumezone`.

use std::sync::Arc;

use client::ObjectKey;
use volume_binding::Volume;

use super::ClusterVolumes;
use crate::cluster::{ClusterState, NodeIndex, NodeInfo};
use crate::events::ClusterEventKinds;
use crate::framework::{Filter, Plugin, PodRejection, UnschedulableReason};
use crate::types::{Node, Pod};

/// Old zone labels of volumes, and the current names on nodes.
const ZONES: [(&str, &str); 4] = [
    ("topology.kubernetes.io/zone", "topology.kubernetes.io/zone"),
    ("topology.kubernetes.io/region", "topology.kubernetes.io/region"),
    ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
    ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
];

pub struct VolumeZone(pub ClusterVolumes);

impl Plugin for VolumeZone {
    fn name(&self) -> &'static str {
        "VolumeZone"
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
        let known = self.0.0.read();
        let volume_of = |(key, _): (ObjectKey, bool)| known.volumes.get(&known.claims.get(&key)?.volume).cloned();
        let has_zone = |volume: &Arc<Volume>| ZONES.iter().any(|(key, _)| volume.label(key).is_some());
        let volumes: Vec<Arc<Volume>> = pod.claims().filter_map(volume_of).filter(has_zone).collect();
        Ok((!volumes.is_empty()).then(|| Box::new(VolumeZoneFilter(volumes)) as Box<dyn Filter>))
    }
}

struct VolumeZoneFilter(Vec<Arc<Volume>>);

impl Filter for VolumeZoneFilter {
    fn filter(&self, _: NodeIndex, info: &NodeInfo) -> Result<(), UnschedulableReason> {
        match &info.node {
            Some(node) if !self.0.iter().all(|volume| is_in_zone(volume, node)) => {
                Err(UnschedulableReason::unresolvable("node(s) had no available volume zone"))
            }
            _ => Ok(()),
        }
    }
}

/// The label of a volume in several zones lists them, separated by two underscores. A node without zone labels matches
/// every zone.
fn is_in_zone(volume: &Volume, node: &Node) -> bool {
    let own = |(key, today): &(&str, &str)| node.label(key).or(node.label(today));
    if !ZONES.iter().any(|zone| own(zone).is_some()) {
        return true;
    }
    ZONES.iter().all(|zone| match volume.label(zone.0) {
        Some(zones) => own(zone).is_some_and(|own| zones.split("__").any(|one| one == own)),
        None => true,
    })
}
