//! Removes stale entries of connection tracking. UDP has no end of a connection, and SCTP clients often use the same port
//! again. So the kernel would keep sending their packets to an endpoint that is gone, or to a Service that had no endpoint
//! before.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

use families::{Family, HasFamily as _};
use tokio::process::Command;

use crate::model::{PortRules, Protocol, Target};

/// A set of entries to remove.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Stale {
    family: Family,
    protocol: Protocol,
    kind: Kind,
}

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Kind {
    /// Entries translated from this Service address to this endpoint.
    Address {
        address: IpAddr,
        endpoint: IpAddr,
    },
    NodePort {
        port: u16,
        endpoint: IpAddr,
    },
    /// Entries to this Service address that were not translated.
    Untranslated {
        address: IpAddr,
        port: u16,
    },
    UntranslatedNodePort {
        port: u16,
    },
    /// Connections to this endpoint that it has not answered.
    Unanswered {
        endpoint: IpAddr,
    },
}

impl Stale {
    /// TCP connections that wait for an endpoint on a dead machine. Without its entry, the next SYN goes to another one.
    pub fn unanswered(endpoint: IpAddr) -> Self {
        Self { family: endpoint.family(), protocol: Protocol::Tcp, kind: Kind::Unanswered { endpoint } }
    }

    fn arguments(&self) -> String {
        let family = match self.family {
            Family::V4 => "",
            Family::V6 => "-f ipv6 ",
        };
        let which = match self.kind {
            Kind::Address { address, endpoint } => format!("--orig-dst {address} --dst-nat {endpoint}"),
            Kind::NodePort { port, endpoint } => format!("--orig-port-dst {port} --dst-nat {endpoint}"),
            Kind::Untranslated { address, port } => format!("--orig-dst {address} --orig-port-dst {port}"),
            Kind::UntranslatedNodePort { port } => format!("--orig-port-dst {port}"),
            Kind::Unanswered { endpoint } => format!("--state SYN_SENT --dst-nat {endpoint}"),
        };
        format!("-D {family}-p {} {which}", self.protocol.as_str())
    }
}

/// The entries that become stale when a Service's ports change from `old` to `new`.
pub fn compute_stale(family: Family, old: &[PortRules], new: &[PortRules]) -> BTreeSet<Stale> {
    let mut stale = BTreeSet::new();
    let is_tracked = |port: &&PortRules| port.protocol != Protocol::Tcp;
    let same = |ports: &'_ [PortRules], port: &PortRules| {
        let is_same =
            |p: &&PortRules| (p.protocol, &p.port_name, p.port) == (port.protocol, &port.port_name, port.port);
        ports.iter().find(is_same).cloned()
    };
    let addresses = |p: &PortRules| {
        let all = p.cluster_ips.iter().chain(&p.external_ips).chain(&p.load_balancer_ips);
        all.copied().collect::<Vec<_>>()
    };
    for before in old.iter().filter(is_tracked) {
        let after = same(new, before);
        let remaining = after.as_ref().map(in_use).unwrap_or_default();
        let lists = in_use(before).into_iter().zip(remaining);
        let gone = lists.flat_map(|(was, is)| was.iter().filter(move |target| !is.contains(target)));
        for endpoint in gone.map(|target| target.address) {
            let at_addresses = addresses(before).into_iter().map(|address| Kind::Address { address, endpoint });
            let kinds = at_addresses.chain(before.node_port.map(|port| Kind::NodePort { port, endpoint }));
            stale.extend(kinds.map(|kind| Stale { family, protocol: before.protocol, kind }));
        }
    }
    for after in new.iter().filter(is_tracked).filter(|port| !port.cluster.is_empty()) {
        if same(old, after).is_some_and(|before| before.cluster.is_empty()) {
            let port = after.port;
            let at_addresses = addresses(after).into_iter().map(|address| Kind::Untranslated { address, port });
            let kinds = at_addresses.chain(after.node_port.map(|port| Kind::UntranslatedNodePort { port }));
            stale.extend(kinds.map(|kind| Stale { family, protocol: after.protocol, kind }));
        }
    }
    stale
}

/// The endpoints for traffic to the cluster IP, from outside, and from pods to external addresses.
pub fn in_use(port: &PortRules) -> [&[Target]; 3] {
    [port.internal_local, port.external_local, false]
        .map(|is_local| if is_local { &*port.local } else { &*port.cluster })
}

