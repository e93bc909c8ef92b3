//! Keeps other machines from the cluster IPs. The pod network closes the Service range of the settings, but a ServiceCIDR
//! can add others at any time.

use families::{Family, HasFamily as _};
use ipnet::IpNet;

use crate::ruleset;

/// Who may use cluster IPs, besides the node itself. The pods of other nodes use their own node's rules.
#[derive(Clone, Debug)]
pub struct ClusterIpClients {
    /// The interface of this node's pods.
    pub bridge: &'static str,
    pub routed_networks: Vec<IpNet>,
}

impl ClusterIpClients {
    /// The script that adds the chain to a new table.
    pub(crate) fn script(&self, family: Family) -> String {
        let table = ruleset::table(family);
        let ip = nft::prefix(family);
        let bridge = self.bridge;
        let unless_routed = nft::set_of(self.routed_networks.iter().filter(|network| network.family() == family))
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
}
