//! Nodes as places for load balancers.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use component_helpers::meta::DetailedMeta;
use component_helpers::nodes::CONTROL_PLANE;
use failover::node_faults;
use k8s_openapi::api::core::v1::Node;

use crate::node;

/// If a node has this label with the value `true`, nodes without it serve no load balancers.
const ENABLED: &str = "svccontroller.k3s.cattle.io/enablelb";
/// Restricts a Service with this label to nodes with the same value.
const POOL: &str = "svccontroller.k3s.cattle.io/lbpool";
/// Upstream's label for nodes that no load balancer may use.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// The servers put this annotation on a Node whose own address they cannot reach, and that connects from another one.
pub const BEHIND_NAT: &str = "coracle.io/behind-nat";
const FORWARDING_FAULTS: [&str; 4] = [
    node_faults::PODS_UNREACHABLE,
    node_faults::POD_NETWORK_UNREACHABLE,
    node_faults::POD_NETWORK_UNAVAILABLE,
    node_faults::SERVICE_PROXY_UNAVAILABLE,
];

/// A port of a node.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct HostPort {
    port: u16,
    protocol: String,
}

impl HostPort {
    /// `protocol` as in the API: `TCP`, `UDP` or `SCTP`; empty means TCP.
    pub fn new(port: u16, protocol: &str) -> Self {
        Self { port, protocol: if protocol.is_empty() { "TCP" } else { protocol }.to_owned() }
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.port, self.protocol)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct LoadBalancerHost {
    pub name: String,
    pub is_ready: bool,
    /// Whether the machine also runs a server, and so the gateway.
    pub is_server: bool,
    is_behind_nat: bool,
    /// Whether its proxy or its pod network fails, so that it cannot pass requests on.
    pub is_faulty: bool,
    pub external: Vec<IpAddr>,
    pub internal: Vec<IpAddr>,
    pub kubelet: Option<HostPort>,
    /// Those of Gateways. Only a Service that has the node already keeps them.
    pub gateway_ports: Vec<HostPort>,
    /// Those of this controller.
    labels: BTreeMap<String, String>,
}

impl LoadBalancerHost {
    pub fn new(node: &Node) -> Self {
        let status = node.status.as_ref();
        let addresses = |kind: &str| {
            let all = status.into_iter().flat_map(|status| status.addresses.iter().flatten());
            all.filter(|address| address.type_ == kind).filter_map(|address| address.address.parse().ok()).collect()
        };
        let kubelet = status.and_then(|status| status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref());
        let labels = node.metadata.labels.iter().flatten();
        let labels = labels.filter(|(key, _)| [ENABLED, POOL, EXCLUDED].contains(&key.as_str()));
        Self {
            name: node.metadata.name.clone().unwrap_or_default(),
            is_ready: node::is_ready(node) && !failover::suspicion::is_cut_off(node),
            is_server: node.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(CONTROL_PLANE)),
            is_faulty: node_faults::of(node).any(|(fault, _)| FORWARDING_FAULTS.contains(&fault.condition)),
            is_behind_nat: node.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(BEHIND_NAT)),
            external: addresses("ExternalIP"),
            internal: addresses("InternalIP"),
            gateway_ports: Vec::new(),
            kubelet: kubelet.and_then(|endpoint| Some(HostPort::new(endpoint.port.try_into().ok()?, "TCP"))),
            labels: labels.map(|(key, value)| (key.clone(), value.clone())).collect(),
        }
    }

    /// The external addresses or, if there are none, the internal ones.
    pub fn public(&self) -> &[IpAddr] {
        if self.external.is_empty() { &self.internal } else { &self.external }
    }

    /// Whether only its own site can reach the node. An external address or the label says that it is wanted anyway.
    pub fn is_hidden(&self) -> bool {
        self.is_behind_nat && self.external.is_empty() && !self.is_enabled()
    }

    /// Whether the node's label makes load balancers a matter of labelled nodes.
    pub fn is_enabled(&self) -> bool {
        self.labels.get(ENABLED).is_some_and(|value| value == "true")
    }

    /// Whether the node's labels allow it to serve this Service.
    pub fn may_serve(&self, service: &DetailedMeta) -> bool {
        let pool = service.labels.get(POOL);
        !self.labels.contains_key(EXCLUDED) && (pool.is_none() || pool == self.labels.get(POOL))
    }
}
