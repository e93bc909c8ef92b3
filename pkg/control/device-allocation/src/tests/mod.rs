//! Claims and the devices that they get, as tables. Expected results are those of upstream's allocator (1.37).

mod cases;
mod pools;
mod random;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use k8s_openapi::api::resource::v1::{AllocationResult, DeviceClass, ResourceClaim};
use serde_json::{Value, json};

use super::*;

fn read<T: serde::de::DeserializeOwned>(value: Value) -> Arc<T> {
    Arc::new(serde_json::from_value(value).expect("an object"))
}

/// Slices, claims and classes, and what is in use.
#[derive(Default)]
struct World {
    inventory: DeviceInventory,
    usage: DeviceUsage,
    classes: HashMap<String, Arc<DeviceClass>>,
    expressions: SelectorCache,
}

impl World {
    /// With the classes `any`, and `gpu` for devices of that type.
    fn new() -> Self {
        let mut world = Self::default();
        world.class("any", json!({}));
        let selectors = json!([{ "cel": { "expression": "device.attributes['d'].type == 'gpu'" } }]);
        world.class("gpu", json!({ "selectors": selectors }));
        world
    }

    fn class(&mut self, name: &str, spec: Value) {
        self.classes.insert(name.to_owned(), read(json!({ "metadata": { "name": name }, "spec": spec })));
    }

    /// A slice that is a pool of its own, unless `more` says otherwise.
    fn slice(&mut self, name: &str, more: Value, devices: &Value) {
        let mut spec = json!({
            "driver": "d", "pool": { "name": name, "generation": 1, "resourceSliceCount": 1 }, "devices": devices,
        });
        spec.as_object_mut().expect("a spec").extend(more.as_object().expect("fields").clone());
        if !["nodeName", "nodeSelector", "perDeviceNodeSelection"].iter().any(|field| spec.get(field).is_some()) {
            spec["allNodes"] = true.into();
        }
        self.inventory.set_slice(name, Some(read(json!({ "metadata": { "name": name }, "spec": spec }))));
    }

    /// Marks devices of driver `d` as in use.
    fn take(&mut self, devices: &[(&str, &str)]) {
        let result =
            |(pool, device): &(&str, &str)| json!({ "driver": "d", "pool": pool, "device": device, "request": "r" });
        let results: Vec<_> = devices.iter().map(result).collect();
        self.usage.add(&read(json!({ "devices": { "results": results } })));
    }

    fn allocate_on(&self, node: &str, claims: &[Value]) -> Result<Vec<AllocationResult>, String> {
        let class = |name: &str| self.classes.get(name).cloned();
        let plan = AllocationPlan::new(claims.iter().map(claim).collect(), class, &self.expressions)
            .map_err(|error| error.to_string())?;
        let labels = BTreeMap::from([("zone".to_owned(), format!("zone-of-{node}"))]);
        let node = Node { name: node, labels: &labels };
        plan.allocate(&self.inventory, &self.usage, node, &mut SearchBudget(10_000))
            .map_err(|failure| failure.to_string())
    }

    /// The chosen devices as `request=pool/device`, with a `|` between claims.
    fn choose(&self, claims: &[Value]) -> Result<String, String> {
        let allocations = self.allocate_on("n", claims)?;
        let texts = allocations.iter().map(|allocation| {
            let results = allocation.devices.iter().flat_map(|devices| devices.results.iter().flatten());
            let texts = results.map(|result| format!("{}={}/{}", result.request, result.pool, result.device));
            texts.collect::<Vec<_>>().join(" ")
        });
        Ok(texts.collect::<Vec<_>>().join(" | "))
    }
}

/// A claim with this field `devices`.
fn claim(devices: &Value) -> Arc<ResourceClaim> {
    read(json!({ "metadata": { "name": "c", "namespace": "ns" }, "spec": { "devices": devices } }))
}

/// A request with defaults as set by the API server, and `more` fields.
fn request(name: &str, class: &str, more: Value) -> Value {
    json!({ "name": name, "exactly": fields(class, more) })
}

fn fields(class: &str, more: Value) -> Value {
    let mut fields = json!({ "deviceClassName": class, "allocationMode": "ExactCount", "count": 1 });
    fields.as_object_mut().expect("fields").extend(more.as_object().expect("fields").clone());
    fields
}

fn alternative(name: &str, class: &str, more: Value) -> Value {
    let mut alternative = fields(class, more);
    alternative["name"] = name.into();
    alternative
}

/// A device with text attributes.
fn device(name: &str, attributes: &[(&str, &str)], more: Value) -> Value {
    let attributes: serde_json::Map<_, _> =
        attributes.iter().map(|(name, value)| ((*name).to_owned(), json!({ "string": value }))).collect();
    let mut device = json!({ "name": name, "attributes": attributes });
    device.as_object_mut().expect("a device").extend(more.as_object().expect("fields").clone());
    device
}

fn requests(requests: &[Value]) -> Value {
    json!({ "requests": requests })
}
