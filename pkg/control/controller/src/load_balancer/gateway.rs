//! Gateways of the cluster's own gateway. They get addresses from the pool, or those of the nodes that they name.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use client::null_as_empty;
use families::Family;
use serde::Deserialize;
use serde_json::{Value, json};

use super::pool::{Claim, Pool};
use super::service::Metadata;

pub const GROUP: &str = "gateway.networking.k8s.io";

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Gateway {
    pub metadata: Metadata,
    pub spec: Spec,
    status: Status,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Spec {
    pub gateway_class_name: String,
    #[serde(deserialize_with = "null_as_empty")]
    addresses: Vec<Address>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    #[serde(deserialize_with = "null_as_empty")]
    addresses: Vec<Address>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Address {
    #[serde(rename = "type")]
    kind: Option<String>,
    #[serde(deserialize_with = "null_as_empty")]
    value: String,
}

client::cached!(Gateway, "gateway.networking.k8s.io", "v1", "gateways", at metadata);

/// The addresses of one Gateway.
#[derive(Debug)]
pub struct Reach {
    pub gateway: Arc<Gateway>,
    pub addresses: Vec<IpAddr>,
    /// Why an address is missing.
    pub obstacle: Option<String>,
}

impl Gateway {
    fn current(&self) -> impl Iterator<Item = Option<IpAddr>> + '_ {
        self.status.addresses.iter().map(|address| address.value.parse().ok())
    }

    /// What the Gateway wants from the pool. Addresses of `servers` are not part of it.
    pub fn claim(&self, servers: &BTreeSet<IpAddr>) -> Claim {
        Claim {
            owner: format!("Gateway {}", self.metadata.key()),
            has: self.current().flatten().collect(),
            chosen: self.chosen().filter(|text| shared(text, servers).is_none()).map(str::to_owned).collect(),
            families: Family::BOTH.to_vec(),
            sharing: None,
        }
    }

    fn chosen(&self) -> impl Iterator<Item = &str> {
        self.spec.addresses.iter().map(|address| address.value.as_str()).filter(|value| !value.is_empty())
    }

    /// Whether all addresses are of a type that the gateway supports. It refuses the others.
    fn is_supported(&self) -> bool {
        self.spec.addresses.iter().all(|address| matches!(address.kind.as_deref(), None | Some("IPAddress")))
    }

    /// Distributes the rest of the pool. `servers` are the addresses of the nodes with a gateway.
    pub fn assign(self: Arc<Self>, pool: &mut Pool<'_>, servers: &BTreeSet<IpAddr>) -> Reach {
        if !self.is_supported() {
            return Reach { gateway: self, addresses: Vec::new(), obstacle: None };
        }
        let mut addresses: Vec<_> = self.chosen().filter_map(|text| shared(text, servers)).collect();
        let claim = self.claim(servers);
        let mut obstacle = None;
        if addresses.is_empty() || !claim.chosen.is_empty() {
            let (own, missing) = pool.take(&claim);
            addresses.extend(own);
            obstacle = missing;
        }
        Reach { gateway: self, addresses, obstacle }
    }
}

fn shared(text: &str, servers: &BTreeSet<IpAddr>) -> Option<IpAddr> {
    text.parse().ok().filter(|address| servers.contains(address))
}

impl Reach {
    /// Whether the addresses differ from those in the status.
    pub fn is_new(&self) -> bool {
        !self.gateway.current().eq(self.addresses.iter().copied().map(Some))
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
