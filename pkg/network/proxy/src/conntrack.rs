//! Finds the entries of connection tracking that disagree with new rules: they lead to an endpoint that is out of use, or
//! they began before their Service had one. Follows `k8s.io/kubernetes/pkg/proxy/conntrack`, and adds SCTP and TCP
//! connections without an answer, whose next SYN then finds an endpoint.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::LazyLock;

use component_base::task::spawn_blocking;
use families::HasFamily as _;
use ipnet::IpNet;
use nft::conntrack::{ConntrackFlow, ConntrackScope};
use procfs::{CurrentSI as _, KernelStats};

use crate::model::{EndpointTarget, PortRules, Protocol};

/// A place at which clients reach a Service.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Frontend {
    protocol: Protocol,
    /// `None` for every address of the node.
    address: Option<IpAddr>,
    port: u16,
}

/// The endpoints of a frontend.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
struct FrontendEndpoints {
    /// For pods and the node itself.
    inside: Vec<EndpointTarget>,
    outside: Vec<EndpointTarget>,
    draining: Vec<EndpointTarget>,
}

impl FrontendEndpoints {
    /// Whether all flows that were right for `before` still are.
    fn extends(&self, before: &Self) -> bool {
        [(&before.inside, &self.inside), (&before.outside, &self.outside), (&before.draining, &self.draining)]
            .into_iter()
            .all(|(was, is)| {
                was.is_empty() == is.is_empty() && was.iter().all(|target| is.binary_search(target).is_ok())
            })
    }
}

fn frontends(ports: &[PortRules]) -> BTreeMap<Frontend, FrontendEndpoints> {
    let mut all = BTreeMap::new();
    for port in ports {
        let targets = |is_local: bool| {
            let mut targets = if is_local { port.local.clone() } else { port.cluster.clone() };
            targets.sort();
            targets
        };
        let at = |address| Frontend { protocol: port.protocol, address, port: port.port };
        let internal = FrontendEndpoints {
            inside: targets(port.internal_local),
            outside: targets(port.internal_local),
            draining: port.draining.clone(),
        };
        let external = FrontendEndpoints {
            inside: targets(false),
            outside: targets(port.external_local),
            draining: port.draining.clone(),
        };
        if let Some(exceptions) = &port.on_node_except {
            all.insert(at(None), external.clone());
            all.extend(exceptions.iter().map(|address| (at(Some(*address)), FrontendEndpoints::default())));
        }
        all.extend(port.cluster_ips.iter().map(|address| (at(Some(*address)), internal.clone())));
        let addresses = port.external_ips.iter().chain(&port.load_balancer_ips);
        all.extend(addresses.map(|address| (at(Some(*address)), external.clone())));
        all.extend(port.node_port.map(|port| (Frontend { port, ..at(None) }, external)));
    }
    all
}

/// The frontends of one address family that may have stale entries, with their present endpoints.
#[derive(Debug, Default)]
pub struct StaleFrontends(BTreeMap<Frontend, FrontendEndpoints>);

