//! `trafficDistribution`: the nodes and zones whose traffic an endpoint should get.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointHints, ForNode, ForZone};

/// Returns the hints of an endpoint; only ready ones have any. `PreferClose` is the older name of `PreferSameZone`.
/// Endpoints of `PreferSameNode` name their zone, too, for nodes without an endpoint.
pub(super) fn hints(service: &Service, endpoint: &Endpoint) -> Option<EndpointHints> {
    let distribution = service.spec.as_ref()?.traffic_distribution.as_deref()?;
    let is_ready = endpoint.conditions.as_ref().and_then(|conditions| conditions.ready) == Some(true);
    if !is_ready || !["PreferClose", "PreferSameZone", "PreferSameNode"].contains(&distribution) {
        return None;
    }
    let node = endpoint.node_name.as_ref().filter(|_| distribution == "PreferSameNode");
    let for_nodes = node.map(|name| vec![ForNode { name: name.clone() }]);
    let for_zones = endpoint.zone.as_ref().map(|name| vec![ForZone { name: name.clone() }]);
    (for_nodes.is_some() || for_zones.is_some()).then_some(EndpointHints { for_nodes, for_zones })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn ready_endpoints_serve_their_surroundings() {
        let zone = json!({ "forZones": [{ "name": "a" }] });
        let node = json!({ "forNodes": [{ "name": "n" }] });
        let both = json!({ "forNodes": [{ "name": "n" }], "forZones": [{ "name": "a" }] });
        for (distribution, ready, node_name, zone_name, expected) in [
            (Some("PreferSameZone"), true, Some("n"), Some("a"), zone.clone()),
            (Some("PreferClose"), true, Some("n"), Some("a"), zone.clone()),
            (Some("PreferSameNode"), true, Some("n"), Some("a"), both),
            (Some("PreferSameNode"), true, Some("n"), None, node),
            (Some("PreferSameNode"), true, None, Some("a"), zone),
            (Some("PreferSameZone"), true, Some("n"), None, Value::Null),
            (Some("PreferSameNode"), false, Some("n"), Some("a"), Value::Null),
            (None, true, Some("n"), Some("a"), Value::Null),
        ] {
            let service = json!({ "spec": { "trafficDistribution": distribution } });
            let endpoint = json!({
                "addresses": [], "conditions": { "ready": ready }, "nodeName": node_name, "zone": zone_name,
            });
            let hints = hints(
                &serde_json::from_value(service.clone()).unwrap(),
                &serde_json::from_value(endpoint.clone()).unwrap(),
            );
            assert_eq!(serde_json::to_value(hints).unwrap(), expected, "{service} {endpoint}");
        }
    }
}
