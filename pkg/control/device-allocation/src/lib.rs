//! Chooses devices for ResourceClaims: from the devices in ResourceSlices and those in use, it makes the allocation for
//! one node, or finds that there is none. Follows `k8s.io/dynamic-resource-allocation/structured`.
//! See <https://kubernetes.io/docs/concepts/scheduling-eviction/dynamic-resource-allocation/>.
//!
//! The crate does not know its callers and writes nothing. A [`AllocationPlan`] holds the requests of a pod's claims and is used
//! for one node after the other. Start reading at [`AllocationPlan::allocate`]; [`search`] picks the devices.

mod allocation;
mod capacity;
mod device;
mod expressions;
mod inventory;
mod names;
mod place;
mod plan;
mod search;
mod slice;
pub mod taint;
#[cfg(test)]
mod tests;
mod usage;

use std::collections::BTreeMap;

pub use device::Device;
pub use expressions::SelectorCache;
pub use inventory::DeviceInventory;
pub use names::{DeviceId, PoolId};
pub use plan::{AllocationFailure, AllocationPlan, PlanError, SearchBudget};
pub use slice::Slice;
pub use usage::DeviceUsage;

/// The node for which devices are chosen.
#[derive(Clone, Copy, Debug)]
pub struct Node<'a> {
    pub name: &'a str,
    pub labels: &'a BTreeMap<String, String>,
}

client::compiled_here! {
    read: Slice;
}