impl StaleFrontends {
    /// Adds the frontends that are affected when a Service's ports change from `old` to `new`.
    pub fn add(&mut self, old: &[PortRules], new: &[PortRules]) {
        let old = frontends(old);
        let new = frontends(new);
        let none = FrontendEndpoints::default();
        let endpoints = |all: &'_ BTreeMap<Frontend, FrontendEndpoints>, frontend: &Frontend| {
            all.get(frontend).or(all.get(&Frontend { address: None, ..*frontend })).unwrap_or(&none).clone()
        };
        if old.keys().chain(new.keys()).all(|frontend| endpoints(&new, frontend).extends(&endpoints(&old, frontend))) {
            return;
        }
        for frontend in old.into_keys() {
            // Another Service may have taken it over.
            self.0.entry(frontend).or_insert_with(|| endpoints(&new, &frontend));
        }
        self.0.extend(new);
    }

    fn is_stale(&self, flow: &ConntrackFlow, pods: IpNet, is_local: impl Fn(IpAddr) -> bool) -> bool {
        let at = |address| self.0.get(&Frontend { protocol: flow.protocol, address, port: flow.destination.port() });
        let address = flow.destination.ip();
        let on_node = || at(None).filter(|_| pods.family().includes(address) && is_local(address));
        let Some(endpoints) = at(Some(address)).or_else(on_node) else { return false };
        let is_inside = pods.contains(&flow.source.ip()) || is_local(flow.source.ip());
        let targets = if is_inside { &endpoints.inside } else { &endpoints.outside };
        let actual = flow.translated_destination;
        let target = EndpointTarget { address: actual.ip(), port: actual.port() };
        if endpoints.draining.contains(&target) {
            return false;
        }
        if targets.is_empty() {
            return actual != flow.destination;
        }
        targets.binary_search(&target).is_err()
    }

    /// Removes the stale entries. The new rules must be in force.
    pub async fn clear(self, pods: IpNet) {
        if self.0.is_empty() {
            return;
        }
        let is_only_tcp = self.0.keys().all(|frontend| frontend.protocol == Protocol::Tcp);
        let among = if is_only_tcp { ConntrackScope::Unanswered } else { ConntrackScope::All };
        let removal = spawn_blocking(move || {
            let is_local = netlink::address::local_test().map_err(std::io::Error::other)?;
            nft::conntrack::remove(among, |flow| self.is_stale(flow, pods, &is_local))
        });
        if let Ok(Err(error)) = removal.await
            && client::should_log("conntrack of Services")
        {
            tracing::warn!(%error, "cannot remove conntrack entries, so some clients of Services keep their old endpoint");
        }
    }
}

/// Raises two settings to kube-proxy's values. With the kernel's, a half-closed connection loses its translation after a
/// minute, and a small machine runs out of entries. Only the first attempt logs a failure.
pub fn raise_limits(is_first: bool) {
    static ENTRIES: LazyLock<usize> =
        LazyLock::new(|| entries_for(KernelStats::current().map_or(1, |machine| machine.cpu_time.len())));
    for (name, least) in [("nf_conntrack_tcp_timeout_close_wait", 3600), ("nf_conntrack_max", *ENTRIES)] {
        let path = format!("/proc/sys/net/netfilter/{name}");
        let present = std::fs::read_to_string(&path).ok().and_then(|text| text.trim().parse::<usize>().ok());
        if present.is_some_and(|present| (1..least).contains(&present))
            && let Err(error) = std::fs::write(&path, least.to_string())
            && is_first
        {
            tracing::info!(%error, "cannot raise net.netfilter.{name} to {least}");
        }
    }
}

