//! The addresses of Gateways: those of the servers' nodes, which all Gateways share. If the cluster has a pool, the
//! controller for load balancers gives each Gateway its own, in the Gateway's status.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use component_helpers::gateways::{GatewayAddress, chosen_addresses};

use super::references::ConditionFault;
use super::types::Gateway;

pub const NOT_USABLE: &str = "AddressNotUsable";
pub const NOT_ASSIGNED: &str = "AddressNotAssigned";

#[derive(Default)]
pub struct GatewayAddresses {
    /// Those of the servers' nodes, and their virtual address.
    pub nodes: BTreeSet<String>,
    /// Those of them that clients should use.
    pub live: BTreeSet<String>,
    /// The addresses that the servers have themselves, and so can tell apart. A router may translate the others.
    pub direct: BTreeSet<IpAddr>,
    pub has_pool: bool,
}

/// Whether a value names one of these addresses. IPv6 has several spellings.
fn is_in(value: &str, addresses: impl IntoIterator<Item = impl AsRef<str>>) -> bool {
    let parse = |text: &str| text.parse::<IpAddr>().ok();
    let wanted = parse(value);
    addresses
        .into_iter()
        .any(|address| address.as_ref() == value || (wanted.is_some() && parse(address.as_ref()) == wanted))
}

fn wanted(gateway: &Gateway) -> impl Iterator<Item = &str> {
    let annotations = [&gateway.spec.infrastructure.annotations, &gateway.metadata.annotations];
    chosen_addresses(&gateway.spec.addresses, annotations).into_iter()
}

impl GatewayAddresses {
    /// Returns why a Gateway cannot be reached where it wants to be.
    pub fn find_fault(&self, gateway: &Gateway) -> Option<ConditionFault> {
        let mut all = gateway.spec.addresses.iter();
        let other = all.find(|address| !matches!(address.kind.as_deref(), None | Some("IPAddress")));
        if let Some(address) = other {
            let kind = address.kind.as_deref().unwrap_or_default();
            return Some(ConditionFault::new(
                "UnsupportedAddress",
                format!("addresses of type {kind} are not supported"),
            ));
        }
        if !self.has_pool {
            let unusable = wanted(gateway).find(|value| !is_in(value, &self.nodes))?;
            return Some(ConditionFault::new(
                NOT_USABLE,
                format!("{unusable} is not an address of a server's node, and load-balancer-addresses has no pool"),
            ));
        }
        let given = || gateway.status.addresses.iter().map(|address| &address.value);
        if let Some(unusable) = wanted(gateway).find(|value| !is_in(value, given())) {
            let message =
                format!("{unusable} is neither a free load balancer address nor an address of a server's node");
            return Some(ConditionFault::new(NOT_USABLE, message));
        }
        let is_waiting = given().next().is_none();
        is_waiting.then(|| ConditionFault::new(NOT_ASSIGNED, "the Gateway has no load balancer address yet"))
    }

    /// Returns the own addresses of a Gateway, with `None` for those of the nodes.
    pub fn places(&self, gateway: &Gateway) -> BTreeSet<Option<IpAddr>> {
        if !self.has_pool {
            return [None].into_iter().collect();
        }
        let given = gateway.status.addresses.iter().map(|address| &address.value);
        let place = |value: &String| if is_in(value, &self.nodes) { Some(None) } else { value.parse().ok().map(Some) };
        given.filter_map(place).collect()
    }

    /// The addresses of the nodes to which a Gateway keeps. `None` means all.
    pub fn chosen_of_nodes(&self, gateway: &Gateway) -> Option<Arc<[IpAddr]>> {
        let of_nodes = wanted(gateway).filter(|value| is_in(value, &self.nodes));
        let chosen: Arc<[_]> = of_nodes.filter_map(|value| value.parse().ok()).collect();
        (!chosen.is_empty() && chosen.iter().all(|address| self.direct.contains(address))).then_some(chosen)
    }

    /// The addresses in the status of a Gateway: those that it asks for, or else the live ones.
    pub fn published(&self, gateway: &Gateway, has_fault: bool) -> Vec<GatewayAddress> {
        if self.has_pool {
            return gateway.status.addresses.clone();
        }
        if has_fault {
            return Vec::new();
        }
        let is_chosen = |address: &&String| match wanted(gateway).next() {
            None => self.live.contains(*address),
            Some(_) => is_in(address, wanted(gateway)),
        };
        let chosen = self.nodes.iter().filter(is_chosen);
        chosen.map(|address| GatewayAddress { kind: Some("IPAddress".to_owned()), value: address.clone() }).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pool_gives_gateways_addresses_of_their_own() {
        let nodes = ["192.0.2.1", "fd00::1"].map(str::to_owned).into();
        let addresses = GatewayAddresses { nodes, has_pool: true, ..GatewayAddresses::default() };
        let list = |values: &[&str]| values.iter().map(|value| json!({ "value": value })).collect::<Vec<_>>();
        let own = |address: &str| Some(address.parse::<IpAddr>().unwrap());
        // The wanted addresses, those in the status, the reason of the fault, and the places.
        for (wanted, given, reason, places) in [
            (&[][..], &[][..], "AddressNotAssigned", vec![]),
            (&[""], &["192.0.2.100"], "", vec![own("192.0.2.100")]),
            (&[], &["192.0.2.100", "fd00::100"], "", vec![own("192.0.2.100"), own("fd00::100")]),
            (&["FD00:0::100"], &["fd00::100"], "", vec![own("fd00::100")]),
            (&["192.0.2.101"], &["192.0.2.100"], "AddressNotUsable", vec![own("192.0.2.100")]),
            (&["192.0.2.101"], &[], "AddressNotUsable", vec![]),
            (&["192.0.2.1"], &["192.0.2.1"], "", vec![None]),
            (&["fd00:0::1", "fd00::100"], &["fd00::1", "fd00::100"], "", vec![None, own("fd00::100")]),
        ] {
            let gateway = json!({ "spec": { "addresses": list(wanted) }, "status": { "addresses": list(given) } });
            let gateway: Gateway = serde_json::from_value(gateway).unwrap();
            let fault = addresses.find_fault(&gateway);
            assert_eq!(fault.map_or("", |fault| fault.reason), reason, "{wanted:?} {given:?}");
            assert_eq!(addresses.places(&gateway), places.into_iter().collect(), "{wanted:?} {given:?}");
            assert_eq!(addresses.published(&gateway, true), gateway.status.addresses);
        }
    }
}
