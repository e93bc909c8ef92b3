//! VolumeRestrictions: only one pod at a time may use a claim with the access mode `ReadWriteOncePod`.
//! Follows `k8s.io/kubernetes/pkg/scheduler/framework/plugins/volumerestrictions`.

use std::sync::Arc;

use client::ObjectKey;

use super::Volumes;
use crate::cluster::{Cluster, NodeIndex, NodeInfo};
use crate::events::{Event, Events, Subject};
use crate::framework::{Filter, Plugin, Reason, Rejection};
use crate::types::Pod;

pub struct VolumeRestrictions(pub Volumes);

impl Plugin for VolumeRestrictions {
    fn name(&self) -> &'static str {
        "VolumeRestrictions"
    }

    fn wakes_on(&self) -> Events {
        Events::POD_GONE.and(Events::CLAIM).and(Events::NODE_ADDED)
    }

    fn may_help(&self, pod: &Pod, event: &Event, _: &Cluster) -> bool {
        let Subject::Pod(gone) = &event.subject else { return true };
        pod.claims().any(|(claim, _)| gone.claims().any(|(other, _)| other == claim))
    }

    fn pre_filter(&self, pod: &Arc<Pod>, cluster: &mut Cluster) -> Result<Option<Box<dyn Filter>>, Rejection> {
        if pod.spec.volumes.is_empty() {
            return Ok(None);
        }
        let known = self.0.0.read();
        let is_exclusive = |key: &ObjectKey| known.claims.get(key).is_some_and(|claim| claim.modes.is_for_one_pod());
        let claims: Vec<ObjectKey> = pod.claims().map(|(key, _)| key).filter(is_exclusive).collect();
        let users = claims.iter().map(|claim| i64::from(cluster.claims.of(claim))).sum();
        Ok((!claims.is_empty()).then(|| Box::new(Exclusive { claims, users }) as Box<dyn Filter>))
    }
}

#[derive(Clone)]
struct Exclusive {
    claims: Vec<ObjectKey>,
    /// The number of placed pods that use one of the claims.
    users: i64,
}

impl Filter for Exclusive {
    fn filter(&self, _: NodeIndex, _: &NodeInfo) -> Result<(), Reason> {
        if self.users <= 0 {
            return Ok(());
        }
        Err(Reason::new(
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
