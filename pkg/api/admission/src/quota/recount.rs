//! Counts the usage of a quota from all objects of its namespace.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use apimachinery::meta::ObjectExt;
use apimachinery::quantity::Quantity;
use serde_json::Value;

use super::extended::extended_usage;
use super::scopes::matches;
use super::usage::{DEVICE_CLASSES, RESOURCE_CLAIMS, is_extended_request, resources_of, usage};
use crate::resources::{Amounts, add, amounts, mask};

/// The resources (group, plural) that quotas with these hard limits need for a recount. Only DeviceClasses have no
/// namespace.
pub fn watched_resources<'a>(hard: impl IntoIterator<Item = &'a str>) -> Vec<(String, String)> {
    let mut resources = BTreeSet::new();
    for name in hard {
        resources.extend(resources_of(name));
        if is_extended_request(name) {
            resources.extend([RESOURCE_CLAIMS, DEVICE_CLASSES].map(owned));
        }
    }
    resources.into_iter().collect()
}

fn owned((group, resource): (&str, &str)) -> (String, String) {
    (group.to_owned(), resource.to_owned())
}

/// The usage for each limit in the quota's status. `objects` has the objects of the [`watched_resources`].
pub fn recount<T: Borrow<Value>>(quota: &Value, objects: &BTreeMap<(String, String), Vec<T>>, now: i64) -> Amounts {
    let hard: BTreeSet<String> = amounts(quota.at("status/hard")).into_keys().collect();
    let mut used: Amounts = hard.iter().map(|name| (name.clone(), Quantity::ZERO)).collect();
    let listed = |kind| objects.get(&owned(kind)).map_or(&[][..], Vec::as_slice);
    for ((group, resource), objects) in objects {
        let is_counted = |object: &&Value| !object.namespace().is_empty() && matches(quota, group, resource, object);
        let counted: Vec<&Value> = objects.iter().map(Borrow::borrow).filter(is_counted).collect();
        for object in &counted {
            add(&mut used, &mask(&usage(group, resource, object, now), &hard));
        }
        if (group.as_str(), resource.as_str()) == RESOURCE_CLAIMS {
            add(&mut used, &mask(&extended_usage(counted, listed(DEVICE_CLASSES), listed(("", "pods")), now), &hard));
        }
    }
    used
}
