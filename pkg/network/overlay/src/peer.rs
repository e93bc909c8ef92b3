//! How a Node announces the way to reach it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use apimachinery::json;
use component_helpers::meta::StringMap;
pub use failover::pod_network::{BACKEND_TYPE, PUBLIC_IP, PUBLIC_IPV6};
use families::{Family, HasFamily as _};
use ipnet::IpNet;
use netlink::Mac;
use serde::{Deserialize, Serialize};

use crate::transport::{ClusterTransport, NodeState, ORDER, STATE};
use crate::{Backend, VNI};

/// Why a node cannot be a peer. The text follows the node's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    #[error("uses the backend {theirs:?}, this one {ours:?}; give all nodes the same --flannel-backend")]
    Backend { theirs: String, ours: &'static str },
    #[error("announces {0:?}, which is not an {1} address")]
    Address(String, Family),
    #[error("announces VXLAN data that cannot be read: {0}")]
    VxlanData(String),
    #[error("announces VXLAN network {0}, this one uses {VNI}")]
    Network(u32),
}

/// Flannel's annotations with the backend's data for each family.
pub const BACKEND_DATA: &str = "flannel.alpha.coreos.com/backend-data";
pub const BACKEND_V6_DATA: &str = "flannel.alpha.coreos.com/backend-v6-data";
const KUBE_SUBNET_MANAGER: &str = "flannel.alpha.coreos.com/kube-subnet-manager";

/// A second view of Nodes: only the overlay reads their annotations, and it needs no status.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Node {
    pub metadata: NodeMeta,
    pub spec: NodeSpec,
}

/// The shared views lack the time of creation, or keep all labels.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeMeta {
    pub name: String,
    namespace: String,
    pub uid: String,
    pub resource_version: String,
    creation_timestamp: Option<String>,
    pub annotations: StringMap,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct NodeSpec {
    #[serde(rename = "podCIDR")]
    pub pod_cidr: String,
    #[serde(rename = "podCIDRs")]
    pub pod_cidrs: Vec<String>,
}

client::cached!(Node, "", "v1", "nodes", at metadata);

impl Node {
    /// The node's pod ranges, once it has them.
    pub fn ranges(&self) -> impl Iterator<Item = IpNet> {
        let one = std::slice::from_ref(&self.spec.pod_cidr);
        let all = if self.spec.pod_cidrs.is_empty() { one } else { &self.spec.pod_cidrs };
        all.iter().filter_map(|range| range.parse::<IpNet>().ok()).map(|range| range.trunc())
    }

    fn range(&self, family: Family) -> Option<IpNet> {
        self.ranges().find(|range| range.family() == family)
    }

    /// Whether the difference matters to other nodes.
    pub fn is_like(&self, other: &Self) -> bool {
        let keys = [BACKEND_TYPE, PUBLIC_IP, BACKEND_DATA, PUBLIC_IPV6, BACKEND_V6_DATA, STATE, ORDER];
        self.ranges().eq(other.ranges()) && keys.iter().all(|key| self.annotation(key) == other.annotation(key))
    }

    /// `None` for a node that does not run Coracle's pod network.
    pub fn state(&self) -> Option<NodeState> {
        json::from_str(self.annotation(STATE)).ok()
    }

    pub fn order(&self) -> Option<ClusterTransport> {
        json::from_str(self.annotation(ORDER)).ok()
    }

    pub fn announced_backend(&self) -> Option<Backend> {
        self.annotation(BACKEND_TYPE).parse().ok()
    }

    pub fn announced_address(&self, family: Family) -> Option<IpAddr> {
        self.annotation(keys(family).0).parse().ok().filter(|address| family.includes(*address))
    }

    pub fn may_send_by(&self, backend: Backend) -> bool {
        self.announced_backend() == Some(backend) || self.state().is_some_and(|state| state.may_send_by(backend))
    }

    /// Fails if the node has announced only other backends.
    pub fn check_backend(&self, ours: Backend) -> Result<(), PeerError> {
        let theirs = self.annotation(BACKEND_TYPE);
        if ["", ours.as_str()].contains(&theirs) || self.state().is_some_and(|state| state.transport.accepts(ours)) {
            return Ok(());
        }
        Err(PeerError::Backend { theirs: theirs.to_owned(), ours: ours.as_str() })
    }

    pub fn creation_order(&self) -> impl Ord {
        (&self.metadata.creation_timestamp, &self.metadata.name)
    }

    fn annotation(&self, key: &str) -> &str {
        self.metadata.annotations.get(key).map(String::as_str).unwrap_or_default()
    }
}

/// The keys of a node's address and of the backend's data.
fn keys(family: Family) -> (&'static str, &'static str) {
    match family {
        Family::V4 => (PUBLIC_IP, BACKEND_DATA),
        Family::V6 => (PUBLIC_IPV6, BACKEND_V6_DATA),
    }
}

