//! The usage of an object, by quota resource.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::extended_resources::IMPLICIT_PREFIX;
use apimachinery::meta::ObjectExt;
use apimachinery::quantity::{Quantity, QuantityFormat};
use serde_json::Value;

use super::RESOURCE_CLAIMS;
use crate::amounts::amounts;
use crate::{Amounts, PodResources, Requirement, ResourceStatus};

/// Kinds whose count has a short name in addition to `count/<resource>`.
const ALIASED: &[&str] = &[
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
];
/// Quotas for these resources require every container to specify them.
const OBLIGING: &[&str] = &["cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"];
const CLASS_MARK: &str = ".storageclass.storage.k8s.io/";
/// Follows the name of a DeviceClass.
pub(super) const DEVICES_MARK: &str = ".deviceclass.resource.k8s.io/devices";
/// A request for all matching devices counts as the most that a claim can get.
const DEVICES_MAX: i64 = 32;

pub(super) fn one() -> Quantity {
    Quantity::new(1, QuantityFormat::DecimalSi)
}

/// `count/pods`, `count/deployments.apps`
pub(super) fn count_name(group: &str, resource: &str) -> String {
    if group.is_empty() { format!("count/{resource}") } else { format!("count/{resource}.{group}") }
}

/// Returns true if a quota resource counts objects of this kind.
pub fn counts(quota_resource: &str, group: &str, resource: &str) -> bool {
    if quota_resource == count_name(group, resource) {
        return true;
    }
    if !group.is_empty() {
        return (group, resource) == RESOURCE_CLAIMS
            && (quota_resource.ends_with(DEVICES_MARK) || is_extended_request(quota_resource));
    }
    match resource {
        "pods" => is_pod_resource(quota_resource),
        "services" => matches!(quota_resource, "services" | "services.nodeports" | "services.loadbalancers"),
        "persistentvolumeclaims" => {
            matches!(quota_resource, "persistentvolumeclaims" | "requests.storage")
                || quota_resource.contains(CLASS_MARK)
        }
        _ => ALIASED.contains(&resource) && quota_resource == resource,
    }
}

fn is_pod_resource(name: &str) -> bool {
    const PLAIN: &[&str] = &["pods", "cpu", "memory", "ephemeral-storage"];
    const SCOPED: &[&str] = &["cpu", "memory", "ephemeral-storage"];
    if PLAIN.contains(&name) || name.starts_with("hugepages-") {
        return true;
    }
    match name.split_once('.') {
        Some(("limits", rest)) => SCOPED.contains(&rest),
        // Quotas for extended resources exist only for requests.
        Some(("requests", rest)) => SCOPED.contains(&rest) || rest.starts_with("hugepages-") || is_extended(rest),
        _ => false,
    }
}

/// An extended resource, such as a device: its domain is not one of Kubernetes' own, or it stands for a DeviceClass.
fn is_extended(name: &str) -> bool {
    name.starts_with(IMPLICIT_PREFIX)
        || name
            .split_once('/')
            .is_some_and(|(domain, _)| domain != "kubernetes.io" && !domain.ends_with(".kubernetes.io"))
}

pub fn is_extended_request(quota_resource: &str) -> bool {
    quota_resource.strip_prefix("requests.").is_some_and(is_extended)
}

/// The kind (group, plural) that a quota resource counts.
pub(super) fn resources_of(quota_resource: &str) -> Option<(String, String)> {
    if let Some(counted) = quota_resource.strip_prefix("count/") {
        let (resource, group) = counted.split_once('.').unwrap_or((counted, ""));
        return Some((group.to_owned(), resource.to_owned()));
    }
    if quota_resource.ends_with(DEVICES_MARK) {
        return Some((RESOURCE_CLAIMS.0.to_owned(), RESOURCE_CLAIMS.1.to_owned()));
    }
    let found = ALIASED.iter().find(|resource| counts(quota_resource, "", resource))?;
    Some((String::new(), (*found).to_owned()))
}

/// The usage of an object. `now` is in Unix seconds: a pod past its grace period only counts as an object.
pub fn usage(group: &str, resource: &str, object: &Value, now: i64) -> Amounts {
    let mut used = Amounts::from([(count_name(group, resource), one())]);
    if (group, resource) == RESOURCE_CLAIMS {
        add_devices(&mut used, object);
    }
    if !group.is_empty() {
        return used;
    }
    match resource {
        "pods" if !is_over(object, now) => add_pod(&mut used, object),
        "pods" => {}
        "services" => add_service(&mut used, object),
        "persistentvolumeclaims" => add_claim(&mut used, object),
        _ if ALIASED.contains(&resource) => {
            used.insert(resource.to_owned(), one());
        }
        _ => {}
    }
    used
}

fn is_over(pod: &Value, now: i64) -> bool {
    let terminal = matches!(pod.str_at("status/phase"), "Succeeded" | "Failed");
    terminal || grace_end(pod).is_some_and(|at| at < now)
}

