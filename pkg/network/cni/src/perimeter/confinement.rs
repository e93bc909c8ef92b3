//! Keeps the pods of a node from opening connections to anything but each other and a few ports of the node.
//!
//! The chains belong to the table of the [`crate::perimeter`]. So they return with it after the reload of a firewall, before
//! the masquerading does, and without that table no answer has a route to a pod.

use ::nft::{GATEWAY_MARK, MASQUERADE_MARK};
use families::{Family, HasFamily as _};
use ipnet::IpNet;

use crate::firewall::Port;
use crate::perimeter;

const FORWARD_CHAIN: &str = "confined-forward";

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Confinement {
    /// The ports of the node that stay open. Another program of the machine may be a proxy or a resolver.
    pub own_ports: Vec<Port>,
}

impl Confinement {
    /// The chains come after the translation of Services, so hand-written endpoints are no way out. Neither are they for
    /// the clients of a node port or of the gateway.
    pub(crate) fn script(&self, bridge: &str, cluster: IpNet) -> String {
        let table = perimeter::table(cluster.family());
        let ip = ::nft::prefix(cluster.family());
        let ports = self.own_ports.iter().map(|port| format!("{} . {}", port.protocol.as_str(), port.number));
        let own_ports = ::nft::set_of(ports).map_or_default(|ports| format!("meta l4proto . th dport {ports} accept"));
        let neighbours = match cluster.family() {
            Family::V4 => "",
            Family::V6 => "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept",
        };
        format!(
            r#"table {table} {{
    chain refuse {{
        meta l4proto tcp reject with tcp reset
        reject
    }}
    chain {FORWARD_CHAIN} {{
        type filter hook forward priority -110; policy accept;
        ct direction reply accept
        oifname "{bridge}" accept
        iifname "{bridge}" goto refuse
        meta mark & {MASQUERADE_MARK:#x} != 0 goto refuse
    }}
    chain confined-input {{
        type filter hook input priority -110; policy accept;
        iifname != "{bridge}" accept
        ct direction reply accept
        {neighbours}
        {own_ports}
        goto refuse
    }}
    chain confined-gateway {{
        type filter hook output priority filter; policy accept;
        meta mark & {GATEWAY_MARK:#x} != 0 ct direction original {ip} daddr != {cluster} goto refuse
    }}
}}
"#
        )
    }

    /// Whether the kernel has the rules now.
    pub fn is_in_force(family: Family) -> bool {
        ::nft::has_rules(&format!("{} {FORWARD_CHAIN}", perimeter::table(family))) == Some(true)
    }
}
