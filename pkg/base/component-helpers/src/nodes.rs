//! The view of Nodes: where other machines reach them, and whether they are ready.

use std::net::{IpAddr, SocketAddr};

use client::ObjectChange;
use ipnet::IpNet;
use serde::Deserialize;

use crate::meta::{ConditionState, ObjectMeta};

/// The label of nodes that also run a server.
pub const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// Every node holds this for all others, and a change of any field wakes its loops.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Node {
    pub metadata: ObjectMeta,
    spec: NodeSpec,
    pub status: NodeStatus,
}

client::cached!(Node, "", "v1", "nodes", at metadata);

impl Node {
    pub fn pod_ranges(&self) -> impl Iterator<Item = IpNet> {
        self.spec.pod_cidrs.iter().filter_map(|range| range.parse().ok())
    }

    /// The machine's internal and external addresses.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.status.addresses.iter().filter_map(|address| address.address.parse().ok())
    }

    pub fn internal_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.status.addresses_of("InternalIP").filter_map(|text| text.parse().ok())
    }

    /// The address of the kubelet's API.
    pub fn kubelet(&self) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.internal_addresses().next()?, self.status.daemon_endpoints.kubelet_endpoint.port))
    }

    pub fn has_condition(&self, kind: &str, status: &str) -> bool {
        self.status.conditions.iter().any(|condition| condition.is(kind, status))
    }

    /// Whether a change concerns these fields. Most changes are heartbeats.
    pub fn differs(change: &ObjectChange<Self>) -> bool {
        let both = change.old.as_ref().zip(change.new.as_ref());
        both.is_none_or(|(old, new)| old.spec != new.spec || old.status != new.status)
    }
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
struct NodeSpec {
    #[serde(rename = "podCIDRs")]
    pod_cidrs: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeStatus {
    #[serde(deserialize_with = "client::null_as_empty")]
    addresses: Vec<NodeAddress>,
    #[serde(deserialize_with = "client::null_as_empty")]
    conditions: Vec<ConditionState>,
    daemon_endpoints: NodeDaemonEndpoints,
}

impl NodeStatus {
    /// The addresses of one type, such as `ExternalIP`.
    pub fn addresses_of(&self, kind: &'static str) -> impl Iterator<Item = &String> {
        self.addresses.iter().filter(move |address| address.kind == kind).map(|address| &address.address)
    }
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
struct NodeAddress {
    #[serde(rename = "type")]
    kind: String,
    address: String,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
struct NodeDaemonEndpoints {
    kubelet_endpoint: DaemonEndpoint,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
struct DaemonEndpoint {
    #[serde(rename = "Port")]
    port: u16,
}
