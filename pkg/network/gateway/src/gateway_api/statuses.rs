//! The statuses of the API's objects, as patches of what differs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use component_helpers::gateways::{CONTROLLER, GROUP, GatewayClass};
use component_helpers::meta::{Condition, DetailedMeta};
use serde_json::{Value, json};

use super::addresses::{GatewayAddresses, NOT_ASSIGNED, NOT_USABLE};
use super::attach::OwnGateway;
use super::conditions::{DesiredCondition, merge};
use super::kinds::{GatewayApiSnapshot, VERSION};
use super::listeners::ListenerState;
use super::plan::{GatewayPlan, PlannedRoute};
use super::references::ConditionFault;
use super::route_types::{ParentReference, ParentStatus};
use super::types::{GatewayStatus, GroupKind, ListenerStatus};

/// This feature needs a pool of addresses.
const STATIC_ADDRESSES: &str = "GatewayStaticAddresses";
/// The optional features of the API that the gateway has, in order.
const FEATURES: &[&str] = &[
    "GRPCRoute",
    "GRPCRouteNamedRouteRule",
    "Gateway",
    "GatewayAddressEmpty",
    "GatewayHTTPListenerIsolation",
    "GatewayHTTPSListenerDetectMisdirectedRequests",
    "GatewayPort8080",
    STATIC_ADDRESSES,
    "HTTPRoute",
    "HTTPRoute303RedirectStatusCode",
    "HTTPRoute307RedirectStatusCode",
    "HTTPRoute308RedirectStatusCode",
    "HTTPRouteBackendProtocolH2C",
    "HTTPRouteBackendProtocolWebSocket",
    "HTTPRouteBackendRequestHeaderModification",
    "HTTPRouteBackendTimeout",
    "HTTPRouteCORS",
    "HTTPRouteDestinationPortMatching",
    "HTTPRouteHostRewrite",
    "HTTPRouteMethodMatching",
    "HTTPRouteNamedRouteRule",
    "HTTPRouteParentRefPort",
    "HTTPRoutePathRedirect",
    "HTTPRoutePathRewrite",
    "HTTPRoutePortRedirect",
    "HTTPRouteQueryParamMatching",
    "HTTPRouteRequestMirror",
    "HTTPRouteRequestMultipleMirrors",
    "HTTPRouteRequestPercentageMirror",
    "HTTPRouteRequestTimeout",
    "HTTPRouteResponseHeaderModification",
    "HTTPRouteSchemeRedirect",
    "ReferenceGrant",
];

/// A merge patch for the status of an object, valid for one version of it.
#[derive(Clone, Debug)]
pub struct StatusPatch {
    pub path: String,
    pub body: Value,
}

impl StatusPatch {
    fn new(plural: &str, metadata: &DetailedMeta, status: Value) -> Self {
        let namespace = match metadata.namespace.as_str() {
            "" => String::new(),
            namespace => format!("/namespaces/{namespace}"),
        };
        Self {
            path: format!("/apis/{GROUP}/{VERSION}{namespace}/{plural}/{}/status", metadata.name),
            body: json!({ "metadata": { "resourceVersion": metadata.resource_version }, "status": status }),
        }
    }
}

/// What the gateways of the cluster know about the nodes.
pub struct GatewayNodes<'a> {
    pub addresses: &'a GatewayAddresses,
    /// The name of the own node and those of all nodes with a gateway.
    pub node: &'a str,
    pub nodes: &'a BTreeSet<String>,
    /// The ports that the own node cannot give.
    pub failed_ports: &'a BTreeMap<u16, String>,
}

/// Separates a port's error from the node in a condition's message.
const ON_NODE: &str = " on node ";

impl GatewayNodes<'_> {
    /// Returns why a port is not served. Every gateway reports and withdraws the errors of its own node only, so that
    /// they do not overwrite each other.
    fn port_fault(&self, port: u16, old: &[Condition]) -> Option<ConditionFault> {
        const REASON: &str = "PortUnavailable";
        if let Some(error) = self.failed_ports.get(&port) {
            return Some(ConditionFault::new(REASON, format!("port {port}: {error}{ON_NODE}{}", self.node)));
        }
        let reported = old.iter().find(|condition| condition.kind == "Accepted" && condition.reason == REASON)?;
        let (_, node) = reported.message.rsplit_once(ON_NODE)?;
        let is_current = node != self.node && self.nodes.contains(node);
        is_current.then(|| ConditionFault::new(REASON, reported.message.clone()))
    }
}

