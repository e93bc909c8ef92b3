//! Devices, in the form that the search needs.

use std::sync::Arc;

use apimachinery::quantity::Quantity;
use compact_str::CompactString;
use k8s_openapi::api::resource::v1 as api;
use serde_json::{Map, Value, json};

use crate::Node;
use crate::capacity::{Capacity, read};
use crate::names::{DeviceId, PoolId, split};
use crate::place::NodeScope;

/// An amount that a device takes from a counter of its pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CounterConsumption {
    pub set: CompactString,
    pub counter: CompactString,
    pub amount: Quantity,
}

#[derive(Debug)]
pub struct Device {
    pub id: DeviceId,
    /// The nodes that can use it; none if that is not known.
    pub place: Option<Arc<NodeScope>>,
    /// Whether several requests can have it at the same time.
    pub is_shared: bool,
    pub taints: Vec<api::DeviceTaint>,
    /// Whether an allocation is limited to the node for which it was made.
    pub(crate) binds_to_node: bool,
    pub(crate) capacities: Vec<Capacity>,
    pub(crate) consumptions: Vec<CounterConsumption>,
    pub(crate) binding_conditions: Option<Vec<String>>,
    pub(crate) binding_failure_conditions: Option<Vec<String>>,
    /// The variable `device` of selectors.
    pub(crate) view: Value,
}

/// Groups named values by their domain. A name with the driver's domain takes precedence over one without.
fn by_domain<T>(values: &[(&String, &T)], driver: &str, read: impl Fn(&T) -> Value) -> Value {
    let mut domains = Map::new();
    for (name, value) in values {
        let (domain, id) = split(name, driver);
        let Value::Object(known) = domains.entry(domain).or_insert_with(|| json!({})) else { continue };
        if name.contains('/') || !known.contains_key(id) {
            known.insert(id.to_owned(), read(value));
        }
    }
    Value::Object(domains)
}

fn consumptions(device: &api::Device) -> Vec<CounterConsumption> {
    let of_set = |set: &api::DeviceCounterConsumption| {
        let name = CompactString::from(&set.counter_set);
        let one = |(counter, amount): (&String, &api::Counter)| CounterConsumption {
            set: name.clone(),
            counter: counter.into(),
            amount: read(&amount.value),
        };
        set.counters.iter().map(one).collect::<Vec<_>>()
    };
    device.consumes_counters.iter().flatten().flat_map(of_set).collect()
}

impl Device {
    /// `place` is that of the slice, if it has one for all devices.
    pub(crate) fn new(device: api::Device, pool: &PoolId, place: Option<&Arc<NodeScope>>) -> Self {
        let driver = pool.driver.as_str();
        let own_place = || {
            let node = device.node_name.as_deref();
            let selector = device.node_selector.clone();
            NodeScope::new(node, selector, device.all_nodes == Some(true)).map(Arc::new)
        };
        let attributes: Vec<_> = device.attributes.iter().flatten().collect();
        let capacities: Vec<_> = device.capacity.iter().flatten().collect();
        let is_shared = device.allow_multiple_allocations == Some(true);
        let view = json!({
            "driver": driver,
            "allowMultipleAllocations": is_shared,
            "attributes": by_domain(&attributes, driver, |attribute| json!(attribute)),
            "capacity": by_domain(&capacities, driver, |capacity| json!(capacity.value)),
        });
        Self {
            id: DeviceId::new(driver, &pool.pool, &device.name),
            place: place.cloned().or_else(own_place),
            is_shared,
            binds_to_node: device.binds_to_node == Some(true),
            capacities: Capacity::all(&capacities, driver),
            consumptions: consumptions(&device),
            binding_conditions: device.binding_conditions,
            binding_failure_conditions: device.binding_failure_conditions,
            taints: device.taints.unwrap_or_default(),
            view,
        }
    }

    pub(crate) fn is_reachable(&self, node: Node<'_>) -> bool {
        self.place.as_ref().is_some_and(|place| place.includes(node))
    }

    /// An attribute that constraints can compare, with its type. Lists cannot be compared.
    pub(crate) fn attribute(&self, domain: &str, id: &str) -> Option<&Value> {
        let attribute = self.view["attributes"].get(domain)?.get(id)?;
        let is_list = attribute.as_object()?.values().any(Value::is_array);
        (!is_list).then_some(attribute)
    }
}
