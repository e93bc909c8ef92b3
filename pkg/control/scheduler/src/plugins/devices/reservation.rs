//! The devices of a pod from the choice of its node until the API server has them.

use std::sync::Arc;
use std::time::Duration;

use client::ObjectKey;
use device_allocation::SearchBudget;
use k8s_openapi::api::resource::v1::{AllocationResult, ResourceClaim};

use super::claims::{ResourceClaimError, allocation, is_lost, is_usable_on, nodes, readiness, uid, users};
use super::extended::ExtendedResourceClaim;
use super::filter::{STEPS_PER_NODE, view};
use super::{ClusterDevices, DeviceReadiness, PendingAllocation};
use crate::cluster::ClusterState;
use crate::types::{Node, Pod};

/// What a pod gets before it is bound.
#[derive(Clone, Debug)]
pub struct DeviceReservation {
    /// Claims that must be reserved for the pod.
    pub shares: Vec<ClaimAllocation>,
    /// All claims of the pod.
    claims: Vec<ObjectKey>,
    /// The one among them that must be created first.
    pub extended: Option<ExtendedResourceClaim>,
}

#[derive(Clone, Debug)]
pub struct ClaimAllocation {
    pub claim: Arc<ResourceClaim>,
    /// The devices, if the claim had none.
    pub allocation: Option<AllocationResult>,
}

impl ClaimAllocation {
    pub fn key(&self) -> ObjectKey {
        ObjectKey::of(&*self.claim)
    }
}

impl DeviceReservation {
    pub fn uses(&self, claim: &ObjectKey) -> bool {
        self.claims.contains(claim)
    }
}

impl ClusterDevices {
    /// Chooses devices on the pod's node. From now on, they are nobody else's.
    pub(crate) fn reserve(&self, pod: &Pod, node: &Node) -> Result<DeviceReservation, ResourceClaimError> {
        let known = &mut *self.0.write();
        let mut claims = known.claims_of(pod)?;
        let extended = known.extended(pod, node);
        claims.open.extend(extended.iter().map(|own| own.claim.clone()));
        let keys = claims.allocated.iter().chain(&claims.open).map(|claim| ObjectKey::of(&**claim)).collect();
        let others = claims.allocated.into_iter().filter(|claim| users(claim).all(|user| user != pod.metadata.uid));
        let mut shares: Vec<ClaimAllocation> =
            others.map(|claim| ClaimAllocation { claim, allocation: None }).collect();
        if !claims.open.is_empty() {
            let plan = known.plan(claims.open)?;
            let mut steps = SearchBudget(STEPS_PER_NODE);
            let found = plan.allocate(&known.inventory, &known.usage, view(node), &mut steps);
            let found = found.map_err(ResourceClaimError::Allocation)?;
            for (claim, allocation) in plan.claims().iter().zip(found) {
                known.usage.add(&allocation);
                let pending =
                    PendingAllocation { uid: uid(claim).to_owned(), allocation: allocation.clone(), written: None };
                known.pending.insert(ObjectKey::of(&**claim), pending);
                shares.push(ClaimAllocation { claim: claim.clone(), allocation: Some(allocation) });
            }
        }
        Ok(DeviceReservation { shares, claims: keys, extended })
    }

    /// Notes the claim's resourceVersion with the new allocation. The watch may already have shown it.
    pub fn written(&self, share: &ClaimAllocation, version: &str) {
        let known = &mut *self.0.write();
        let key = share.key();
        if let Some(pending) = known.pending.get_mut(&key).filter(|pending| pending.uid == uid(&share.claim)) {
            pending.written = Some(version.to_owned());
            // The watch may not have shown a new claim at all.
            if known.claims.contains_key(&key) || !uid(&share.claim).is_empty() {
                known.settle(&key);
            }
        }
    }

    /// Releases devices that were not written.
    pub fn unreserve(&self, device_reservation: &DeviceReservation) {
        let known = &mut *self.0.write();
        for share in device_reservation.shares.iter().filter(|share| share.allocation.is_some()) {
            let key = share.key();
            if known.pending.get(&key).is_some_and(|p| p.written.is_none() && p.uid == uid(&share.claim)) {
                known.drop_pending(&key);
            }
        }
    }

    /// Whether all devices of the pod can be used now.
    pub fn readiness(&self, device_reservation: &DeviceReservation) -> DeviceReadiness {
        let known = self.0.read();
        let mut all = DeviceReadiness::Ready;
        for key in &device_reservation.claims {
            let unseen =
                device_reservation.extended.as_ref().map(|own| &own.claim).filter(|_| known.pending.contains_key(key));
            let Some(claim) = known.claims.get(key).or(unseen) else {
                return DeviceReadiness::Failed(format!("could not find ResourceClaim {:?}", key.to_string()));
            };
            // Without conditions, nothing depends on what the watch shows.
            let pending = known.pending.get(key).is_some_and(|pending| has_conditions(&pending.allocation));
            match readiness(claim) {
                DeviceReadiness::Ready if !pending => {}
                DeviceReadiness::Failed(why) => return DeviceReadiness::Failed(why),
                _ => all = DeviceReadiness::Waiting,
            }
        }
        all
    }

    /// A claim whose devices keep the pod from some node, or were not ready in time, and that nobody else uses.
    pub fn obstacle(&self, pod: &Pod, cluster: &ClusterState, timeout: Duration) -> Option<Arc<ResourceClaim>> {
        let claims = self.0.read().claims_of(pod).ok()?.allocated;
        claims.into_iter().find(|claim| {
            let nodes = allocation(claim).and_then(nodes);
            let is_here = |node: &Arc<Node>| is_usable_on(nodes.as_ref(), node);
            let is_limiting = || cluster.nodes().any(|(_, info)| !info.node.as_ref().is_none_or(is_here));
            users(claim).all(|user| user == pod.metadata.uid) && (is_lost(claim, timeout) || is_limiting())
        })
    }
}

fn has_conditions(allocation: &AllocationResult) -> bool {
    let results = allocation.devices.iter().flat_map(|devices| devices.results.iter().flatten());
    results.into_iter().any(|result| result.binding_conditions.as_ref().is_some_and(|list| !list.is_empty()))
}
