//! Defaults for Pods that do not apply to pod templates.

use apimachinery::{Object, meta::object_mut};
use pod_rules::PodResources;
use pod_rules::Requirement::{Limits, Requests};
use serde_json::{Map, Value};

use crate::podspec::default_pod_spec;
use crate::podspec::defaults::drop_init_annotations;
use crate::podspec::resources::{HUGE_PAGES, is_overcommit_allowed, is_pod_level};
use crate::tree::{FillFields, JsonFields, spec_mut};

pub fn default(pod: &mut Object) {
    if let Some(metadata) = object_mut(pod).sub("metadata") {
        drop_init_annotations(metadata);
    }
    let Some(spec) = spec_mut(pod) else { return };
    default_pod_spec(spec);
    spec.default_value("enableServiceLinks", || true.into());
    if spec.int("terminationGracePeriodSeconds").is_some_and(|seconds| seconds < 0) {
        spec.insert("terminationGracePeriodSeconds".to_owned(), 1.into());
    }
    let host_network = spec.flag("hostNetwork");
    for list in ["containers", "initContainers"] {
        spec.each(list, |container| {
            if host_network {
                container.each("ports", default_host_port);
            }
            if let Some(resources) = container.sub("resources") {
                requests_from_limits(resources);
            }
        });
    }
    pod_level_resources(spec);
}

fn default_host_port(port: &mut Map<String, Value>) {
    if let Some(number) = port.int("containerPort").filter(|n| *n != 0) {
        port.default_nonzero("hostPort", number);
    }
}

/// Sets missing requests to the limits.
fn requests_from_limits(resources: &mut Map<String, Value>) {
    let Some(Value::Object(limits)) = resources.get("limits") else { return };
    let requests = resources.field("requests");
    let missing = limits.iter().filter(|(name, _)| requests.get(name).is_none());
    let missing: Vec<_> = missing.map(|(name, limit)| (name.clone(), limit.clone())).collect();
    fill(resources, "requests", missing);
}

/// Completes the resources of the pod as a whole. Limits of huge pages default to the sum of the containers' limits.
/// Missing requests default to the sum of the containers' requests, or else to the limit.
fn pod_level_resources(spec: &mut Map<String, Value>) {
    let resources = spec.field("resources");
    let given = |list: &str| resources.field(list).as_object().is_some_and(|r| !r.is_empty());
    if !given("limits") && !given("requests") {
        return;
    }
    let [requested, limited] =
        [Requests, Limits].map(|list| PodResources::from_json_spec(spec).containers_totals(list));
    let huge: Vec<_> = limited.into_iter().filter(|(name, _)| name.starts_with(HUGE_PAGES)).collect();
    let Some(resources) = spec.sub("resources") else { return };
    fill(resources, "limits", huge.into_iter().map(|(name, sum)| (name, sum.to_string().into())).collect());
    let limits = resources.field("limits").as_object().cloned().unwrap_or_default();
    if limits.is_empty() {
        return;
    }
    let sums = requested.into_iter();
    let sums = sums.filter(|(name, _)| is_pod_level(name) && is_overcommit_allowed(name));
    let mut requests: Vec<(String, Value)> = sums.map(|(name, sum)| (name, sum.to_string().into())).collect();
    requests.extend(limits.into_iter().filter(|(name, _)| is_pod_level(name)));
    if let Some(resources) = spec.sub("resources") {
        fill(resources, "requests", requests);
    }
}

/// Adds missing `entries` to a resource list.
fn fill(resources: &mut Map<String, Value>, list: &str, entries: Vec<(String, Value)>) {
    if entries.is_empty() {
        return;
    }
    let list = resources.sub_or_new(list);
    for (name, value) in entries {
        list.entry(name).or_insert(value);
    }
}