pub(super) fn grace_end(pod: &Value) -> Option<i64> {
    apimachinery::time::parse_seconds(pod.meta_str("deletionTimestamp"))
}

fn add_pod(used: &mut Amounts, pod: &Value) {
    used.insert("pods".to_owned(), one());
    let spec = PodResources::from_json(pod);
    let status = ResourceStatus::from_json(pod);
    add_compute(used, &status.held(&spec, Requirement::Requests), &status.held(&spec, Requirement::Limits));
}

/// Adds requests under their plain and prefixed names, and limits under the prefixed one.
fn add_compute(used: &mut Amounts, requests: &Amounts, limits: &Amounts) {
    const SCOPED: &[&str] = &["cpu", "memory", "ephemeral-storage"];
    for (name, amount) in requests {
        if SCOPED.contains(&name.as_str()) || name.starts_with("hugepages-") {
            used.insert(name.clone(), *amount);
            used.insert(format!("requests.{name}"), *amount);
        } else if is_extended(name) {
            used.insert(format!("requests.{name}"), *amount);
        }
    }
    for (name, amount) in limits.iter().filter(|(name, _)| SCOPED.contains(&name.as_str())) {
        used.insert(format!("limits.{name}"), *amount);
    }
}

fn add_service(used: &mut Amounts, service: &Value) {
    let ports = service.array_at("spec/ports");
    let count = |n: usize| Quantity::new(i64::try_from(n).unwrap_or(i64::MAX), QuantityFormat::DecimalSi);
    let mut node_ports = 0;
    let mut balancers = 0;
    match service.str_at("spec/type") {
        "NodePort" => node_ports = ports.len(),
        "LoadBalancer" => {
            balancers = 1;
            let allocates = service.at("spec/allocateLoadBalancerNodePorts").and_then(Value::as_bool) != Some(false);
            let taken = ports.iter().filter(|p| p.i64_at("nodePort").unwrap_or(0) != 0).count();
            node_ports = if allocates { ports.len() } else { taken };
        }
        _ => {}
    }
    used.insert("services".to_owned(), one());
    used.insert("services.nodeports".to_owned(), count(node_ports));
    used.insert("services.loadbalancers".to_owned(), count(balancers));
}

fn add_claim(used: &mut Amounts, claim: &Value) {
    let annotated = claim.annotations().and_then(|a| a.get("volume.beta.kubernetes.io/storage-class"));
    let class = annotated.and_then(Value::as_str).unwrap_or_else(|| claim.str_at("spec/storageClassName"));
    used.insert("persistentvolumeclaims".to_owned(), one());
    if !class.is_empty() {
        used.insert(format!("{class}{CLASS_MARK}persistentvolumeclaims"), one());
    }
    let asked = amounts(claim.at("spec/resources/requests"));
    let allocated = amounts(claim.at("status/allocatedResources"));
    let Some(size) = asked.get("storage").into_iter().chain(allocated.get("storage")).max().copied() else { return };
    used.insert("requests.storage".to_owned(), size);
    if !class.is_empty() {
        used.insert(format!("{class}{CLASS_MARK}requests.storage"), size);
    }
}

/// Only one of a request's alternatives is chosen, so the largest counts for each class.
fn add_devices(used: &mut Amounts, claim: &Value) {
    for request in claim.array_at("spec/devices/requests") {
        let mut largest: BTreeMap<&str, i64> = BTreeMap::new();
        for wanted in request.get("exactly").into_iter().chain(request.array_at("firstAvailable")) {
            let is_all = wanted.str_at("allocationMode") == "All";
            let count = if is_all { DEVICES_MAX } else { wanted.i64_at("count").unwrap_or(1) };
            let most = largest.entry(wanted.str_at("deviceClassName")).or_default();
            *most = count.max(*most);
        }
        for (class, count) in largest {
            *used.entry(format!("{class}{DEVICES_MARK}")).or_default() +=
                Quantity::new(count, QuantityFormat::DecimalSi);
        }
    }
}

