//! The claims of a pod, and the state of claims that have devices.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::node_selector::NodeSelector;
use client::ObjectKey;
use jiff::Timestamp;
use k8s_openapi::api::resource::v1::{AllocationResult, DeviceRequestAllocationResult, ResourceClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::DynamicResourcesCache;
use crate::types::{Node, Pod};

/// The state of devices that must be prepared before a pod is bound.
#[derive(Debug, PartialEq, Eq)]
pub enum DeviceReadiness {
    Ready,
    Waiting,
    /// The devices will not become ready.
    Failed(String),
}

/// Claims that a pod can use, by whether they have devices.
#[derive(Default)]
pub struct PodResourceClaims {
    pub allocated: Vec<Arc<ResourceClaim>>,
    pub open: Vec<Arc<ResourceClaim>>,
}

pub fn allocation(claim: &ResourceClaim) -> Option<&AllocationResult> {
    claim.status.as_ref()?.allocation.as_ref()
}

pub fn uid(claim: &ResourceClaim) -> &str {
    claim.metadata.uid.as_deref().unwrap_or_default()
}

/// The UIDs of the pods that use a claim.
pub fn users(claim: &ResourceClaim) -> impl Iterator<Item = &str> {
    let users = claim.status.iter().flat_map(|status| status.reserved_for.iter().flatten());
    users.map(|user| user.uid.as_str())
}

pub fn is_owned_by(claim: &ResourceClaim, pod: &Pod) -> bool {
    let mut owners = claim.metadata.owner_references.iter().flatten();
    owners.any(|owner| owner.controller == Some(true) && owner.uid == pod.metadata.uid)
}

/// The nodes on which the devices of a claim can be used; `None` for all nodes.
pub fn nodes(allocation: &AllocationResult) -> Option<NodeSelector> {
    allocation.node_selector.as_ref().map(component_helpers::scheduling::node_selector)
}

pub fn is_usable_on(nodes: Option<&NodeSelector>, node: &Node) -> bool {
    nodes.is_none_or(|nodes| node.is_in(nodes))
}

/// Whether the conditions hold that the drivers set before devices can be used.
pub fn readiness(claim: &ResourceClaim) -> DeviceReadiness {
    let results = allocation(claim).and_then(|allocation| allocation.devices.as_ref()?.results.as_ref());
    let mut all = DeviceReadiness::Ready;
    for result in results.into_iter().flatten() {
        let wanted = result.binding_conditions.as_deref().unwrap_or_default();
        if wanted.is_empty() {
            continue;
        }
        let conditions = conditions(claim, result);
        let holding = |kind: &String| conditions.iter().find(|c| c.type_ == *kind && c.status == "True");
        if let Some(failure) = result.binding_failure_conditions.iter().flatten().find_map(holding) {
            let name = claim.metadata.name.as_deref().unwrap_or_default();
            let Condition { reason, message, .. } = failure;
            return DeviceReadiness::Failed(format!(
                "claim {name} binding failed: reason={reason}, message={message:?}"
            ));
        }
        if !wanted.iter().all(|kind| holding(kind).is_some()) {
            all = DeviceReadiness::Waiting;
        }
    }
    all
}

/// Whether the devices of a claim have failed, or did not become ready in this time.
pub fn is_lost(claim: &ResourceClaim, timeout: Duration) -> bool {
    match readiness(claim) {
        DeviceReadiness::Ready => false,
        DeviceReadiness::Failed(_) => true,
        DeviceReadiness::Waiting => {
            let since = allocation(claim).and_then(|allocation| allocation.allocation_timestamp.as_ref());
            since.is_some_and(|since| Timestamp::now().duration_since(since.0).unsigned_abs() > timeout)
        }
    }
}

/// The conditions that the driver reports for an allocated device.
fn conditions<'a>(claim: &'a ResourceClaim, result: &DeviceRequestAllocationResult) -> &'a [Condition] {
    let mut devices = claim.status.iter().flat_map(|status| status.devices.iter().flatten());
    let device = devices.find(|device| {
        (&device.driver, &device.pool, &device.device, &device.share_id)
            == (&result.driver, &result.pool, &result.device, &result.share_id)
    });
    device.and_then(|device| device.conditions.as_deref()).unwrap_or_default()
}

/// Why a pod cannot have its claims now, in upstream's words.
#[derive(Debug, thiserror::Error)]
pub enum ResourceClaimError {
    #[error("Pod {}/{}: ResourceClaim not created yet", pod.namespace, pod.name)]
    NotCreated { pod: ObjectKey },
    #[error("could not find ResourceClaim {:?}", .0.to_string())]
    NotFound(ObjectKey),
    #[error("resourceclaim {:?} is being deleted", .0.name)]
    Deleting(ObjectKey),
    #[error("ResourceClaim {claim} was not created for Pod {}/{} (Pod is not owner)", pod.namespace, pod.name)]
    NotOwned { claim: ObjectKey, pod: ObjectKey },
    #[error("resource claim {0} is in the process of being allocated")]
    BeingAllocated(ObjectKey),
    #[error(transparent)]
    Plan(#[from] device_allocation::PlanError),
    #[error("{0}")]
    Allocation(device_allocation::AllocationFailure),
}

impl DynamicResourcesCache {
    /// The claim, if the pod may use it.
    fn usable(&self, pod: &Pod, key: &ObjectKey, is_created: bool) -> Result<Arc<ResourceClaim>, ResourceClaimError> {
        let claim = self.claims.get(key).ok_or_else(|| ResourceClaimError::NotFound(key.clone()))?;
        if claim.metadata.deletion_timestamp.is_some() {
            return Err(ResourceClaimError::Deleting(key.clone()));
        }
        if is_created && !is_owned_by(claim, pod) {
            return Err(ResourceClaimError::NotOwned { claim: key.clone(), pod: ObjectKey::of(pod) });
        }
        if allocation(claim).is_none() && self.pending.contains_key(key) {
            return Err(ResourceClaimError::BeingAllocated(key.clone()));
        }
        Ok(claim.clone())
    }

    /// The claims of a pod, or the reason why it has to wait.
    pub fn claims_of(&self, pod: &Pod) -> Result<PodResourceClaims, ResourceClaimError> {
        let mut claims = PodResourceClaims::default();
        for reference in pod.resource_claims() {
            let Some((key, is_created)) = reference else {
                return Err(ResourceClaimError::NotCreated { pod: ObjectKey::of(pod) });
            };
            let claim = self.usable(pod, &key, is_created)?;
            let list = if allocation(&claim).is_some() { &mut claims.allocated } else { &mut claims.open };
            if list.iter().all(|known| uid(known) != uid(&claim)) {
                list.push(claim);
            }
        }
        Ok(claims)
    }
}