/// Returns the patches for all statuses that are not as they should be.
pub fn find_changes(
    snapshot: &GatewayApiSnapshot,
    plan: &GatewayPlan<'_>,
    place: &GatewayNodes<'_>,
    now: &str,
) -> Vec<StatusPatch> {
    let mut patches = class_changes(snapshot, place.addresses.has_pool, now);
    for own in plan.gateways.values() {
        let metadata = &own.gateway.metadata;
        let old = &own.gateway.status;
        let status = gateway_status(own, place, now);
        if status != *old {
            let GatewayStatus { addresses, conditions, listeners } = status;
            let status = json!({ "addresses": addresses, "conditions": conditions, "listeners": listeners });
            patches.push(StatusPatch::new("gateways", metadata, status));
        }
    }
    patches.extend(plan.routes.iter().filter_map(|planned| route_change(planned, now)));
    patches
}

fn class_changes(snapshot: &GatewayApiSnapshot, has_pool: bool, now: &str) -> Vec<StatusPatch> {
    let version = &snapshot.bundle_version;
    let supported = match version.starts_with("v1.") {
        true => DesiredCondition::is("SupportedVersion", "SupportedVersion"),
        false => {
            let message = format!("the definitions are of version {version:?}; v1 is supported");
            DesiredCondition::is_not("SupportedVersion", &ConditionFault::new("UnsupportedVersion", message))
        }
    };
    let own = snapshot.classes.iter().filter(|class| class.spec.controller_name == CONTROLLER);
    let change = |class: &Arc<GatewayClass>| {
        let parameters = class.spec.parameters_ref.as_ref();
        let fault = parameters.map(|_| ConditionFault::new("InvalidParameters", "parametersRef is not supported"));
        let wanted = [DesiredCondition::unless("Accepted", fault.as_ref()), supported.clone()];
        let conditions = merge(&class.status.conditions, &wanted, class.metadata.generation, now);
        let names = FEATURES.iter().filter(|name| has_pool || **name != STATIC_ADDRESSES);
        let features: Value = names.map(|name| json!({ "name": name })).collect();
        let declared = &class.status.supported_features;
        let is_outdated = conditions != class.status.conditions || (!declared.is_null() && *declared != features);
        let status = json!({ "conditions": conditions, "supportedFeatures": features });
        is_outdated.then(|| StatusPatch::new("gatewayclasses", &class.metadata, status))
    };
    own.filter_map(change).collect()
}

fn gateway_status(own: &OwnGateway<'_>, place: &GatewayNodes<'_>, now: &str) -> GatewayStatus {
    let generation = own.gateway.metadata.generation;
    let old = &own.gateway.status;
    let mut accepted = 0;
    let mut programmed = 0;
    let mut listeners = Vec::new();
    for listener in &own.listeners {
        let known = old.listeners.iter().find(|status| status.name == listener.spec.name);
        let conditions = known.map(|status| &status.conditions[..]).unwrap_or_default();
        let port_fault = place.port_fault(listener.spec.port, conditions);
        let fault = listener.rejected.as_ref().or(port_fault.as_ref());
        let is_programmed = own.fault.is_none() && fault.is_none() && listener.is_ready();
        accepted += usize::from(fault.is_none());
        programmed += usize::from(is_programmed);
        let wanted = listener_conditions(listener, fault, is_programmed);
        listeners.push(ListenerStatus {
            name: listener.spec.name.clone(),
            supported_kinds: listener
                .kinds
                .iter()
                .map(|kind| GroupKind { group: Some(GROUP.to_owned()), kind: kind.name().to_owned() })
                .collect(),
            attached_routes: listener.attached,
            conditions: merge(conditions, &wanted, generation, now),
        });
    }
    let published = place.addresses.published(own.gateway, own.fault.is_some());
    let invalid = ConditionFault::new("ListenersNotValid", "the conditions of the listeners say why");
    let is_accepted = match &own.fault {
        // Without an address it is well-formed, but cannot be served.
        Some(fault) if !lacks_address(fault) => DesiredCondition::is_not("Accepted", fault),
        _ if accepted == 0 => DesiredCondition::is_not("Accepted", &invalid),
        _ if accepted < listeners.len() => {
            DesiredCondition { message: invalid.message, ..DesiredCondition::is("Accepted", invalid.reason) }
        }
        _ => DesiredCondition::is("Accepted", "Accepted"),
    };
    let is_programmed = match &own.fault {
        Some(fault) if lacks_address(fault) => Some(fault.clone()),
        Some(_) => Some(ConditionFault::new("Invalid", "the Gateway is not accepted")),
        None if programmed == 0 => Some(ConditionFault::new("Invalid", "no listener can be served")),
        None if published.is_empty() => Some(ConditionFault::new(NOT_ASSIGNED, "no server's node has an address")),
        None => None,
    };
    let wanted = [is_accepted, DesiredCondition::unless("Programmed", is_programmed.as_ref())];
    GatewayStatus { addresses: published, conditions: merge(&old.conditions, &wanted, generation, now), listeners }
}

