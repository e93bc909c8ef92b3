//! Our nftables tables, one for each address family: their maps, their fixed part, and the type of the contents that depend
//! on Services.

use families::{Family, HasFamily as _};
use ipnet::IpNet;
use nft::loopback::CHAIN as LOOPBACK;
use nft::{MASQUERADE_MARK, TableObjects};

/// Family and name of our table.
pub fn table(family: Family) -> String {
    format!("{} coracle_proxy", nft::prefix(family))
}

/// A named set or map of the table. Its elements change most often.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum NftMap {
    /// address . protocol . port → the chain for connections to it
    ServiceIps,
    /// protocol . port → the same, for every address of the node
    NodePorts,
    /// Like the two above, for Services without a usable endpoint.
    UnusableServiceIps,
    UnusableNodePorts,
    /// Like node ports, for load balancers with an address of this node.
    LoadBalancerPorts,
    /// Cluster IPs in use: connections to their other ports are rejected.
    ClusterIps,
    /// endpoint . endpoint: a pod that reaches itself through a Service needs another source address.
    Hairpin,
}

impl NftMap {
    pub const ALL: [Self; 7] = [
        Self::ServiceIps,
        Self::NodePorts,
        Self::UnusableServiceIps,
        Self::UnusableNodePorts,
        Self::LoadBalancerPorts,
        Self::ClusterIps,
        Self::Hairpin,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::ServiceIps => "service-ips",
            Self::NodePorts => "service-nodeports",
            Self::UnusableServiceIps => "unusable-service-ips",
            Self::UnusableNodePorts => "unusable-nodeports",
            Self::LoadBalancerPorts => "load-balancer-ports",
            Self::ClusterIps => "cluster-ips",
            Self::Hairpin => "hairpin",
        }
    }

    fn declaration(self, family: Family) -> String {
        let name = self.name();
        let address = nft::address_type(family);
        match self {
            Self::ServiceIps | Self::UnusableServiceIps => {
                format!("map {name} {{ type {address} . inet_proto . inet_service : verdict; }}")
            }
            Self::NodePorts | Self::UnusableNodePorts | Self::LoadBalancerPorts => {
                format!("map {name} {{ type inet_proto . inet_service : verdict; }}")
            }
            Self::ClusterIps => format!("set {name} {{ type {address}; }}"),
            Self::Hairpin => format!("set {name} {{ type {address} . {address}; }}"),
        }
    }
}

impl AsRef<str> for NftMap {
    fn as_ref(&self) -> &str {
        self.name()
    }
}

/// The part of the table that depends on Services.
pub type Ruleset = nft::TableContents<NftMap>;

/// The script that recreates the table with these contents.
pub fn to_script(ruleset: &Ruleset, cluster_cidr: IpNet) -> String {
    ruleset.to_script(&table(cluster_cidr.family()), &base(cluster_cidr))
}

/// The same for a table that has the objects `present`. Clients with session affinity keep their endpoints.
pub fn to_script_keeping_sessions(ruleset: &Ruleset, cluster_cidr: IpNet, present: &TableObjects) -> String {
    let keeping = ruleset.to_script_keeping_sets(present, &table(cluster_cidr.family()), &base(cluster_cidr));
    keeping.unwrap_or_else(|| to_script(ruleset, cluster_cidr))
}

/// The part of the table that does not depend on Services.
///
/// `services` translates incoming connections and the node's own. Refusals are filter rules for connections that were
/// not translated: for the node's own before the translation (`output` still sees the Service's address), for the rest
/// in `forward` and `input`. Load balancers at the node's other addresses come after host ports and the ports that Docker
/// publishes, and of the loopback addresses they take only 127.0.0.1. The DNS address is a cluster IP that the node has itself.
fn base(cluster_cidr: IpNet) -> String {
    let family = cluster_cidr.family();
    let table = table(family);
    let ip = nft::prefix(family);
    let maps: String = NftMap::ALL.iter().map(|map| format!("    {}\n", map.declaration(family))).collect();
    let (own, refuse) = match family {
        Family::V4 => ("fib daddr type local", "reject"),
        // Packets from ::1 cannot leave the node. And where client and rule are on one machine, the kernel loses ICMPv6
        // errors, but no resets: with them, clients would only learn of the refusal after a second.
        Family::V6 => {
            ("ip6 daddr != ::1 fib daddr type local", "meta l4proto tcp reject with tcp reset\n        reject")
        }
    };
    let spare_loopback = if family == Family::V4 { "ip daddr != 127.0.0.2-127.255.255.255 " } else { "" };
    let (from_loopback, to_loopback) = match family {
        Family::V4 => {
            (format!("    chain {LOOPBACK} {{}}\n"), format!("\n        ip saddr 127.0.0.0/8 jump {LOOPBACK}"))
        }
        Family::V6 => Default::default(),
    };
    let refuse_other = if family == Family::V4 { refuse } else { "goto reject-chain" };
    format!(
        r#"table {table} {{
    comment "Services; cluster pods are {cluster_cidr}"
{maps}    chain mark-for-masquerade {{
        meta mark set meta mark or {MASQUERADE_MARK:#x}{to_loopback}
    }}
    chain reject-chain {{
        {refuse}
    }}
    chain services {{
        {ip} daddr . meta l4proto . th dport vmap @service-ips
        {own} meta l4proto . th dport vmap @service-nodeports
    }}
    chain unusable {{
        {ip} daddr . meta l4proto . th dport vmap @unusable-service-ips
        {own} meta l4proto . th dport vmap @unusable-nodeports
    }}
    chain nat-prerouting {{
        type nat hook prerouting priority dstnat; policy accept;
        jump services
    }}
    chain nat-output {{
        type nat hook output priority -100; policy accept;
        jump services
    }}
    chain load-balancers-prerouting {{
        type nat hook prerouting priority dstnat + 10; policy accept;
        {own} meta l4proto . th dport vmap @load-balancer-ports
    }}
    chain load-balancers-output {{
        type nat hook output priority -85; policy accept;
        {spare_loopback}{own} meta l4proto . th dport vmap @load-balancer-ports
    }}
    chain nat-postrouting {{
        type nat hook postrouting priority srcnat - 5; policy accept;
        ct status dnat {ip} saddr . {ip} daddr @hairpin masquerade fully-random
        meta mark & {MASQUERADE_MARK:#x} == 0 return
        meta mark set meta mark xor {MASQUERADE_MARK:#x}
        masquerade fully-random
    }}
    chain filter-input {{
        type filter hook input priority -110; policy accept;
        ct state new jump unusable
    }}
    chain filter-forward {{
        type filter hook forward priority -110; policy accept;
        ct state new jump unusable
        ct state new {ip} daddr @cluster-ips {refuse_other}
    }}
    chain filter-output {{
        type filter hook output priority -110; policy accept;
        ct state new jump unusable
    }}
    chain filter-output-translated {{
        type filter hook output priority -90; policy accept;
        ct state new {ip} daddr @cluster-ips fib daddr type != local {refuse_other}
    }}
{from_loopback}}}
"#
    )
}
