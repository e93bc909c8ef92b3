//! DynamicResources: a pod with ResourceClaims needs a node that can use the right devices.
//! Follows `k8s.io/kubernetes/pkg/scheduler/framework/plugins/dynamicresources`.
//!
//! [`ClusterDevices`] holds the state of claims and devices, including allocations that are not written yet. Pods without
//! claims are ignored, unless a DeviceClass stands behind one of their [`extended`] resources.

mod claims;
mod extended;
mod filter;
mod reservation;

use std::collections::HashMap;
use std::sync::Arc;

use client::{Cached, ObjectKey};
use compact_str::CompactString;
use device_allocation::{DeviceInventory, DeviceUsage, SelectorCache, Slice};
use k8s_openapi::api::resource::v1::{AllocationResult, DeviceClass, DeviceTaintRule, ResourceClaim};
use parking_lot::RwLock;
use volume_binding::is_older;

use crate::types::Pod;

pub use claims::{DeviceReadiness, allocation};
pub use filter::DynamicResources;
pub use reservation::{ClaimAllocation, DeviceReservation};

/// The cluster's devices and claims. Cheap to clone.
#[derive(Clone, Default)]
pub struct ClusterDevices(Arc<RwLock<DynamicResourcesCache>>);

#[derive(Default)]
struct DynamicResourcesCache {
    claims: HashMap<ObjectKey, Arc<ResourceClaim>>,
    classes: HashMap<CompactString, Arc<DeviceClass>>,
    inventory: DeviceInventory,
    /// The devices of all claims, also of those in `pending`.
    usage: DeviceUsage,
    pending: HashMap<ObjectKey, PendingAllocation>,
    expressions: SelectorCache,
}

/// An allocation that the watch has not shown yet.
struct PendingAllocation {
    /// Empty for a claim that the scheduler creates.
    uid: String,
    allocation: AllocationResult,
    /// The claim's resourceVersion after the allocation was written.
    written: Option<String>,
}

impl PendingAllocation {
    /// Whether the claim shows the allocation, or is so new that it must be gone again.
    fn is_settled(&self, claim: Option<&ResourceClaim>) -> bool {
        claim.is_none_or(|claim| {
            let is_later = |written: &String| !is_older(claim.resource_version(), written);
            !self.uid.is_empty() && claim.metadata.uid.as_ref() != Some(&self.uid)
                || allocation(claim).is_some()
                || self.written.as_ref().is_some_and(is_later)
        })
    }
}

impl DynamicResourcesCache {
    fn settle(&mut self, key: &ObjectKey) {
        let claim = self.claims.get(key).map(|claim| &**claim);
        if self.pending.get(key).is_some_and(|pending| pending.is_settled(claim)) {
            self.drop_pending(key);
        }
    }

    fn drop_pending(&mut self, key: &ObjectKey) {
        if let Some(pending) = self.pending.remove(key) {
            self.usage.remove(&pending.allocation);
        }
    }
}

impl ClusterDevices {
    pub fn set_claim(&self, key: &ObjectKey, claim: Option<Arc<ResourceClaim>>) {
        let known = &mut *self.0.write();
        if let Some(allocation) = claim.as_deref().and_then(allocation) {
            known.usage.add(allocation);
        }
        let old = match claim {
            Some(claim) => known.claims.insert(key.clone(), claim),
            None => known.claims.remove(key),
        };
        if let Some(allocation) = old.as_deref().and_then(allocation) {
            known.usage.remove(allocation);
        }
        known.settle(key);
    }

    pub fn set_class(&self, name: &str, class: Option<Arc<DeviceClass>>) {
        let classes = &mut self.0.write().classes;
        match class {
            Some(class) => classes.insert(name.into(), class),
            None => classes.remove(name),
        };
    }

    /// Whether a DeviceClass stands behind an extended resource.
    pub fn has_class_for(&self, resource: &str) -> bool {
        self.0.read().class_for(resource).is_some()
    }

    /// Whether the pod has claims, or may get one.
    pub fn concern(&self, pod: &Pod) -> bool {
        !pod.spec.resource_claims.is_empty()
            || !pod.requests().other.is_empty() && self.0.read().claimable(pod).next().is_some()
    }

    /// The claim for the pod's extended resources, if an earlier attempt has left one behind.
    pub fn leftover(&self, pod: &Pod) -> Option<Arc<ResourceClaim>> {
        self.0.read().claims.get(&extended::key(pod)).filter(|claim| claims::is_owned_by(claim, pod)).cloned()
    }

    /// The pod is gone, so the watch may never show the claim for its extended resources.
    pub fn forget(&self, pod: &Pod) {
        if !pod.requests().other.is_empty() {
            self.0.write().drop_pending(&extended::key(pod));
        }
    }

    pub fn set_slice(&self, name: &str, slice: Option<Arc<Slice>>) {
        self.0.write().inventory.set_slice(name, slice);
    }

    pub fn set_rule(&self, name: &str, rule: Option<Arc<DeviceTaintRule>>) {
        self.0.write().inventory.set_rule(name, rule);
    }
}

#[cfg(test)]
mod tests;
