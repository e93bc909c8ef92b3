//! Accessors for the fields of a Service that allocation uses.

use std::collections::BTreeSet;
use std::net::IpAddr;

use apimachinery::meta::{ObjectExt as _, object_mut};
use apis::addresses::sloppy_ip;
use families::Family;
use serde_json::Value;

/// The listed addresses; just `None` for a headless Service.
pub(super) fn addresses(service: &Value) -> Vec<String> {
    service.array_at("spec/clusterIPs").iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

pub(super) fn families(service: &Value) -> Vec<Family> {
    service.array_at("spec/ipFamilies").iter().filter_map(|name| Family::from_name(name.as_str()?)).collect()
}

pub(super) fn held_addresses(service: &Value) -> Vec<IpAddr> {
    service.array_at("spec/clusterIPs").iter().filter_map(Value::as_str).filter_map(sloppy_ip).collect()
}

/// The node ports, including the one for health checks.
pub(super) fn held_ports(service: &Value) -> BTreeSet<u16> {
    let ports = service.array_at("spec/ports").iter().filter_map(|port| port.i64_at("nodePort"));
    let ports = ports.chain(service.i64_at("spec/healthCheckNodePort"));
    ports.filter_map(|n| u16::try_from(n).ok()).filter(|n| *n > 0).collect()
}

pub(super) fn needs_address(service: &Value) -> bool {
    service.str_at("spec/type") != "ExternalName"
}

pub(super) fn needs_node_ports(service: &Value) -> bool {
    matches!(service.str_at("spec/type"), "NodePort" | "LoadBalancer")
}

pub(super) fn needs_health_port(service: &Value) -> bool {
    service.str_at("spec/type") == "LoadBalancer" && service.str_at("spec/externalTrafficPolicy") == "Local"
}

pub(super) fn spec(service: &mut Value) -> &mut serde_json::Map<String, Value> {
    object_mut(object_mut(service).entry("spec").or_insert(Value::Null))
}

pub(super) fn ports_mut(service: &mut Value) -> &mut [Value] {
    match spec(service).get_mut("ports") {
        Some(Value::Array(ports)) => ports,
        _ => &mut [],
    }
}
