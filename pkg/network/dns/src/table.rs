//! The nftables table that leads queries to this node's server while that is alive, and else to other nodes.
//!
//! The kernel decides, as a killed or frozen process cannot. The server sends itself a heartbeat, and a rule turns each one
//! into an element of the set `alive`, which soon expires.
//!
//! The sets `asked` and `delivered` note the queries of pods before and after the host's firewall, but after network
//! policies. If only the first has any, a rule refuses the heartbeat, and so the server learns of it without reading them.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use built_in_pods::DNS_PORT;
use component_base::hash::fnv32a;
use families::{Family, HasFamily as _};
use ipnet::IpNet;

use crate::nodes::PORT;

pub const HEARTBEAT: Duration = Duration::from_millis(250);
/// A false alarm does no harm: another node gives the same answers.
const LIFETIME: Duration = Duration::from_millis(750);
/// For how many seconds a query counts in the set `asked`. In `delivered` it must count longer.
const ASKED_SECONDS: u8 = 25;
const DELIVERED_SECONDS: u8 = ASKED_SECONDS + 1;
/// The kernel remembers the translation of a UDP port, and clients use ports again. With a zone of connection tracking for
/// each case, their next query takes the new way, while answers still return the old way.
const ZONE_ALIVE: u16 = 53_001;
const ZONE_AWAY: u16 = 53_002;
/// The zones for built-in pods. The choice depends on their addresses, so that no client stays with a former pod.
const POD_ZONES: std::ops::Range<u32> = 53_003..57_000;
/// A stand-in whose own server is away passes queries on. They start with 64 hops; this ends circles.
const HOPS_LEFT: u8 = 48;

/// Family and name of the table.
pub fn name(family: Family) -> String {
    format!("{} coracle_dns", nft::prefix(family))
}

/// The rules of one address family.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct NftTable {
    /// The cluster's DNS address.
    pub address: IpAddr,
    /// `None` if no other node can answer.
    pub stand_ins: Option<StandIns>,
    pub pods: DnsPods,
    /// Whether the user's own server answers. The service proxy then translates the address.
    pub is_replaced: bool,
}

/// The ready built-in pods. Another network plugin judges a query after its translation, so it must lead to one of them.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct DnsPods {
    pub own: Option<IpAddr>,
    /// Those that answer while this node's server or pod is away.
    pub others: Vec<IpAddr>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct StandIns {
    /// The address at which other nodes reach this one.
    pub own: IpAddr,
    /// Those of the nodes that answer for this one; not empty.
    pub others: Vec<IpAddr>,
    /// The senders whose queries this node passes on. The next node cannot tell any more who asked.
    pub clients: Vec<IpNet>,
}

impl NftTable {
    /// The script that replaces the rules and keeps the last heartbeat. Some kernels have no zones.
    ///
    /// The translation comes before that of any service proxy and of host ports. If no server listens, clients get no
    /// refusal: they try again after a timeout instead of failing.
    pub fn to_script(&self, has_zones: bool) -> String {
        let address = self.address;
        let family = self.address.family();
        let table = name(family);
        let ip = nft::prefix(family);
        let icmp = if family == Family::V4 { "icmp" } else { "icmpv6" };
        let server = SocketAddr::new(address, PORT);
        let lifetime = LIFETIME.as_millis();
        let from_pods = format!("iif != lo {ip} daddr {address} udp dport {PORT}");
        let mut rules = Vec::new();
        if has_zones {
            rules.push(("zones", "ct state untracked return".to_owned()));
        }
        if self.is_replaced {
            let leave = format!("{ip} daddr {address} {TRANSPORTS} th dport 53 return");
            rules.extend([("zones", leave.clone()), ("queries", leave)]);
        }
        rules.extend(self.pod_rules(has_zones));
        if let Some(own) = self.pods.own {
            rules.push(("raw-prerouting", format!("{ip} saddr {own} {icmp} type destination-unreachable drop")));
        }
        if let Some(stand_ins) = &self.stand_ins {
            rules.extend(stand_ins.rules(address, has_zones));
        }
        if has_zones {
            rules.push(("zones", format!("{ip} daddr {address} udp dport 53 ct original zone set {ZONE_ALIVE}")));
        }
        rules.push(("queries", format!("{ip} daddr {address} {TRANSPORTS} th dport 53 dnat to {server}")));
        let rules: String = rules.iter().map(|(chain, rule)| format!("add rule {table} {chain} {rule}\n")).collect();
        format!(
            r"add table {table}
flush table {table}
table {table} {{
    set alive {{ type ether_type; size 64; flags dynamic,timeout; }}
    set asked {{ type ether_type; size 64; flags dynamic,timeout; }}
    set delivered {{ type ether_type; size 64; flags dynamic,timeout; }}
    chain before-firewall {{
        type filter hook input priority -99;
        {from_pods} update @asked {{ meta protocol timeout {ASKED_SECONDS}s }}
    }}
    chain after-firewall {{
        type filter hook input priority 1000;
        {from_pods} update @delivered {{ meta protocol timeout {DELIVERED_SECONDS}s }}
    }}
    chain zones {{ }}
    chain queries {{ }}
    chain stand-ins {{ }}
    chain raw-prerouting {{ type filter hook prerouting priority -290; meta l4proto udp jump zones; }}
    chain raw-output {{
        type filter hook output priority -290;
        {ip} saddr {address} udp sport {PORT} udp dport {PORT} update @alive {{ meta protocol timeout {lifetime}ms }}
        {ip} saddr {address} udp sport {PORT} udp dport {PORT} meta protocol @asked meta protocol != @delivered drop
        {ip} saddr {address} {icmp} type destination-unreachable drop
        meta l4proto udp jump zones
    }}
    chain nat-prerouting {{ type nat hook prerouting priority -110; jump queries; }}
    chain nat-output {{ type nat hook output priority -110; jump queries; }}
    chain nat-postrouting {{ type nat hook postrouting priority 98; }}
}}
{rules}"
        )
    }

