//! Our nftables table: host ports and masquerading, with one table per family.

use families::{Family, HasFamily as _};
use ipnet::IpNet;

use crate::{between_pods, perimeter};

/// The table's name in both families.
pub const TABLE: &str = "coracle_cni";

/// The places whose rules go when somebody removes or empties a table, for [`nft::RulesetWatch`]. Ask after
/// [`crate::configure`]: some kernels have no table for bridges.
pub fn watched_rules(families: impl Iterator<Item = Family>) -> Vec<String> {
    let of_family = |family| [format!("{} {TABLE} postrouting", nft::prefix(family)), perimeter::table(family)];
    families
        .flat_map(of_family)
        .chain(between_pods::is_in_force().then(|| ::nft::POD_BRIDGE_TABLE.to_owned()))
        .collect()
}

/// The script for the table of one family, which is recreated so that no old rules remain. `pods` is the node's own
/// range, `cluster` that of all nodes.
///
/// As with flannel, the clients of a VPN server on this node reach the pods of other nodes with its address: no other node
/// knows the way back. Machines on an Ethernet link keep their own, by which policies judge them.
pub fn script(bridge: &str, pods: IpNet, cluster: IpNet) -> String {
    let ip = nft::prefix(pods.family());
    let address = nft::address_type(pods.family());
    let (multicast, guard) = match pods.family() {
        Family::V4 => ("224.0.0.0/4", String::new()),
        Family::V6 => ("ff00::/8", guard_routes(bridge)),
    };
    let (from_loopback, not_loopback) = match pods.family() {
        Family::V4 => (format!("        oifname \"{bridge}\" ip saddr 127.0.0.0/8 masquerade\n"), ""),
        // The kernel drops the answers to ::1. A refused connection lets clients try 127.0.0.1.
        Family::V6 => (String::new(), "ip6 daddr != ::1 "),
    };
    format!(
        r#"add table {ip} {TABLE}
delete table {ip} {TABLE}
table {ip} {TABLE} {{
    map hostports {{ type inet_proto . inet_service : {address} . inet_service; }}
    map hostports_of_address {{ type {address} . inet_proto . inet_service : {address} . inet_service; }}
    set hairpin {{ type {address} . {address}; }}
{guard}    chain hostports {{
        dnat {ip} to {ip} daddr . meta l4proto . th dport map @hostports_of_address
        dnat {ip} to meta l4proto . th dport map @hostports
    }}
    chain prerouting {{
        type nat hook prerouting priority dstnat + 5; policy accept;
        fib daddr type local meta l4proto {{ tcp, udp, sctp }} jump hostports
    }}
    chain output {{
        type nat hook output priority -95; policy accept;
        {not_loopback}fib daddr type local meta l4proto {{ tcp, udp, sctp }} jump hostports
    }}
    chain postrouting {{
        type nat hook postrouting priority srcnat; policy accept;
        oifname "{bridge}" ct status dnat {ip} saddr . {ip} daddr @hairpin masquerade
{from_loopback}        oifname != "lo" {ip} saddr {pods} {ip} daddr != {{ {cluster}, {multicast} }} masquerade fully-random
        meta iifkind {{ "tun", "wireguard" }} {ip} saddr != {cluster} {ip} daddr {cluster} {ip} daddr != {pods} masquerade fully-random
    }}
}}
"#
    )
}

/// The script that lets the machine itself reach host ports at 127.0.0.1. It adds to the table for IPv4.
pub fn for_loopback() -> String {
    let hide = nft::loopback::CHAIN;
    let own = format!(
        "    chain loopback-to-hostports {{
        jump {hide}
        jump hostports
        ip saddr set ct original ip saddr
    }}
    chain loopback-output {{
        type nat hook output priority -96; policy accept;
        ip saddr 127.0.0.0/8 fib daddr type local meta l4proto {{ tcp, udp, sctp }} jump loopback-to-hostports
    }}
"
    );
    nft::loopback::script(&format!("ip {TABLE}"), &own)
}

/// Keeps the machine from telling pods the direct path to each other, which would bypass the translation of Services.
/// For IPv4, `send_redirects` does that; IPv6 has no such setting.
fn guard_routes(bridge: &str) -> String {
    format!(
        r#"    chain guard-routes {{
        type filter hook output priority filter; policy accept;
        oifname "{bridge}" icmpv6 type nd-redirect drop
    }}
"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of version 0.6.0 have the same maps and sets.
    const IPV4: &str = r#"add table ip coracle_cni
delete table ip coracle_cni
table ip coracle_cni {
    map hostports { type inet_proto . inet_service : ipv4_addr . inet_service; }
    map hostports_of_address { type ipv4_addr . inet_proto . inet_service : ipv4_addr . inet_service; }
    set hairpin { type ipv4_addr . ipv4_addr; }
    chain hostports {
        dnat ip to ip daddr . meta l4proto . th dport map @hostports_of_address
        dnat ip to meta l4proto . th dport map @hostports
    }
    chain prerouting {
        type nat hook prerouting priority dstnat + 5; policy accept;
        fib daddr type local meta l4proto { tcp, udp, sctp } jump hostports
    }
    chain output {
        type nat hook output priority -95; policy accept;
        fib daddr type local meta l4proto { tcp, udp, sctp } jump hostports
    }
    chain postrouting {
        type nat hook postrouting priority srcnat; policy accept;
        oifname "cni0" ct status dnat ip saddr . ip daddr @hairpin masquerade
        oifname "cni0" ip saddr 127.0.0.0/8 masquerade
        oifname != "lo" ip saddr 10.42.1.0/24 ip daddr != { 10.42.0.0/16, 224.0.0.0/4 } masquerade fully-random
        meta iifkind { "tun", "wireguard" } ip saddr != 10.42.0.0/16 ip daddr 10.42.0.0/16 ip daddr != 10.42.1.0/24 masquerade fully-random
    }
}
"#;

    #[test]
    fn tables_differ_only_where_the_families_do() {
        let script = |pods: &str, cluster: &str| script("cni0", pods.parse().unwrap(), cluster.parse().unwrap());
        assert_eq!(script("10.42.1.0/24", "10.42.0.0/16"), IPV4);
        let ipv6 = script("fd00:42:0:1::/64", "fd00:42::/56");
        assert!(!ipv6.contains("ip ") && !ipv6.contains("ipv4"), "{ipv6}");
        assert!(
            ipv6.contains("ip6 saddr fd00:42:0:1::/64 ip6 daddr != { fd00:42::/56, ff00::/8 } masquerade"),
            "{ipv6}"
        );
    }
}
