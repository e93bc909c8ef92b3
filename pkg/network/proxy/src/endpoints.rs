//! Chooses the endpoints of a Service's port by their state, their place and their hints.
//! See <https://kubernetes.io/docs/reference/networking/virtual-ips/>.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use component_helpers::services::{Endpoint, EndpointSlice, HintedFor};
use families::Family;
use nft::Protocol;
use reachability::LinkQuality;

use crate::node::ThisNode;

/// An endpoint of a connection.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct EndpointTarget {
    pub address: IpAddr,
    pub port: u16,
}

#[derive(Clone, Copy)]
struct EndpointState {
    ready: bool,
    serving_terminating: bool,
    local: bool,
    quality: LinkQuality,
    node: TopologyHint,
    zone: TopologyHint,
}

/// Whether an endpoint is meant for certain nodes or zones, and whether this node is among them.
#[derive(Clone, Copy)]
struct TopologyHint {
    given: bool,
    here: bool,
}

impl TopologyHint {
    fn new(names: &[HintedFor], own: &str) -> Self {
        Self { given: !names.is_empty(), here: names.iter().any(|hint| hint.name == own) }
    }
}

impl EndpointState {
    fn new(endpoint: &Endpoint, address: IpAddr, node: &ThisNode) -> Self {
        let conditions = &endpoint.conditions;
        Self {
            ready: endpoint.is_ready(),
            serving_terminating: conditions.serving.unwrap_or(true) && conditions.terminating.unwrap_or(false),
            local: !node.name.is_empty() && endpoint.node_name == node.name,
            quality: node.unreachable.quality(&endpoint.node_name, address),
            node: TopologyHint::new(&endpoint.hints.for_nodes, &node.name),
            zone: TopologyHint::new(&endpoint.hints.for_zones, &node.zone),
        }
    }

    /// An address can appear twice: in two slices, or for a new pod and for the one that had it before. The better entry counts.
    fn rank(&self) -> (bool, bool, bool) {
        (self.ready, self.ready != self.serving_terminating, self.local)
    }
}

pub struct ChosenEndpoints {
    pub cluster: Vec<EndpointTarget>,
    pub local: Vec<EndpointTarget>,
    /// The endpoints that terminate and still serve. They keep their UDP and SCTP clients, as they keep TCP connections.
    pub draining: Vec<EndpointTarget>,
}

/// The endpoints of a port in one address family, in the cluster and on this node: the ready ones or, if there are none,
/// those that still serve while terminating. Each list falls back separately. Hints narrow down only the first list.
/// Endpoints on unreachable machines count only if no other one serves, and those on lossy ones only if no better
/// one is ready.
pub fn choose(
    family: Family,
    slices: &[Arc<EndpointSlice>],
    port_name: &str,
    protocol: Protocol,
    node: &ThisNode,
) -> ChosenEndpoints {
    let mut states: BTreeMap<EndpointTarget, EndpointState> = BTreeMap::new();
    for slice in slices.iter().filter(|slice| slice.address_type == family.name()) {
        let ports =
            slice.ports.iter().filter(|p| p.name == port_name && Protocol::parse(&p.protocol) == Some(protocol));
        for port in ports.filter_map(|p| p.port) {
            for endpoint in &slice.endpoints {
                let Some(address) = endpoint.address() else { continue };
                let state = EndpointState::new(endpoint, address, node);
                let known = states.entry(EndpointTarget { address, port }).or_insert(state);
                if state.rank() > known.rank() {
                    *known = state;
                }
            }
        }
    }
    if states.values().any(|state| state.quality == LinkQuality::Good && state.ready) {
        states.retain(|_, state| state.quality == LinkQuality::Good);
    } else if states.values().any(|s| s.quality != LinkQuality::Unreachable && (s.ready || s.serving_terminating)) {
        states.retain(|_, state| state.quality != LinkQuality::Unreachable);
    }
    let usable = |ready: &dyn Fn(&EndpointState) -> bool, terminating: &dyn Fn(&EndpointState) -> bool| {
        let pick = |good: &dyn Fn(&EndpointState) -> bool| {
            states.iter().filter(|(_, state)| good(state)).map(|(target, _)| *target).collect::<Vec<_>>()
        };
        let found = pick(&|s| s.ready && ready(s));
        if found.is_empty() { pick(&|s| s.serving_terminating && terminating(s)) } else { found }
    };
    let hint = decisive_hint(&states);
    let cluster = usable(&|s| hint.is_none_or(|hint| hint(s).here), &|_| true);
    let draining = if protocol == Protocol::Tcp { Vec::new() } else { usable(&|_| false, &|_| true) };
    ChosenEndpoints { cluster, local: usable(&|s| s.local, &|s| s.local), draining }
}

/// The number of ready pods on a node. Those that terminate do not count, so that load balancers leave the node in time.
pub fn count_ready_on(node: &str, slices: &[Arc<EndpointSlice>]) -> usize {
    let count = |family: Family| {
        let all = slices.iter().filter(|slice| slice.address_type == family.name()).flat_map(|slice| &slice.endpoints);
        let ready = all.filter(|endpoint| endpoint.node_name == node && endpoint.conditions.ready != Some(false));
        ready.filter_map(Endpoint::address).collect::<BTreeSet<_>>().len()
    };
    // A pod can have an endpoint in each family.
    count(Family::V4).max(count(Family::V6))
}

/// The hints to follow, those for nodes before those for zones: every ready endpoint must have one, and at least one
/// must name this node. `None` means that any endpoint will do.
fn decisive_hint(states: &BTreeMap<EndpointTarget, EndpointState>) -> Option<fn(&EndpointState) -> TopologyHint> {
    let kinds: [fn(&EndpointState) -> TopologyHint; 2] = [|state| state.node, |state| state.zone];
    kinds.into_iter().find(|hint| {
        let mut hints = states.values().filter(|state| state.ready).map(hint);
        hints.clone().all(|hint| hint.given) && hints.any(|hint| hint.here)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn load_balancers_hear_only_of_ready_pods() {
        let endpoints = [(1, "a", true), (2, "a", false), (3, "b", true)].map(|(last, node, ready)| {
            let conditions = json!({ "ready": ready, "serving": true, "terminating": !ready });
            json!({ "addresses": [format!("10.42.0.{last}")], "nodeName": node, "conditions": conditions })
        });
        let slice =
            |endpoints| [serde_json::from_value(json!({ "addressType": "IPv4", "endpoints": endpoints })).unwrap()];
        assert_eq!(count_ready_on("a", &slice(&endpoints[..])), 1);
        assert_eq!(count_ready_on("a", &slice(&endpoints[1..])), 0);
    }
}
