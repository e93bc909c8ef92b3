//! Removes the entries of connection tracking that disagree with our rules, as the plugin `portmap` does for UDP.

use std::net::{IpAddr, SocketAddr};

use families::{HasFamily as _, PerFamily};
use ipnet::IpNet;
use nft::Protocol;
use nft::conntrack::{self, ConntrackFlow, ConntrackScope};

use crate::config::PortMapping;

/// A host port of UDP or SCTP, whose clients may keep their own port for ever.
pub struct HostPort {
    protocol: Protocol,
    /// `None` for every address of the node.
    address: Option<IpAddr>,
    port: u16,
    pod: SocketAddr,
}

impl HostPort {
    /// `None` for TCP.
    pub fn new(mapping: &PortMapping, pod: IpAddr) -> Option<Self> {
        Some(Self {
            protocol: Protocol::parse(&mapping.protocol.to_ascii_uppercase()).filter(|it| *it != Protocol::Tcp)?,
            address: mapping.host_ip.parse().ok().filter(|address: &IpAddr| !address.is_unspecified()),
            port: mapping.host_port,
            pod: SocketAddr::new(pod, mapping.container_port),
        })
    }

    fn matches(&self, flow: &ConntrackFlow) -> bool {
        let to = flow.destination;
        (self.protocol, self.port, self.pod.is_ipv4()) == (flow.protocol, to.port(), to.is_ipv4())
            && self.address.is_none_or(|address| address == to.ip())
    }
}

/// After the rules of `ports` were added: removes their flows that lead somewhere else.
pub fn forget_bypassing(ports: &[HostPort]) {
    forget_at(ports, |port, flow| flow.translated_destination != port.pod);
}

/// After the rules of `ports` were restored: removes the flows that began without them. Those that a Service has taken stay.
pub fn forget_untranslated(ports: &[HostPort]) {
    forget_at(ports, |_, flow| flow.translated_destination == flow.destination);
}

/// After the rules of `ports` were removed: removes their flows to the pod.
pub fn forget_mapped(ports: &[HostPort]) {
    forget_at(ports, |port, flow| flow.translated_destination == port.pod);
}

fn forget_at(ports: &[HostPort], is_stale: fn(&HostPort, &ConntrackFlow) -> bool) {
    if ports.is_empty() {
        return;
    }
    forget(ConntrackScope::All, |flow, is_local| {
        is_local(flow.destination.ip()) && ports.iter().any(|port| port.matches(flow) && is_stale(port, flow))
    });
}

/// Removes the flows that left the cluster with a pod's address while the rules were missing.
pub fn forget_unmasqueraded(pods: &PerFamily<IpNet>, cluster: &PerFamily<IpNet>) {
    let has = |ranges: &PerFamily<IpNet>, end: SocketAddr| {
        ranges.get(end.ip().family()).is_some_and(|it| it.contains(&end.ip()))
    };
    forget(ConntrackScope::Unanswered, |flow, is_local| {
        // A Service may lead to a pod with this node's own address.
        let to = flow.translated_destination;
        !is_local(to.ip()) && has(pods, flow.translated_source) && !has(cluster, to)
    });
}

/// `is_stale` also gets a test for the addresses of this node. New clients work anyway, so a failure stops no pod.
fn forget(among: ConntrackScope, is_stale: impl Fn(&ConntrackFlow, &dyn Fn(IpAddr) -> bool) -> bool) {
    let is_local = netlink::address::local_test().map_err(std::io::Error::other);
    let removed = is_local.and_then(|is_local| conntrack::remove(among, |flow| is_stale(flow, &is_local)));
    if let Err(error) = removed {
        tracing::warn!(%error, "cannot remove conntrack entries, so UDP clients that keep their port may miss a host port");
    }
}
