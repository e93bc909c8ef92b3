//! Keeps other machines from the cluster IPs. The pod network closes the Service range of the settings, but a ServiceCIDR
//! can add others at any time.

use families::{Family, HasFamily as _};
use ipnet::IpNet;

use crate::ruleset;

/// The script that adds the chain to a new table. It admits the node itself, the pods on `bridge` and the routed networks.
/// The pods of other nodes use their own node's rules.
pub(crate) fn script(family: Family, bridge: &str, routed_networks: &[IpNet]) -> String {
    let table = ruleset::table(family);
    let ip = nft::prefix(family);
    let unless_routed = nft::set_of(routed_networks.iter().filter(|network| network.family() == family))
        .map_or_default(|networks| format!("{ip} saddr != {networks}"));
    format!(
        r#"table {table} {{
    chain strangers {{
        type filter hook prerouting priority -130; policy accept;
        ct state new iifname != {{ "lo", "{bridge}" }} {ip} daddr @cluster-ips {unless_routed} drop
    }}
}}
"#
    )
}
