//! Our nftables table, one for each family. It keeps strangers out of VXLAN, and clear text out of an encrypted cluster.
//! It also marks the packets of other nodes, which the pod network would otherwise take for those of strangers.

use std::fmt::Write as _;
use std::net::IpAddr;

use families::Family;
use ipnet::IpNet;
use netlink::Link;
use nft::{ADMITTED_MARK, MASQUERADE_MARK, set_of};

use crate::{DEVICE_WIREGUARD, PORT, VNI, vxlan_device};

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
        if let (Some((link, own)), Some(members)) = (uplink, set_of(members)) {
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

    /// Lets the other nodes themselves reach pods. `device` is the only one that their packets may come from.
    pub fn admit_nodes(&mut self, members: &[IpAddr], device: Option<&str>, cluster: IpNet) {
        let ip = nft::prefix(self.family);
        let Some(members) = set_of(members) else { return };
        let by = device.map_or_default(|name| format!("iifname \"{name}\" "));
        let rule =
            format!("{ip} daddr {cluster} {by}{ip} saddr {members} meta mark set meta mark | {ADMITTED_MARK:#x}");
        self.chain("nodes", "filter hook prerouting priority -141", &[rule]);
    }

    /// Other nodes know this one only by `address`, and the kernel or a program may have chosen another of its addresses.
    /// That includes the kernel's choice for masquerading on the uplink.
    pub fn send_as(&mut self, (uplink, address): &(Link, IpAddr), cluster: IpNet) {
        let ip = nft::prefix(self.family);
        let to_pods = format!("{ip} daddr {cluster} fib daddr type != local");
        let rules = [
            format!("{to_pods} oif {} meta mark & {MASQUERADE_MARK:#x} != 0 snat to {address}", uplink.index),
            format!(
                "{to_pods} oifname {{ \"{}\", \"{}\" }} meta mark & {MASQUERADE_MARK:#x} == 0 \
                 {ip} saddr != {cluster} fib saddr type local snat to {address}",
                uplink.name,
                vxlan_device(self.family)
            ),
        ];
        self.chain("known-source", "nat hook postrouting priority srcnat - 10", &rules);
    }

    /// The peers of WireGuard accept only sources in the node's pod range. A program may have bound its socket to another
    /// address, and the clients in a routed network have their own.
    pub fn translate_sources(&mut self, own: IpNet) {
        let rule = format!("oifname \"{DEVICE_WIREGUARD}\" {} saddr != {own} masquerade", nft::prefix(self.family));
        self.chain("own-sources", "nat hook postrouting priority srcnat + 5", &[rule]);
    }

    /// Drops the clear text of other nodes' pods, whatever routes a VPN or a DHCP server has added.
    pub fn require_encryption(&mut self, ranges: &[IpNet]) {
        let ip = nft::prefix(self.family);
        let Some(ranges) = set_of(ranges) else { return };
        let arriving = format!("iifname != \"{DEVICE_WIREGUARD}\" {ip} saddr {ranges} counter drop");
        let leaving = format!("oifname != \"{DEVICE_WIREGUARD}\" {ip} daddr {ranges} counter drop");
        self.chain("clear-in", "filter hook prerouting priority raw", &[arriving]);
        self.chain("clear-out", "filter hook postrouting priority filter", &[leaving]);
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