    /// Rules with the names of their chains. The node's own queries pass no policy, and keep their usual way.
    fn pod_rules(&self, has_zones: bool) -> Vec<(&'static str, String)> {
        let ip = nft::prefix(self.address.family());
        let queries = format!("{ip} daddr {} {TRANSPORTS} th dport 53 fib saddr type != local", self.address);
        let if_alive = if self.has_stand_ins() { "meta protocol @alive" } else { "" };

        let mut rules = Vec::new();
        for (pods, condition) in [(self.pods.own.as_slice(), if_alive), (&self.pods.others, "")] {
            if has_zones && !pods.is_empty() {
                let zone = POD_ZONES.start + fnv32a(list(pods).as_bytes()) % (POD_ZONES.end - POD_ZONES.start);
                rules.push(("zones", format!("{queries} {condition} ct original zone set {zone} return")));
            }
            rules.extend(choose_among(pods, DNS_PORT).map(|rule| ("queries", format!("{queries} {condition} {rule}"))));
        }

        // Without br_netfilter, the answer would cross a plugin's bridge untranslated.
        if let Some(own) = self.pods.own {
            rules.push((
                "nat-postrouting",
                format!("ct status dnat {ip} daddr {own} meta oifkind \"bridge\" masquerade"),
            ));
        }
        rules
    }

    pub fn has_stand_ins(&self) -> bool {
        self.stand_ins.is_some() || !self.pods.others.is_empty()
    }

    /// The script that sends new queries to the stand-ins at once, if there are any.
    pub fn hand_over(&self) -> Option<String> {
        self.has_stand_ins().then(|| format!("flush set {} alive\n", name(self.address.family())))
    }
}

const TRANSPORTS: &str = "meta l4proto { tcp, udp }";
const IS_AWAY: &str = "meta protocol != @alive";

impl StandIns {
    /// Rules with the names of their chains.
    fn rules(&self, address: IpAddr, has_zones: bool) -> Vec<(&'static str, String)> {
        let own = self.own;
        let ip = nft::prefix(address.family());
        let hops = if address.is_ipv4() { "ip ttl" } else { "ip6 hoplimit" };
        let clients = list(&self.clients);
        let others = list(&self.others);
        let from_here = format!("{ip} daddr {address} {TRANSPORTS} th dport 53");
        let from_others =
            format!("{ip} daddr {own} {TRANSPORTS} th dport {PORT} {ip} saddr {{ {clients} }} {hops} > {HOPS_LEFT}");
        let mut rules = Vec::new();
        for queries in [from_here, from_others] {
            if has_zones {
                rules.push(("zones", format!("{queries} {IS_AWAY} ct original zone set {ZONE_AWAY} return")));
            }
            rules.push(("queries", format!("{queries} {IS_AWAY} goto stand-ins")));
        }
        rules.extend(choose_among(&self.others, PORT).map(|rule| ("stand-ins", rule)));
        let passed_on = format!("ct status dnat {ip} daddr {{ {others} }} {TRANSPORTS} th dport {PORT}");
        rules.push(("nat-postrouting", format!("{passed_on} snat to {own} fully-random")));
        rules
    }
}

/// The rules that translate to one of the servers, each with the same probability.
fn choose_among(servers: &[IpAddr], port: u16) -> impl Iterator<Item = String> {
    servers.iter().enumerate().map(move |(number, server)| {
        let left = servers.len() - number;
        format!("numgen random mod {left} 0 {TRANSPORTS} dnat to {}", SocketAddr::new(*server, port))
    })
}

fn list(items: &[impl ToString]) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// A table with every kind of rule that DNS cannot do without, to try nft and the kernel.
pub fn trial_script(pods: IpNet) -> String {
    let address = |position| families::address_at(&pods, position);
    let stand_ins = StandIns { own: address(1), others: vec![address(2), address(3)], clients: vec![pods] };
    NftTable { address: address(4), stand_ins: Some(stand_ins), pods: DnsPods::default(), is_replaced: false }
        .to_script(false)
}
