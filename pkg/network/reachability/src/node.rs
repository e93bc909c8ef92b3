//! The fields of a Node that say where other nodes reach it.

use std::net::{IpAddr, SocketAddr};

use client::Change;
use families::{Family, HasFamily as _, address_at};
use ipnet::IpNet;
use serde::Deserialize;

/// The network over which nodes talk to each other.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Network {
    /// Coracle's pod network, where each node has the address of its pods' gateway. Firewalls let it through already.
    Pods,
    /// The nodes' own addresses, if another plugin runs the pod network.
    Nodes,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Node {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Metadata {
    pub name: String,
    pub namespace: String,
    pub resource_version: String,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
struct Spec {
    #[serde(rename = "podCIDRs")]
    pod_cidrs: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
struct Status {
    addresses: Vec<Address>,
    conditions: Vec<Condition>,
    #[serde(rename = "daemonEndpoints")]
    daemons: Daemons,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
struct Daemons {
    #[serde(rename = "kubeletEndpoint")]
    kubelet: Daemon,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
struct Daemon {
    #[serde(rename = "Port")]
    port: u16,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
struct Address {
    #[serde(rename = "type")]
    kind: String,
    address: String,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

client::cached!(Node, "", "v1", "nodes", at metadata);

impl Node {
    /// The node's address in that network. Without an own address of the family, it has no pod network of it either.
    pub fn address_in(&self, network: Network, family: Family) -> Option<IpAddr> {
        let own = self.internal_addresses().find(|own| family.includes(*own))?;
        match network {
            Network::Nodes => (!own.is_loopback()).then_some(own),
            Network::Pods => {
                let mut ranges = self.spec.pod_cidrs.iter().filter_map(|range| range.parse::<IpNet>().ok());
                ranges.find(|range| range.family() == family).map(|range| address_at(&range, 1))
            }
        }
    }

    /// The machine's internal and external addresses.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.status.addresses.iter().filter_map(|address| address.address.parse().ok())
    }

    pub fn internal_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let internal = self.status.addresses.iter().filter(|address| address.kind == "InternalIP");
        internal.filter_map(|own| own.address.parse().ok())
    }

    /// The address of the kubelet's API.
    pub fn kubelet(&self) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.internal_addresses().next()?, self.status.daemons.kubelet.port))
    }

    pub fn has_condition(&self, kind: &str, status: &str) -> bool {
        self.status.conditions.iter().any(|condition| condition.kind == kind && condition.status == status)
    }

    /// Whether a change concerns these fields. Most changes are heartbeats.
    pub fn differs(change: &Change<Self>) -> bool {
        let both = change.old.as_ref().zip(change.new.as_ref());
        both.is_none_or(|(old, new)| old.spec != new.spec || old.status != new.status)
    }
}