/// All CPUs of the machine count, also those that this process may not use.
fn entries_for(cores: usize) -> usize {
    (32_768 * cores).clamp(131_072, 1_048_576)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(endpoints: &[&str]) -> PortRules {
        let target = |text: &&str| EndpointTarget { address: text.parse().expect("an address"), port: 53 };
        PortRules {
            namespace: "ns".into(),
            service: "dns".into(),
            port_name: String::new(),
            protocol: Protocol::Udp,
            port: 53,
            node_port: Some(30053),
            cluster_ips: vec!["10.43.0.9".parse().expect("an address")],
            external_ips: vec![],
            load_balancer_ips: vec![],
            on_node_except: None,
            source_ranges: None,
            affinity: None,
            internal_local: false,
            external_local: false,
            cluster: endpoints.iter().map(target).collect(),
            local: vec![],
            draining: vec![],
        }
    }

    const SERVICE: &str = "10.43.0.9:53";
    const NODE: &str = "192.0.2.1";

    /// Whether the change removes the entry of an outside client that sent to `to` and reached `actual`.
    fn removes(old: &[PortRules], new: &[PortRules], to: &str, actual: &str) -> bool {
        let mut suspects = StaleFrontends::default();
        suspects.add(old, new);
        let source = "192.0.2.9:4000".parse().unwrap();
        let flow = ConntrackFlow {
            protocol: Protocol::Udp,
            source,
            destination: to.parse().unwrap(),
            translated_source: source,
            translated_destination: actual.parse().unwrap(),
        };
        suspects.is_stale(&flow, "10.42.0.0/16".parse().unwrap(), |address| address.to_string() == NODE)
    }

    #[test]
    fn entries_that_disagree_with_the_new_rules_are_stale() {
        let one = || port(&["10.42.0.1"]);
        let two = || port(&["10.42.0.2", "10.42.0.1"]);
        let on_node =
            |except: &[&str]| PortRules { on_node_except: except.iter().map(|it| it.parse().ok()).collect(), ..one() };
        let external = || PortRules { external_ips: vec!["192.0.2.7".parse().unwrap()], ..one() };
        let local = PortRules { external_local: true, local: one().cluster, ..two() };
        let draining = || PortRules { draining: port(&["10.42.0.2"]).cluster, ..one() };
        let first = "10.42.0.1:53";
        let second = "10.42.0.2:53";
        for (what, old, new, to, actual, expected) in [
            ("removed endpoint", Some(two()), Some(one()), SERVICE, second, true),
            ("remaining endpoint", Some(two()), Some(one()), SERVICE, first, false),
            ("terminating endpoint that serves", Some(two()), Some(draining()), SERVICE, second, false),
            ("terminating endpoint that has stopped", Some(draining()), Some(one()), SERVICE, second, true),
            ("last endpoint", Some(one()), Some(port(&[])), SERVICE, first, true),
            ("former target port", None, Some(one()), SERVICE, "10.42.0.1:54", true),
            ("other port of an address", None, Some(external()), "192.0.2.7:54", first, false),
            ("node port", Some(two()), Some(one()), "192.0.2.1:30053", second, true),
            ("port of another machine", None, Some(one()), "192.0.2.2:30053", "192.0.2.2:30053", false),
            ("first endpoint", Some(port(&[])), Some(one()), SERVICE, SERVICE, true),
            ("new Service", None, Some(one()), SERVICE, SERVICE, true),
            ("endpoint that left during a restart", None, Some(one()), SERVICE, second, true),
            ("endpoint that outlived a restart", None, Some(one()), SERVICE, first, false),
            ("deleted Service", Some(one()), None, SERVICE, first, true),
            ("new address", Some(one()), Some(external()), "192.0.2.7:53", "192.0.2.7:53", true),
            ("removed address", Some(external()), Some(one()), "192.0.2.7:53", first, true),
            ("policy Local", Some(two()), Some(local), "192.0.2.1:30053", second, true),
            ("load balancer", Some(one()), Some(on_node(&[])), "192.0.2.1:53", "192.0.2.1:53", true),
            ("new listener", Some(on_node(&[])), Some(on_node(&[NODE])), "192.0.2.1:53", first, true),
            ("closed listener", Some(on_node(&[NODE])), Some(on_node(&[])), "192.0.2.1:53", "192.0.2.1:53", true),
        ] {
            assert_eq!(removes(old.as_slice(), new.as_slice(), to, actual), expected, "{what}");
        }
    }

    #[test]
    fn the_table_grows_with_the_machine_up_to_a_limit() {
        let entries = [2, 8, 256].map(entries_for);
        assert_eq!(entries, [131_072, 262_144, 1_048_576]);
    }

    #[test]
    fn a_further_endpoint_costs_no_search() {
        let mut suspects = StaleFrontends::default();
        suspects.add(&[port(&["10.42.0.1"])], &[port(&["10.42.0.2", "10.42.0.1"])]);
        assert!(suspects.0.is_empty());
    }
}
