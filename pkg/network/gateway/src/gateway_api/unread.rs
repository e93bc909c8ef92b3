//! The settings of Gateways and routes that the gateway does not apply. The API grows, and each new field may be a
//! protection, so all close their object unless they are known to keep nobody out.

use std::collections::BTreeMap;

use component_helpers::gateways::ADDRESS_ANNOTATIONS;
use gateway_proxy::protections::restrictions;
use gateway_proxy::unread::closes_if_unread;
use serde::Deserialize;
use serde_json::Value;

use super::route_types::{Route, RouteRule};
use super::types::{Gateway, Listener};

const HARMLESS_FIELDS: [&str; 8] = [
    "allowedListeners",
    "backend",
    "defaultScope",
    "labels",
    "name",
    "retry",
    "sessionPersistence",
    "useDefaultGateways",
];
/// An annotation for a load balancer with one of these in its name chooses who can reach the address.
const PLACING: [&str; 4] = ["pool", "ipam", "loadbalancerip", "load-balancer-ip"];

/// The fields of an object that its type lacks.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(transparent)]
pub struct UnreadFields(BTreeMap<String, Value>);

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        _ => true,
    }
}

/// Each part comes with the start of its fields' names.
fn find_field<'a>(parts: impl IntoIterator<Item = (&'static str, &'a UnreadFields)>) -> Option<String> {
    parts.into_iter().find_map(|(start, UnreadFields(fields))| {
        let (name, _) =
            fields.iter().find(|(name, value)| is_set(value) && !HARMLESS_FIELDS.contains(&name.as_str()))?;
        Some(format!("the field {start}{name} is not supported"))
    })
}

fn describe_annotation(key: &str) -> String {
    format!("the annotation {key} is not supported")
}

fn chooses_clients(key: &str, value: &str) -> bool {
    let is_placing = PLACING.iter().any(|word| key.to_ascii_lowercase().contains(word));
    !ADDRESS_ANNOTATIONS.contains(&key)
        && !key.starts_with("external-dns.")
        && (is_placing || closes_if_unread(key, value))
}

pub fn of_gateway(gateway: &Gateway) -> Option<String> {
    let spec = &gateway.spec;
    let for_balancer = spec.infrastructure.annotations.iter().filter(|(key, value)| chooses_clients(key, value.trim()));
    let mut annotations = for_balancer.map(|(key, _)| key.as_str()).chain(restrictions(&gateway.metadata.annotations));
    find_field([("", &spec.unread), ("tls.", &spec.tls.unread), ("infrastructure.", &spec.infrastructure.unread)])
        .or_else(|| annotations.next().map(describe_annotation))
}

pub fn of_listener(listener: &Listener) -> Option<String> {
    find_field([
        ("", &listener.unread),
        ("tls.", &listener.tls.unread),
        ("allowedRoutes.", &listener.allowed_routes.unread),
        ("allowedRoutes.namespaces.", &listener.allowed_routes.namespaces.unread),
    ])
}

/// What the route has for all its rules counts for each.
pub fn of_rule(route: &Route, rule: &RouteRule) -> Option<String> {
    let matches = rule.matches.iter().map(|one| ("matches.", &one.unread));
    let values = rule.matches.iter().flat_map(|one| one.path.iter().chain(&one.headers).chain(&one.query_params));
    let backends = rule.backend_refs.iter().map(|one| ("backendRefs.", &one.unread));
    let parts = [("spec.", &route.spec.unread), ("", &rule.unread)].into_iter().chain(matches).chain(backends);
    find_field(parts.chain(values.map(|one| ("matches.*.", &one.unread))))
        .or_else(|| restrictions(&route.metadata.annotations).next().map(describe_annotation))
}