/// Another node, as announced by itself for one family.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Peer {
    pub range: IpNet,
    pub address: IpAddr,
    /// The hardware address of its VXLAN device; `None` with host-gw.
    pub mac: Option<Mac>,
}

#[derive(Deserialize, Serialize)]
struct VxlanData {
    #[serde(rename = "VNI")]
    vni: u32,
    #[serde(rename = "VtepMAC")]
    mac: String,
}

/// The annotations that announce this node's endpoint of one family.
pub fn announcement(backend: Backend, address: IpAddr, mac: Option<Mac>) -> BTreeMap<&'static str, String> {
    let data = mac.map(|mac| VxlanData { vni: VNI, mac: mac.to_string() });
    let (address_key, data_key) = keys(address.family());
    [
        (address_key, address.to_string()),
        (BACKEND_TYPE, backend.as_str().to_owned()),
        (data_key, serde_json::to_string(&data).unwrap_or_default()),
        (KUBE_SUBNET_MANAGER, "true".to_owned()),
    ]
    .into_iter()
    .collect()
}

/// The annotations that the Node does not have yet.
pub fn news(node: &Node, announcement: BTreeMap<&'static str, String>) -> BTreeMap<&'static str, String> {
    announcement.into_iter().filter(|(key, value)| node.annotation(key) != value).collect()
}

/// The peer that a Node describes for one family. `Ok(None)` while the Node has no range or no announcement; an error with the remedy
/// if it cannot be reached.
pub fn peer_of(node: &Node, backend: Backend, family: Family) -> Result<Option<Peer>, PeerError> {
    let (address_key, data_key) = keys(family);
    let (Some(range), public) = (node.range(family), node.annotation(address_key)) else { return Ok(None) };
    let other = node.annotation(BACKEND_TYPE);
    if public.is_empty() || other.is_empty() {
        return Ok(None);
    }
    node.check_backend(backend)?;
    let address = node.announced_address(family);
    let address = address.ok_or_else(|| PeerError::Address(public.to_owned(), family))?;
    let mac = match backend {
        Backend::HostGateway | Backend::WireGuard => None,
        Backend::Vxlan => Some(vxlan_mac(node.annotation(data_key))?),
    };
    Ok(Some(Peer { range, address, mac }))
}

fn vxlan_mac(data: &str) -> Result<Mac, PeerError> {
    let data: VxlanData = json::from_str(data).map_err(|error| PeerError::VxlanData(error.to_string()))?;
    if data.vni != VNI {
        return Err(PeerError::Network(data.vni));
    }
    data.mac.parse::<Mac>().map_err(|error| PeerError::VxlanData(error.to_string()))
}

/// The peers of the node `own` that it reaches by its `address`, and the problems of Nodes that cannot be peers. Nodes are processed by name, so that a
/// range claimed twice always goes to the same one.
pub fn peers_of(nodes: &[impl AsRef<Node>], own: &Node, address: IpAddr, backend: Backend) -> (Vec<Peer>, Vec<String>) {
    let mut others: Vec<&Node> = nodes.iter().map(AsRef::as_ref).collect();
    others.retain(|node| node.metadata.name != own.metadata.name);
    others.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    let family = address.family();
    let mut peers: Vec<Peer> = Vec::new();
    let mut problems: Vec<String> = Vec::new();
    for node in others {
        let name = &node.metadata.name;
        match peer_of(node, backend, family) {
            Ok(None) => {}
            Err(problem) => problems.push(format!("node {name} {problem}")),
            Ok(Some(peer)) => match conflict(&peer, &peers, own.range(family), address) {
                Some(problem) => problems.push(format!("node {name} {problem}")),
                None => peers.push(peer),
            },
        }
    }
    (peers, problems)
}

/// The reason why `peer` clashes with this node or with one of `peers`.
fn conflict(peer: &Peer, peers: &[Peer], own: Option<IpNet>, address: IpAddr) -> Option<String> {
    let overlaps = |range: &IpNet| range.contains(&peer.range.network()) || peer.range.contains(&range.network());
    if peer.address == address {
        return Some(format!("announces this node's own address {address}; give each node its own --node-ip"));
    }
    if own.as_ref().is_some_and(overlaps) {
        return Some(format!("has the pod range {}, which overlaps this node's own", peer.range));
    }
    let other = peers.iter().find(|other| overlaps(&other.range) || other.address == peer.address)?;
    if other.address == peer.address {
        return Some(format!(
            "announces the address {address} of another node; give each its own --node-ip",
            address = peer.address
        ));
    }
    Some(format!("has the pod range {}, which overlaps another node's", peer.range))
}
