//! ResourceSlices: the devices of one driver in one pool, or a part of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::quantity::Quantity;
use compact_str::CompactString;
use k8s_openapi::api::resource::v1 as api;
use serde::Deserialize;

use crate::Node;
use crate::capacity::read;
use crate::device::Device;
use crate::names::PoolId;
use crate::place::NodeScope;

/// Built while parsing, so the full object is never in memory.
#[derive(Debug, Deserialize)]
#[serde(from = "api::ResourceSlice")]
pub struct Slice {
    pub name: CompactString,
    pub resource_version: CompactString,
    pub pool: PoolId,
    /// Slices of older generations are obsolete.
    pub generation: i64,
    pub devices: Vec<Device>,
    /// The number of slices in the pool.
    pub(crate) total: i64,
    /// `None` if each device has its own.
    pub(crate) place: Option<Arc<NodeScope>>,
    /// By set and name.
    pub(crate) counters: BTreeMap<(CompactString, CompactString), Quantity>,
    /// Whether two sets have the same name.
    pub(crate) has_double_sets: bool,
    pub(crate) skipped_operations: Option<Vec<String>>,
}

impl From<api::ResourceSlice> for Slice {
    fn from(api::ResourceSlice { metadata, spec }: api::ResourceSlice) -> Self {
        let pool = PoolId { driver: spec.driver.into(), pool: spec.pool.name.into() };
        let place = NodeScope::new(spec.node_name.as_deref(), spec.node_selector, spec.all_nodes == Some(true));
        let place = place.map(Arc::new);
        let devices = spec.devices.unwrap_or_default();
        let sets = spec.shared_counters.unwrap_or_default();
        let counters = sets.iter().flat_map(|set| {
            let one = |(name, counter): (&String, &api::Counter)| {
                ((set.name.as_str().into(), name.as_str().into()), read(&counter.value))
            };
            set.counters.iter().map(one).collect::<Vec<_>>()
        });
        let is_double = |(i, set): (usize, &api::CounterSet)| sets[..i].iter().any(|known| known.name == set.name);
        Self {
            name: metadata.name.unwrap_or_default().into(),
            resource_version: metadata.resource_version.unwrap_or_default().into(),
            generation: spec.pool.generation,
            total: spec.pool.resource_slice_count,
            devices: devices.into_iter().map(|device| Device::new(device, &pool, place.as_ref())).collect(),
            counters: counters.collect(),
            has_double_sets: sets.iter().enumerate().any(is_double),
            skipped_operations: spec.skip_node_operations,
            place,
            pool,
        }
    }
}

impl client::Cached for Slice {
    const GROUP: &'static str = "resource.k8s.io";
    const VERSION: &'static str = "v1";
    const PLURAL: &'static str = "resourceslices";

    fn namespace(&self) -> &str {
        ""
    }
    fn name(&self) -> &str {
        &self.name
    }
    fn resource_version(&self) -> &str {
        &self.resource_version
    }
}

impl Slice {
    /// The only node that can use its devices, if that is specified for all of them.
    pub fn node(&self) -> Option<&CompactString> {
        match self.place.as_deref() {
            Some(NodeScope::Node(node)) => Some(node),
            _ => None,
        }
    }

    /// Whether it matters for a node. Counters do on every node, because devices need them.
    pub(crate) fn concerns(&self, node: Node<'_>) -> bool {
        match &self.place {
            Some(place) if matches!(**place, NodeScope::Node(_)) || self.counters.is_empty() => place.includes(node),
            Some(_) => true,
            None => !self.counters.is_empty() || self.devices.iter().any(|device| device.is_reachable(node)),
        }
    }
}
