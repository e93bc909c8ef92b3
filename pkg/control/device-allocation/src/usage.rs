//! Devices in use, according to the allocations of claims.

use std::collections::HashMap;

use apimachinery::quantity::Quantity;
use compact_str::CompactString;
use k8s_openapi::api::resource::v1::{AllocationResult, DeviceRequestAllocationResult};

use crate::capacity::read;
use crate::names::{DeviceId, full_name};

/// The use of each device by all allocated claims. Admin access does not count.
#[derive(Clone, Debug, Default)]
pub struct DeviceUsage {
    /// The number of claims that have a device for themselves; more than one only by mistake.
    owned: HashMap<DeviceId, u32>,
    shared: HashMap<DeviceId, DeviceShares>,
}

/// The shares of a device together.
#[derive(Clone, Debug, Default)]
struct DeviceShares {
    count: u32,
    /// By the capacity's name with its domain.
    consumed: HashMap<CompactString, Quantity>,
}

fn devices(allocation: &AllocationResult) -> impl Iterator<Item = (DeviceId, &DeviceRequestAllocationResult)> {
    let results = allocation.devices.iter().flat_map(|devices| devices.results.iter().flatten());
    let counted = results.filter(|result| result.admin_access != Some(true));
    counted.map(|result| (DeviceId::new(&result.driver, &result.pool, &result.device), result))
}

fn consumed(result: &DeviceRequestAllocationResult) -> impl Iterator<Item = (CompactString, Quantity)> {
    let amounts = result.consumed_capacity.iter().flatten();
    amounts.map(|(name, amount)| (full_name(name, &result.driver), read(amount)))
}

impl DeviceUsage {
    pub fn add(&mut self, allocation: &AllocationResult) {
        for (device, result) in devices(allocation) {
            if result.share_id.is_none() {
                *self.owned.entry(device).or_default() += 1;
                continue;
            }
            let shares = self.shared.entry(device).or_default();
            shares.count += 1;
            for (name, amount) in consumed(result) {
                *shares.consumed.entry(name).or_default() += amount;
            }
        }
    }

    /// Takes back what [`Self::add`] did for the same allocation.
    pub fn remove(&mut self, allocation: &AllocationResult) {
        for (device, result) in devices(allocation) {
            if result.share_id.is_none() {
                if let Some(count) = self.owned.get_mut(&device) {
                    *count -= 1;
                    if *count == 0 {
                        self.owned.remove(&device);
                    }
                }
                continue;
            }
            let Some(shares) = self.shared.get_mut(&device) else { continue };
            shares.count -= 1;
            for (name, amount) in consumed(result) {
                *shares.consumed.entry(name).or_default() -= amount;
            }
            if shares.count == 0 {
                self.shared.remove(&device);
            }
        }
    }

    /// Whether a claim has the device for itself.
    pub fn is_owned(&self, device: &DeviceId) -> bool {
        self.owned.contains_key(device)
    }

    pub fn is_shared(&self, device: &DeviceId) -> bool {
        self.shared.contains_key(device)
    }

    /// The consumed amount of a capacity, whose name has a domain.
    pub(crate) fn consumed(&self, device: &DeviceId, capacity: &str) -> Quantity {
        let amount = self.shared.get(device).and_then(|shares| shares.consumed.get(capacity));
        amount.copied().unwrap_or_default()
    }

    pub fn is_empty(&self) -> bool {
        self.owned.is_empty() && self.shared.is_empty()
    }
}
