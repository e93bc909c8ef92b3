//! Keeps broadcasts and multicasts away from isolated pods, and theirs from other pods.
//!
//! The node routes what pods send to each other's addresses. All else crosses the bridge, where no policy sees it: packets for
//! many receivers, and those for link-local addresses. So an isolated pod exchanges only the search for neighbours there.
//!
//! With `br_netfilter` on, a packet that was sent to the node crosses the bridge too, if a Service leads it to another pod here.
//! The policies do see that one, so it passes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use nft::{pod_group, set_of};

pub const TABLE: &str = "bridge coracle_policy";

/// The first addresses of this node's pods whose policies restrict each direction.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct IsolatedPods {
    pub ingress: BTreeSet<IpAddr>,
    pub egress: BTreeSet<IpAddr>,
}

impl IsolatedPods {
    /// The script that recreates the table.
    pub fn script(&self) -> String {
        let rule = |field: &str, pods: &BTreeSet<IpAddr>| {
            set_of(pods.iter().copied().map(pod_group)).map_or_default(|groups| format!("{field} {groups} drop"))
        };
        let to_pods = rule("oifgroup", &self.ingress);
        let from_pods = rule("iifgroup", &self.egress);
        format!(
            r"add table {TABLE}
delete table {TABLE}
table {TABLE} {{
    chain between-pods {{
        type filter hook forward priority filter; policy accept;
        meta pkttype host accept
        ether type arp accept
        icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept
        {to_pods}
        {from_pods}
    }}
}}
"
        )
    }
}
