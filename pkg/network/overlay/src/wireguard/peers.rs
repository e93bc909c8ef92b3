//! Chooses the peers among the Nodes. Keys tell them apart, so two sites may have equal addresses.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use ipnet::IpNet;

use crate::Backend;
use crate::peer::Node;
use crate::transport::WireGuardIdentity;

const CANDIDATES_MAX: usize = 8;

#[derive(Clone, Debug)]
pub struct WireGuardPeer {
    pub name: String,
    pub identity: WireGuardIdentity,
    /// They come from the Node's specification, never from its announcement.
    pub ranges: BTreeSet<IpNet>,
}

impl WireGuardPeer {
    /// The endpoints that a node with the endpoints `own` can try, in order. One in `cluster` would lead into the tunnel.
    pub fn candidates(&self, own: &[SocketAddr], cluster: &[IpNet]) -> Vec<SocketAddr> {
        let mut candidates = Vec::new();
        for endpoint in self.identity.internal.iter().chain(&self.identity.external).take(CANDIDATES_MAX) {
            let ip = endpoint.ip();
            let is_machine = !ip.is_loopback() && !ip.is_unspecified() && !ip.is_multicast();
            let is_outside = !own.contains(endpoint) && !cluster.iter().any(|range| range.contains(&ip));
            let has_family = own.iter().any(|own| own.is_ipv4() == ip.is_ipv4());
            if is_machine && is_outside && has_family && !candidates.contains(endpoint) {
                candidates.push(*endpoint);
            }
        }
        candidates
    }
}

/// The peers of `own`, and the problems of Nodes that cannot be peers. Of two with one key or one range, the older counts.
pub fn peers_of(nodes: &[Arc<Node>], own: &Node) -> (Vec<WireGuardPeer>, Vec<String>) {
    let mut others = Vec::from_iter(nodes.iter().map(AsRef::as_ref).filter(|it| it.metadata.name != own.metadata.name));
    others.sort_by(|a, b| a.creation_order().cmp(&b.creation_order()));
    let own_identity = own.state().and_then(|state| state.wireguard);
    let mut keys = Vec::from_iter(own_identity.map(|identity| (identity.key, &own.metadata.name)));
    let mut taken = Vec::from_iter(own.ranges());

    let mut peers = Vec::new();
    let mut problems = Vec::new();
    for node in others {
        let name = &node.metadata.name;
        if let Err(problem) = node.check_backend(Backend::WireGuard) {
            problems.push(format!("node {name} {problem}"));
            continue;
        }
        let Some(identity) = node.state().and_then(|state| state.wireguard) else { continue };

        let is_taken = |range: &IpNet| taken.iter().any(|other| other.contains(range) || range.contains(other));
        if let Some((_, holder)) = keys.iter().find(|(key, _)| *key == identity.key) {
            problems.push(format!("node {name} announces the WireGuard key of node {holder}"));
        } else if let Some(range) = node.ranges().find(is_taken) {
            problems.push(format!("node {name} has the pod range {range}, which overlaps another node's"));
        } else {
            keys.push((identity.key, name));
            taken.extend(node.ranges());
            peers.push(WireGuardPeer { name: name.clone(), identity, ranges: node.ranges().collect() });
        }
    }
    (peers, problems)
}
