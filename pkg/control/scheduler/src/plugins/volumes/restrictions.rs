//! VolumeRestrictions: only one pod at a time may use a claim with the access mode `ReadWriteOncePod`.
//! Follows `k8s.io/kubernetes/pkg/scheduler/framework/plugins/volumerestrictions`.

use std::sync::Arc;

use client::ObjectKey;

use super::ClusterVolumes;
use crate::cluster::{ClusterState, NodeIndex, NodeInfo};
use crate::events::{ClusterEvent, ClusterEventKinds, EventSubject};
use crate::framework::{Filter, Plugin, PodRejection, UnschedulableReason};
use crate::types::Pod;

pub struct VolumeRestrictions(pub ClusterVolumes);

impl Plugin for VolumeRestrictions {
    fn name(&self) -> &'static str {
        "VolumeRestrictions"
    }

    fn wakes_on(&self) -> ClusterEventKinds {
        ClusterEventKinds::POD_GONE.and(ClusterEventKinds::CLAIM).and(ClusterEventKinds::NODE_ADDED)
    }

    fn may_help(&self, pod: &Pod, event: &ClusterEvent, _: &ClusterState) -> bool {
        let EventSubject::Pod(gone) = &event.subject else { return true };
        pod.claims().any(|(claim, _)| gone.claims().any(|(other, _)| other == claim))
    }

    fn pre_filter(&self, pod: &Arc<Pod>, cluster: &mut ClusterState) -> Result<Option<Box<dyn Filter>>, PodRejection> {
        if pod.spec.volumes.is_empty() {
            return Ok(None);
        }
        let known = self.0.0.read();
        let is_exclusive = |key: &ObjectKey| known.claims.get(key).is_some_and(|claim| claim.modes.is_for_one_pod());
        let claims: Vec<ObjectKey> = pod.claims().map(|(key, _)| key).filter(is_exclusive).collect();
        let users = claims.iter().map(|claim| i64::from(cluster.claims.of(claim))).sum();
        Ok((!claims.is_empty()).then(|| Box::new(ExclusiveClaims { claims, users }) as Box<dyn Filter>))
    }
}

#[derive(Clone)]
struct ExclusiveClaims {
    claims: Vec<ObjectKey>,
    /// The number of placed pods that use one of the claims.
    users: i64,
}

impl Filter for ExclusiveClaims {
    fn filter(&self, _: NodeIndex, _: &NodeInfo) -> Result<(), UnschedulableReason> {
        if self.users <= 0 {
            return Ok(());
        }
        Err(UnschedulableReason::new(
            "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod",
        ))
    }

    fn suppose(&mut self, pod: &Pod, _: NodeIndex, _: &NodeInfo, sign: i64) {
        if !pod.spec.volumes.is_empty() && pod.claims().any(|(key, _)| self.claims.contains(&key)) {
            self.users += sign;
        }
    }

    fn for_supposing(&self) -> Option<Box<dyn Filter>> {
        Some(Box::new(self.clone()))
    }
}
