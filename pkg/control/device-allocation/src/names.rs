//! Names of pools, devices, attributes and capacities.

use std::fmt;

use compact_str::{CompactString, format_compact};

/// Driver and name of a pool. Pools are tried in this order.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PoolId {
    pub driver: CompactString,
    pub pool: CompactString,
}

impl fmt::Display for PoolId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.driver, self.pool)
    }
}

/// Identifies a device in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DeviceId {
    pub driver: CompactString,
    pub pool: CompactString,
    pub device: CompactString,
}

impl DeviceId {
    pub fn new(driver: &str, pool: &str, device: &str) -> Self {
        Self { driver: driver.into(), pool: pool.into(), device: device.into() }
    }
}

impl fmt::Display for DeviceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.driver, self.pool, self.device)
    }
}

/// The domain and the identifier of a name. Without a domain, it is the driver's.
pub fn split<'a>(name: &'a str, driver: &'a str) -> (&'a str, &'a str) {
    name.split_once('/').unwrap_or((driver, name))
}

/// The name of a capacity with its domain.
pub fn full_name(name: &str, driver: &str) -> CompactString {
    let (domain, id) = split(name, driver);
    format_compact!("{domain}/{id}")
}
