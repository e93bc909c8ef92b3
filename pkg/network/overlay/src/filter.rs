//! Our nftables table, one for each family. It keeps strangers out of VXLAN, and clear text out of an encrypted cluster.

use std::fmt::Write as _;
use std::net::IpAddr;

use families::Family;
use ipnet::IpNet;
use netlink::Link;

use crate::{DEVICE_WIREGUARD, PORT, VNI};

pub fn table(family: Family) -> String {
    format!("{} coracle_overlay", nft::prefix(family))
}

/// The rules of one family.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PacketFilter {
    family: Family,
    chains: String,
}

impl PacketFilter {
    pub fn new(family: Family) -> Self {
        Self { family, chains: String::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.chains.is_empty()
    }

    /// Admits our VXLAN network only from `members` to the address of `uplink`. Other networks may share the port.
    pub fn admit_vxlan(&mut self, uplink: Option<&(Link, IpAddr)>, members: &[IpAddr], bridge: &str) {
        let ip = nft::prefix(self.family);
        let vxlan = format!("udp dport {PORT} @th,96,24 {VNI}");
        let mut input = Vec::new();
        if let (Some((link, own)), Some(members)) = (uplink, set(members)) {
            // A machine with two Ethernet links to one network gets its packets on either. Those of a VPN come only by it.
            let by =
                if link.mac.is_some() { format!("iifname != \"{bridge}\"") } else { format!("iif {}", link.index) };
            input.push(format!("{vxlan} {by} {ip} daddr {own} {ip} saddr {members} accept"));

            // Masquerading would give a pod's packet the address of a member.
            let of_pods = format!("{vxlan} iifname \"{bridge}\" {ip} daddr {members} drop");
            self.chain("vxlan-of-pods", "filter hook forward priority filter", &[of_pods]);
        }

        input.push(format!("{vxlan} counter drop"));
        // Newer versions of nft take the plain name for a keyword.
        self.chain("vxlan-in", "filter hook input priority filter", &input);
    }

    /// Peers accept only sources in the node's pod range, and a program may have bound its socket to another address.
    pub fn translate_own_sources(&mut self, own: IpNet) {
        let ip = nft::prefix(self.family);
        let rule = format!("oifname \"{DEVICE_WIREGUARD}\" {ip} saddr != {own} fib saddr type local masquerade");
        self.chain("own-sources", "nat hook postrouting priority srcnat + 5", &[rule]);
    }

    /// Drops the clear text of other nodes' pods, whatever routes a VPN or a DHCP server has added.
    pub fn require_encryption(&mut self, ranges: &[IpNet]) {
        let ip = nft::prefix(self.family);
        let Some(ranges) = set(ranges) else { return };
        let arriving = format!("iifname != \"{DEVICE_WIREGUARD}\" {ip} saddr {ranges} counter drop");
        let leaving = format!("oifname != \"{DEVICE_WIREGUARD}\" {ip} daddr {ranges} counter drop");
        self.chain("clear-in", "filter hook prerouting priority raw", &[arriving]);
        self.chain("clear-out", "filter hook postrouting priority filter", &[leaving]);
    }

    /// A neighbour on the uplink could route to pods in clear text. This comes before any translation, so node ports and
    /// the answers to pods' own connections still have the node's address.
    pub fn refuse_routed_packets(&mut self, uplink: &Link, cluster: IpNet) {
        let rule = format!(
            "iif {} {} daddr {cluster} fib daddr type != local counter drop",
            uplink.index,
            nft::prefix(self.family)
        );
        self.chain("routed-in", "filter hook prerouting priority raw", &[rule]);
    }

    fn chain(&mut self, name: &str, hook: &str, rules: &[String]) {
        // Writing to a String cannot fail.
        let _ = writeln!(self.chains, "chain {name} {{\ntype {hook}; policy accept;\n{}\n}}", rules.join("\n"));
    }

    /// The script that replaces the table.
    pub fn script(&self) -> String {
        let table = table(self.family);
        let removal = format!("add table {table}\ndelete table {table}\n");
        if self.is_empty() { removal } else { format!("{removal}table {table} {{\n{}}}\n", self.chains) }
    }
}

/// nft refuses an empty set.
fn set(items: &[impl ToString]) -> Option<String> {
    let texts = Vec::from_iter(items.iter().map(ToString::to_string));
    (!texts.is_empty()).then(|| format!("{{ {} }}", texts.join(", ")))
}
