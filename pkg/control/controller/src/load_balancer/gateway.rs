//! Gateways of the cluster's own gateway. They get addresses from the pool, or those of the nodes that they name.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use component_helpers::gateways::Gateway;
use families::Family;
use serde_json::{Value, json};

use super::pool::{AddressClaim, AddressPool};

/// The addresses of one Gateway.
#[derive(Debug)]
pub struct GatewayAddresses {
    pub gateway: Arc<Gateway>,
    pub addresses: Vec<IpAddr>,
    /// Why an address is missing.
    pub obstacle: Option<String>,
}

/// What the Gateway wants from the pool. Addresses of `servers` are not part of it.
pub fn claim(gateway: &Gateway, servers: &BTreeSet<IpAddr>) -> AddressClaim {
    AddressClaim {
        owner: format!("Gateway {}", gateway.metadata.key()),
        has: gateway.assigned_addresses().flatten().collect(),
        chosen: gateway.chosen_addresses().filter(|text| shared(text, servers).is_none()).map(str::to_owned).collect(),
        families: Family::BOTH.to_vec(),
        sharing: None,
    }
}

/// Whether all addresses are of a type that the gateway supports. It refuses the others.
fn is_supported(gateway: &Gateway) -> bool {
    gateway.spec.addresses.iter().all(|address| matches!(address.kind.as_deref(), None | Some("IPAddress")))
}

/// Distributes the rest of the pool. `servers` are the addresses of the nodes with a gateway.
pub fn assign(gateway: Arc<Gateway>, pool: &mut AddressPool<'_>, servers: &BTreeSet<IpAddr>) -> GatewayAddresses {
    if !is_supported(&gateway) {
        return GatewayAddresses { gateway, addresses: Vec::new(), obstacle: None };
    }
    let mut addresses: Vec<_> = gateway.chosen_addresses().filter_map(|text| shared(text, servers)).collect();
    let claim = claim(&gateway, servers);
    let mut obstacle = None;
    if addresses.is_empty() || !claim.chosen.is_empty() {
        let (own, missing) = pool.take(&claim);
        addresses.extend(own);
        obstacle = missing;
    }
    GatewayAddresses { gateway, addresses, obstacle }
}

fn shared(text: &str, servers: &BTreeSet<IpAddr>) -> Option<IpAddr> {
    text.parse().ok().filter(|address| servers.contains(address))
}

impl GatewayAddresses {
    /// Whether the addresses differ from those in the status.
    pub fn is_new(&self) -> bool {
        !self.gateway.assigned_addresses().eq(self.addresses.iter().copied().map(Some))
    }

    /// The patch of the Gateway's status, if the Gateway still has the version that was planned for.
    pub fn patch(&self) -> Value {
        let addresses: Vec<_> = self.addresses.iter().map(|ip| json!({ "type": "IPAddress", "value": ip })).collect();
        json!({
            "metadata": { "resourceVersion": self.gateway.metadata.resource_version },
            "status": { "addresses": addresses },
        })
    }
}
