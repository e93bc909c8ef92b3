//! NodeVolumeLimits: a node supports a limited number of volumes per CSI driver.
//! Follows `k8s.io/kubernetes/pkg/scheduler/framework/plugins/nodevolumelimits`.

use std::collections::HashSet;
use std::sync::Arc;

use compact_str::CompactString;

use super::needs::{Attached, attached};
use super::{ClusterVolumes, VolumeBindingCache};
use crate::cluster::{ClusterState, NodeIndex, NodeInfo};
use crate::events::{ClusterEvent, ClusterEventKinds, EventSubject};
use crate::framework::{Filter, Plugin, PodRejection, UnschedulableReason};
use crate::types::Pod;

pub struct NodeVolumeLimits(pub ClusterVolumes);

impl Plugin for NodeVolumeLimits {
    fn name(&self) -> &'static str {
        "NodeVolumeLimits"
    }

    fn wakes_on(&self) -> ClusterEventKinds {
        ClusterEventKinds::VOLUME_LIMITS
            .and(ClusterEventKinds::POD_GONE)
            .and(ClusterEventKinds::NODE_ADDED)
            .and(ClusterEventKinds::CLAIM)
    }

    fn may_help(&self, _: &Pod, event: &ClusterEvent, _: &ClusterState) -> bool {
        !matches!(&event.subject, EventSubject::Pod(gone) if gone.spec.volumes.is_empty())
    }

    fn pre_filter(&self, pod: &Arc<Pod>, _: &mut ClusterState) -> Result<Option<Box<dyn Filter>>, PodRejection> {
        if pod.spec.volumes.is_empty() {
            return Ok(None);
        }
        let known = self.0.0.read();
        let mut wanted = attached(&known, pod);
        let is_limited = |driver: &str| known.nodes.values().any(|node| node.limit(driver).is_some());
        wanted.retain(|(driver, _)| is_needed(&known, driver) || is_limited(driver));
        drop(known);
        let limits = VolumeLimitFilter { wanted, volumes: self.0.clone() };
        Ok((!limits.wanted.is_empty()).then(|| Box::new(limits) as Box<dyn Filter>))
    }
}

/// Whether pods with volumes of this driver run only where it is installed.
fn is_needed(known: &VolumeBindingCache, driver: &str) -> bool {
    known.drivers.get(driver).is_some_and(|driver| driver.spec.prevent_pod_scheduling_if_missing)
}

struct VolumeLimitFilter {
    wanted: Vec<Attached>,
    volumes: ClusterVolumes,
}

impl Filter for VolumeLimitFilter {
    fn filter(&self, _: NodeIndex, info: &NodeInfo) -> Result<(), UnschedulableReason> {
        let known = self.volumes.0.read();
        let node = known.nodes.get(info.name.as_str());
        let is_missing = |driver: &str| is_needed(&known, driver) && !node.is_some_and(|node| node.has(driver));
        if let Some((driver, _)) = self.wanted.iter().find(|(driver, _)| is_missing(driver)) {
            return Err(UnschedulableReason::new(format!("{driver} CSI driver is not installed on the node")));
        }
        let Some(node) = node else { return Ok(()) };
        // A volume counts once, no matter how many pods use it.
        let pods = info.pods.iter().filter(|pod| !pod.spec.volumes.is_empty());
        let mut there: HashSet<Attached> = pods.flat_map(|pod| attached(&known, pod)).collect();
        let new: Vec<&Attached> = self.wanted.iter().filter(|volume| !there.contains(*volume)).collect();
        if new.is_empty() {
            return Ok(());
        }
        // Volumes of pods that are gone count until they are detached.
        there.extend(still_attached(&known, &info.name));
        there.extend(new.iter().map(|volume| (*volume).clone()));
        let is_exceeded = |driver: &CompactString| {
            node.limit(driver).is_some_and(|limit| there.iter().filter(|(of, _)| of == driver).count() > limit)
        };
        if new.iter().any(|(driver, _)| is_exceeded(driver)) {
            return Err(UnschedulableReason::new("node(s) exceed max volume count"));
        }
        Ok(())
    }
}

fn still_attached<'a>(known: &'a VolumeBindingCache, node: &'a str) -> impl Iterator<Item = Attached> + 'a {
    let here = known.attachments.values().filter(move |attachment| attachment.spec.node_name == node);
    here.filter_map(|attachment| {
        let volume = known.volumes.get(&attachment.spec.source.persistent_volume_name)?;
        Some((attachment.spec.attacher.clone(), volume.csi.as_ref()?.volume_handle.clone()))
    })
}
