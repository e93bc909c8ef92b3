//! The annotation `service.kubernetes.io/topology-mode: Auto`: each zone gets endpoints in proportion to its CPUs, which
//! stand for the traffic that it sends.
//! See <https://kubernetes.io/docs/concepts/services-networking/topology-aware-routing/>.

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointHints, ForZone};

use crate::node::is_ready;

const ZONE: &str = "topology.kubernetes.io/zone";
/// The older name comes first, because it wins.
const ANNOTATIONS: [&str; 2] = ["service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode"];
const SERVER_ROLES: [&str; 2] = ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];

/// Thousandths of CPUs by zone.
pub(super) type Zones = BTreeMap<String, i64>;

/// The reason why the endpoints get no hints.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoHintsReason {
    #[error("Insufficient Node information: allocatable CPU or zone not specified on one or more nodes")]
    Nodes,
    #[error("Nodes only ready in one zone")]
    OneZone,
    #[error("One or more endpoints do not have a zone specified")]
    EndpointZone,
    #[error(
        "Insufficient number of endpoints ({0} endpoints, {1} zones), impossible to safely allocate proportionally"
    )]
    TooFew(usize, usize),
}

pub(super) fn is_wanted(service: &Service) -> bool {
    let mode = ANNOTATIONS.iter().find_map(|key| service.metadata.annotations.as_ref()?.get(*key));
    mode.is_some_and(|mode| mode == "Auto" || mode == "auto")
}

/// The zone and the CPUs of a node that counts. Servers do not, as upstream.
pub(super) fn weight(node: &Node) -> Option<(Option<&String>, i64)> {
    let is_server = node.metadata.labels.iter().flatten().any(|(key, _)| SERVER_ROLES.contains(&key.as_str()));
    let cpu = node.status.as_ref().and_then(|status| Quantity::parse(&status.allocatable.as_ref()?.get("cpu")?.0).ok());
    (is_ready(node) && !is_server).then(|| (zone(node), cpu.map_or(0, |cpu| cpu.milli_value())))
}

pub(super) fn zones(nodes: &[Arc<Node>]) -> Result<Zones, NoHintsReason> {
    let mut zones = Zones::new();
    for (zone, cpu) in nodes.iter().filter_map(|node| weight(node)) {
        *zones.entry(zone.filter(|_| cpu > 0).ok_or(NoHintsReason::Nodes)?.clone()).or_default() += cpu;
    }
    if zones.len() < 2 { Err(NoHintsReason::OneZone) } else { Ok(zones) }
}

/// Gives each ready endpoint of one address family a zone: its own if possible.
pub(super) fn assign<'a>(
    zones: &Zones,
    endpoints: impl Iterator<Item = &'a mut Endpoint>,
) -> Result<(), NoHintsReason> {
    let is_ready = |endpoint: &&mut Endpoint| endpoint.conditions.as_ref().and_then(|c| c.ready) == Some(true);
    let mut ready: Vec<&mut Endpoint> = endpoints.filter(is_ready).collect();
    // The result must not depend on the order of the pods.
    ready.sort_by(|a, b| a.addresses.cmp(&b.addresses));
    let mut chosen: Vec<String> =
        ready.iter().map(|e| e.zone.clone().ok_or(NoHintsReason::EndpointZone)).collect::<Result<_, _>>()?;
    let least = least_shares(zones, chosen.len()).ok_or(NoHintsReason::TooFew(chosen.len(), zones.len()))?;
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    chosen.iter().for_each(|zone| *counts.entry(zone.clone()).or_default() += 1);
    for zone in &mut chosen {
        let spare =
            |zone: &str| counts.get(zone).copied().unwrap_or(0) as i64 - least.get(zone).copied().unwrap_or(0) as i64;
        let Some(poorest) = least.keys().min_by_key(|zone| spare(zone)) else { break };
        if !zones.contains_key(zone) || spare(zone) > 0 && spare(poorest) < 0 {
            counts.entry(std::mem::replace(zone, (*poorest).to_owned())).and_modify(|count| *count -= 1);
            *counts.entry(zone.clone()).or_default() += 1;
        }
    }
    for (endpoint, name) in ready.into_iter().zip(chosen) {
        endpoint.hints = Some(EndpointHints { for_zones: Some(vec![ForZone { name }]), for_nodes: None });
    }
    Ok(())
}

/// The fewest endpoints for each zone with which none gets over a fifth more than its share of the traffic.
fn least_shares(zones: &Zones, endpoints: usize) -> Option<BTreeMap<&str, usize>> {
    let total: u128 = zones.values().map(|cpu| u128::from(cpu.unsigned_abs())).sum();
    let least = |cpu: i64| (u128::from(cpu.unsigned_abs()) * endpoints as u128 * 5).div_ceil(total * 6).max(1) as usize;
    let shares: BTreeMap<&str, usize> = zones.iter().map(|(zone, cpu)| (zone.as_str(), least(*cpu))).collect();
    (shares.values().sum::<usize>() <= endpoints).then_some(shares)
}

pub(super) fn zone(node: &Node) -> Option<&String> {
    node.metadata.labels.as_ref()?.get(ZONE)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// One letter for each endpoint's zone, and the same for the hints.
    fn hinted(cpus: &[(&str, i64)], places: &str) -> Result<String, NoHintsReason> {
        let endpoint = |(at, zone): (usize, char)| json!({"addresses": [at.to_string()], "zone": zone, "conditions": {"ready": true}});
        let mut all: Vec<Endpoint> =
            serde_json::from_value(places.char_indices().map(endpoint).collect()).expect("endpoints");
        assign(&cpus.iter().map(|(zone, cpu)| ((*zone).to_owned(), *cpu)).collect(), all.iter_mut())?;
        Ok(all.into_iter().filter_map(|endpoint| endpoint.hints?.for_zones).flatten().map(|zone| zone.name).collect())
    }

    #[test]
    fn zones_get_endpoints_in_proportion_to_their_cpus() {
        let even = [("a", 4), ("b", 4)];
        assert_eq!(hinted(&even, "abab").as_deref(), Ok("abab"));
        assert_eq!(hinted(&even, "aaaa").as_deref(), Ok("bbaa"));
        assert_eq!(hinted(&even, "abc"), Err(NoHintsReason::TooFew(3, 2)));
        assert_eq!(hinted(&even, "abcc").as_deref(), Ok("abab"), "no node of the third zone counts");
        assert_eq!(hinted(&[("a", 6), ("b", 2)], "aabb").as_deref(), Ok("aaab"));
        assert_eq!(hinted(&even, ""), Err(NoHintsReason::TooFew(0, 2)));
    }
}
