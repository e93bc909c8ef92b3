//! Extended resources that an administrator or an operator writes into the node's capacity. The scheduler reads only
//! `allocatable`, so the kubelet copies them there.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, NodeStatus};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// The resources in the server's copy of the node.
#[derive(Default)]
pub struct AdvertisedResources {
    capacity: BTreeMap<String, Quantity>,
    allocatable: BTreeMap<String, Quantity>,
}

impl AdvertisedResources {
    pub fn of(node: &Node) -> Self {
        let Some(status) = &node.status else { return Self::default() };
        Self {
            capacity: status.capacity.clone().unwrap_or_default(),
            allocatable: status.allocatable.clone().unwrap_or_default(),
        }
    }

    /// The entries of `allocatable` that must be set or removed, apart from those that the kubelet counts itself.
    pub fn corrections(&self, own: &NodeStatus) -> BTreeMap<String, Option<Quantity>> {
        let names = self.capacity.keys().chain(self.allocatable.keys());
        names
            .filter(|name| name.contains('/') && own.capacity.as_ref().is_none_or(|own| !own.contains_key(*name)))
            .filter(|name| self.capacity.get(*name) != self.allocatable.get(*name))
            .map(|name| (name.clone(), self.capacity.get(name).cloned()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn allocatable_follows_the_capacity_that_others_write() {
        let status = json!({
            "capacity": {"cpu": "2", "a.io/new": "4", "a.io/same": "1", "a.io/grown": "3", "a.io/gpu": "2"},
            "allocatable": {"cpu": "1", "a.io/gone": "4", "a.io/same": "1", "a.io/grown": "2", "a.io/gpu": "1"},
        });
        let own = from_value(json!({"capacity": {"cpu": "2", "a.io/gpu": "2"}})).unwrap();
        let corrections = AdvertisedResources::of(&from_value(json!({"status": status})).unwrap()).corrections(&own);
        assert_eq!(json!(corrections), json!({"a.io/new": "4", "a.io/gone": null, "a.io/grown": "3"}));
    }
}