/// Returns why a pod cannot be counted: a quota for compute resources requires every container to specify them.
pub fn missing_constraints(pod: &Value, hard: &BTreeSet<String>) -> Option<String> {
    // With an amount for the whole pod, its containers need none.
    let whole = |field: &str| pod.at(&format!("spec/resources/{field}")).is_some_and(|v| !v.is_null());
    if whole("requests") || whole("limits") {
        return None;
    }
    let required: Vec<&String> = hard.iter().filter(|name| OBLIGING.contains(&name.as_str())).collect();
    let mut missing: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for container in pod.array_at("spec/containers").iter().chain(pod.array_at("spec/initContainers")) {
        let mut has = Amounts::new();
        add_compute(&mut has, &amounts(container.at("resources/requests")), &amounts(container.at("resources/limits")));
        for name in required.iter().filter(|name| !has.contains_key(**name)) {
            missing.entry(name.as_str()).or_default().insert(container.str_at("name"));
        }
    }
    let part = |(name, containers): (&str, BTreeSet<&str>)| {
        format!("{name} for: {}", containers.into_iter().collect::<Vec<_>>().join(","))
    };
    let parts: Vec<String> = missing.into_iter().map(part).collect();
    (!parts.is_empty()).then(|| format!("must specify {}", parts.join("; ")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::amounts::shown;

    #[test]
    fn objects_use_what_upstream_counts() {
        let pod = json!({"spec": {"containers": [{"resources": {
            "requests": {"cpu": "1", "memory": "1Gi", "example.com/gpu": "2"}, "limits": {"cpu": "2", "example.com/gpu": "2"}}}]}});
        let mut done = pod.clone();
        done["status"] = json!({"phase": "Succeeded"});
        let mut deleted = pod.clone();
        deleted["metadata"] = json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
        let cases = [
            (
                "",
                "pods",
                &pod,
                "count/pods=1,cpu=1,limits.cpu=2,memory=1Gi,pods=1,requests.cpu=1,requests.example.com/gpu=2,requests.memory=1Gi",
            ),
            ("", "pods", &done, "count/pods=1"),
            ("", "pods", &deleted, "count/pods=1"),
            ("", "secrets", &json!({}), "count/secrets=1,secrets=1"),
            ("apps", "deployments", &json!({}), "count/deployments.apps=1"),
            ("", "endpoints", &json!({}), "count/endpoints=1"),
            (
                "resource.k8s.io",
                "resourceclaims",
                &json!({"spec": {"devices": {"requests": [{"exactly": {"deviceClassName": "gpu", "count": 5}}, {"firstAvailable": [
                    {"deviceClassName": "gpu", "count": 2}, {"deviceClassName": "gpu"}, {"deviceClassName": "nic", "allocationMode": "All"}]}]}}}),
                "count/resourceclaims.resource.k8s.io=1,gpu.deviceclass.resource.k8s.io/devices=7,nic.deviceclass.resource.k8s.io/devices=32",
            ),
            (
                "",
                "services",
                &json!({"spec": {"type": "ClusterIP", "ports": [{}]}}),
                "count/services=1,services=1,services.loadbalancers=0,services.nodeports=0",
            ),
            (
                "",
                "services",
                &json!({"spec": {"type": "NodePort", "ports": [{}, {}]}}),
                "count/services=1,services=1,services.loadbalancers=0,services.nodeports=2",
            ),
            (
                "",
                "services",
                &json!({"spec": {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "ports": [{"nodePort": 1}, {}]}}),
                "count/services=1,services=1,services.loadbalancers=1,services.nodeports=1",
            ),
            (
                "",
                "persistentvolumeclaims",
                &json!({"spec": {"storageClassName": "gold", "resources": {"requests": {"storage": "1Gi"}}}}),
                "count/persistentvolumeclaims=1,gold.storageclass.storage.k8s.io/persistentvolumeclaims=1,gold.storageclass.storage.k8s.io/requests.storage=1Gi,persistentvolumeclaims=1,requests.storage=1Gi",
            ),
        ];
        let now = 1_900_000_000;
        for (group, resource, object, want) in cases {
            let got = usage(group, resource, object, now);
            assert_eq!(shown(&got), want, "{resource}");
            assert!(got.keys().all(|name| counts(name, group, resource)), "{got:?}");
        }
    }

    #[test]
    fn quota_resources_map_to_kinds() {
        for (name, want) in [
            ("pods", Some(("", "pods"))),
            ("limits.memory", Some(("", "pods"))),
            ("requests.example.com/gpu", Some(("", "pods"))),
            ("count/deployments.apps", Some(("apps", "deployments"))),
            ("count/jobs.batch", Some(("batch", "jobs"))),
            ("services.nodeports", Some(("", "services"))),
            ("gold.storageclass.storage.k8s.io/requests.storage", Some(("", "persistentvolumeclaims"))),
            ("limits.example.com/gpu", None),
            ("gpu.deviceclass.resource.k8s.io/devices", Some(("resource.k8s.io", "resourceclaims"))),
            ("widgets", None),
        ] {
            let want = want.map(|(g, r)| (g.to_owned(), r.to_owned()));
            assert_eq!(resources_of(name), want, "{name}");
        }
    }

    #[test]
    fn containers_must_specify_limited_resources() {
        let pod = json!({"spec": {"containers": [{"name": "b"}, {"name": "a"}, {"name": "c", "resources": {"requests": {"cpu": "1"}}}]}});
        let hard = |names: &[&str]| names.iter().map(|n| (*n).to_owned()).collect::<BTreeSet<_>>();
        let text = missing_constraints(&pod, &hard(&["cpu", "limits.memory", "pods"])).unwrap();
        assert_eq!(text, "must specify cpu for: a,b; limits.memory for: a,b,c");
        assert_eq!(missing_constraints(&pod, &hard(&["pods"])), None);
    }
}