fn lacks_address(fault: &ConditionFault) -> bool {
    matches!(fault.reason, NOT_USABLE | NOT_ASSIGNED)
}

fn listener_conditions(
    listener: &ListenerState<'_>,
    fault: Option<&ConditionFault>,
    is_programmed: bool,
) -> Vec<DesiredCondition> {
    let not_programmed = ConditionFault::new("Invalid", "the other conditions say why");
    let mut wanted = vec![
        DesiredCondition::unless("Accepted", fault),
        DesiredCondition::unless("Programmed", (!is_programmed).then_some(&not_programmed)),
        DesiredCondition::unless("ResolvedRefs", listener.unresolved.as_ref()),
        match &listener.conflict {
            Some(conflict) => DesiredCondition { is_true: true, ..DesiredCondition::is_not("Conflicted", conflict) },
            None => DesiredCondition::is_not("Conflicted", &ConditionFault::new("NoConflicts", "")),
        },
    ];
    if listener.overlaps {
        wanted.push(DesiredCondition::is("OverlappingTLSConfig", "OverlappingHostnames"));
    }
    wanted
}

fn route_change(planned: &PlannedRoute<'_>, now: &str) -> Option<StatusPatch> {
    let metadata = &planned.route.metadata;
    let old = &planned.route.status.parents;
    let find = |reference| planned.parents.iter().find(|parent| parent.reference == reference);
    let update = |reference, conditions: &[Condition]| {
        let parent = find(reference)?;
        let wanted = route_conditions(planned, parent.fault.as_ref());
        Some(ParentStatus {
            parent_ref: parent.reference.clone(),
            controller_name: CONTROLLER.to_owned(),
            conditions: merge(conditions, &wanted, metadata.generation, now),
        })
    };
    let is_own = |status: &ParentStatus| status.controller_name == CONTROLLER;
    let kept = old.iter().filter_map(|status| match is_own(status) {
        true => update(&status.parent_ref, &status.conditions),
        false => Some(status.clone()),
    });
    let is_new =
        |reference: &ParentReference| !old.iter().any(|status| is_own(status) && status.parent_ref == *reference);
    let new = planned.parents.iter().map(|parent| parent.reference).filter(|reference| is_new(reference));
    let parents: Vec<_> = kept.chain(new.filter_map(|reference| update(reference, &[]))).collect();
    (parents != *old).then(|| StatusPatch::new(planned.kind.plural(), metadata, json!({ "parents": parents })))
}

fn route_conditions(planned: &PlannedRoute<'_>, fault: Option<&ConditionFault>) -> Vec<DesiredCondition> {
    let compiled = &planned.compiled;
    let mut wanted = vec![
        DesiredCondition::unless("Accepted", fault),
        DesiredCondition::unless("ResolvedRefs", compiled.unresolved.as_ref()),
    ];
    if fault.is_none() && !compiled.invalid.is_empty() {
        let message = format!("Dropped Rule: {}", compiled.invalid.join("; "));
        wanted.push(DesiredCondition { message, ..DesiredCondition::is("PartiallyInvalid", "UnsupportedValue") });
    }
    wanted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateways_report_only_the_ports_of_their_own_node() {
        let nodes = ["a", "b"].map(str::to_owned).into();
        let addresses = GatewayAddresses::default();
        let taken = BTreeMap::from([(80, "taken".to_owned())]);
        let fault = |node, failed_ports: &BTreeMap<u16, String>, reported: &str| {
            let place = GatewayNodes { addresses: &addresses, node, nodes: &nodes, failed_ports };
            let old = Condition {
                kind: "Accepted".into(),
                reason: "PortUnavailable".into(),
                message: reported.into(),
                ..Condition::default()
            };
            place.port_fault(80, &[old]).map(|fault| fault.message)
        };
        // The own node, whether its port is taken, the message that is there, the one that should be.
        let cases = [
            ("a", true, "", Some("port 80: taken on node a")),
            ("a", false, "port 80: taken on node a", None),
            ("b", false, "port 80: taken on node a", Some("port 80: taken on node a")),
            ("b", false, "port 80: taken on node former", None),
        ];
        for (node, is_taken, reported, expected) in cases {
            let failed = if is_taken { &taken } else { &BTreeMap::new() };
            assert_eq!(fault(node, failed, reported).as_deref(), expected, "{node} {reported}");
        }
    }
}