/// Removes the entries with the `conntrack` program. If it is missing, that is logged once, and the entries expire by
/// timeout.
pub async fn clear(stale: &BTreeSet<Stale>) {
    static MISSING: AtomicBool = AtomicBool::new(false);
    for entry in stale {
        let arguments = entry.arguments();
        let mut command = Command::new("conntrack");
        command.args(arguments.split(' ')).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        // The exit code only says whether such an entry existed.
        if let Err(error) = command.status().await
            && !MISSING.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(%error, "some clients of removed endpoints must wait for a timeout; install the conntrack package to avoid that");
        }
    }
}

/// Raises two settings to kube-proxy's values. With the kernel's, a half-closed connection loses its translation after a
/// minute, and a small machine runs out of entries.
pub fn raise_limits() {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    for (name, least) in
        [("nf_conntrack_tcp_timeout_close_wait", 3600), ("nf_conntrack_max", (32_768 * cores).max(131_072))]
    {
        let path = format!("/proc/sys/net/netfilter/{name}");
        let present = std::fs::read_to_string(&path).ok().and_then(|text| text.trim().parse::<usize>().ok());
        if present.is_some_and(|present| (1..least).contains(&present))
            && let Err(error) = std::fs::write(&path, least.to_string())
        {
            tracing::info!(%error, "cannot raise net.netfilter.{name} to {least}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(protocol: Protocol, cluster_ip: &str, endpoints: &[&str]) -> PortRules {
        let target = |text: &&str| Target { address: text.parse().expect("an address"), port: 53 };
        PortRules {
            namespace: "ns".into(),
            service: "dns".into(),
            port_name: String::new(),
            protocol,
            port: 53,
            node_port: Some(30053),
            cluster_ips: vec![cluster_ip.parse().expect("an address")],
            external_ips: vec![],
            load_balancer_ips: vec![],
            source_ranges: None,
            affinity: None,
            internal_local: false,
            external_local: false,
            cluster: endpoints.iter().map(target).collect(),
            local: vec![],
        }
    }

    #[test]
    fn entries_become_stale_with_their_endpoint() {
        let (v4, v6) = (Family::V4, Family::V6);
        let (udp, sctp, tcp) = (Protocol::Udp, Protocol::Sctp, Protocol::Tcp);
        type Texts = &'static [&'static str];
        let cases: [(Family, Protocol, &str, Texts, Texts, Texts); 6] = [
            (
                v4,
                udp,
                "10.43.0.9",
                &["10.42.0.1", "10.42.0.2"],
                &["10.42.0.2"],
                &[
                    "-D -p udp --orig-dst 10.43.0.9 --dst-nat 10.42.0.1",
                    "-D -p udp --orig-port-dst 30053 --dst-nat 10.42.0.1",
                ],
            ),
            (
                v6,
                sctp,
                "fd00::9",
                &["fd01::1"],
                &[],
                &[
                    "-D -f ipv6 -p sctp --orig-dst fd00::9 --dst-nat fd01::1",
                    "-D -f ipv6 -p sctp --orig-port-dst 30053 --dst-nat fd01::1",
                ],
            ),
            (
                v6,
                udp,
                "fd00::9",
                &[],
                &["fd01::1"],
                &["-D -f ipv6 -p udp --orig-dst fd00::9 --orig-port-dst 53", "-D -f ipv6 -p udp --orig-port-dst 30053"],
            ),
            (v4, udp, "10.43.0.9", &["10.42.0.1"], &["10.42.0.1", "10.42.0.2"], &[]),
            (v4, udp, "10.43.0.9", &[], &[], &[]),
            (v4, tcp, "10.43.0.9", &["10.42.0.1"], &[], &[]),
        ];
        for (family, protocol, address, before, after, expected) in cases {
            let stale = compute_stale(family, &[port(protocol, address, before)], &[port(protocol, address, after)]);
            let arguments: Vec<String> = stale.iter().map(Stale::arguments).collect();
            assert_eq!(arguments, expected, "{before:?} to {after:?}");
        }
    }

    #[test]
    fn entries_become_stale_with_a_local_endpoint_that_others_had_left_already() {
        let after =
            PortRules { internal_local: true, node_port: None, ..port(Protocol::Udp, "10.43.0.9", &["10.42.1.1"]) };
        let before = PortRules { local: port(Protocol::Udp, "10.43.0.9", &["10.42.0.1"]).cluster, ..after.clone() };
        let arguments: Vec<String> =
            compute_stale(Family::V4, &[before], &[after]).iter().map(Stale::arguments).collect();
        assert_eq!(arguments, ["-D -p udp --orig-dst 10.43.0.9 --dst-nat 10.42.0.1"]);
    }
}
