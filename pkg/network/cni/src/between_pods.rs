//! Makes the node route the packets between its own pods.
//!
//! As with flannel, a pod has the node's whole range on its link, and so sends straight to its neighbours. Bridged packets
//! would bypass network policies and the translation of Services, unless the kernel has `br_netfilter` on. So a rule
//! addresses them to the bridge itself. On a kernel without such rules, routes in each pod have the same effect,
//! and the bridge passes nothing between pods.

use std::sync::Once;

use ::nft::{POD_BRIDGE_TABLE as TABLE, POD_GROUP_BYTE};
use families::{Family, HasFamily as _, PerFamily};
use ipnet::IpNet;
use netlink::{Link, Mac};

use crate::nft;

/// Recreates the table.
pub fn apply(bridge: &Link, ranges: &PerFamily<IpNet>) {
    static LOGGED: Once = Once::new();
    let Some(mac) = bridge.mac else { return };
    if let Err(error) = nft::apply(&script(mac, ranges)) {
        LOGGED.call_once(
            || tracing::info!(%error, "nftables has no rules for bridges here, so pods get two more routes"),
        );
    }
}

pub fn is_in_force() -> bool {
    ::nft::has_rules(TABLE) == Some(true)
}

/// Broadcasts, multicasts and the search for neighbours stay on the link.
fn script(bridge: Mac, ranges: &PerFamily<IpNet>) -> String {
    let rule = |range: &IpNet| {
        let ip = ::nft::prefix(range.family());
        let exception = match range.family() {
            Family::V4 => format!("ip daddr {}", range.broadcast()),
            Family::V6 => "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert }".to_owned(),
        };
        format!(
            "        iifgroup & 0xff == {POD_GROUP_BYTE} {exception} accept
        iifgroup & 0xff == {POD_GROUP_BYTE} {ip} daddr {range} meta pkttype set host ether daddr set {bridge}\n"
        )
    };
    let rules: String = ranges.iter().map(rule).collect();

    format!(
        "add table {TABLE}
delete table {TABLE}
table {TABLE} {{
    chain between-pods {{
        type filter hook prerouting priority -300; policy accept;
{rules}    }}
}}
"
    )
}
