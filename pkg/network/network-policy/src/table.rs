//! Our nftables tables, one for each address family, and the changes that bring them up to date.
//!
//! Pods are routed, so all their traffic passes the hook `forward`, after the translation of Services. Two chains see each
//! connection: one for the policies of the sender, one for those of the receiver. `accept` ends only the current one.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};

use families::Family;

use crate::broadcasts::IsolatedPods;
use crate::compile::{CompiledRuleset, Compiler, Contents};
use crate::objects::ClusterObjects;

/// Accepts what IPv6 needs on every link. Where the kernel filters bridged packets too, those between pods of one node pass
/// our chains. The hop limit and the scope of the address tell them from routed ones.
const LINK_MESSAGES: &str = "
        ip6 hoplimit 255 icmpv6 type { nd-router-solicit, nd-router-advert, nd-neighbor-solicit, nd-neighbor-advert } accept
        ip6 daddr ff02::/16 icmpv6 type { mld-listener-query, mld-listener-report, mld-listener-done, mld2-listener-report } accept";

/// The rules of one address family.
#[derive(Debug)]
pub struct NftTable {
    pub family: Family,
    /// The address of the cluster's DNS server, if this node runs it.
    dns: Option<SocketAddr>,
    compiler: Compiler,
    compiled: CompiledRuleset,
    /// The elements that each address has in the sets.
    elements: HashMap<IpAddr, Contents>,
    /// Whether the kernel has the current contents, apart from the changes below.
    pub is_applied: bool,
    pub must_compile: bool,
    pub changed: HashSet<IpAddr>,
}

impl NftTable {
    pub fn new(family: Family, dns: Option<SocketAddr>) -> Self {
        Self {
            family,
            dns,
            compiler: Compiler::new(family),
            compiled: CompiledRuleset::default(),
            elements: HashMap::new(),
            is_applied: false,
            must_compile: true,
            changed: HashSet::new(),
        }
    }

    /// The pods that the last script has isolated.
    pub fn isolated(&self) -> &IsolatedPods {
        &self.compiled.isolated
    }

    /// The addresses in the sets.
    pub fn peers(&self) -> impl Iterator<Item = &IpAddr> {
        self.elements.keys()
    }

    /// Returns the script with all changes since the last call, or `None` if there are none.
    pub fn take_script(&mut self, objects: &ClusterObjects) -> Option<String> {
        let mut old = Contents::default();
        let mut new = Contents::default();
        if std::mem::take(&mut self.must_compile) {
            let compiled = self.compiler.compile(&objects.isolated(self.family));
            if !compiled.members.keys().eq(self.compiled.members.keys()) {
                let known = objects.by_address.keys().copied();
                self.changed.extend(known.filter(|address| self.family.includes(*address)));
                self.changed.extend(self.elements.keys().copied());
            }
            old.merge(&self.compiled.contents);
            new.merge(&compiled.contents);
            self.compiled = compiled;
        }
        for address in std::mem::take(&mut self.changed) {
            let elements = objects.elements_of(address, &self.compiled.members);
            new.merge(&elements);
            let previous = match elements.elements.is_empty() {
                true => self.elements.remove(&address),
                false => self.elements.insert(address, elements),
            };
            old.merge(&previous.unwrap_or_default());
        }
        let name = name(self.family);
        if std::mem::replace(&mut self.is_applied, true) {
            return old.script_to(&new, &name);
        }
        let mut all = self.compiled.contents.clone();
        self.elements.values().for_each(|elements| all.merge(elements));
        Some(all.to_script(&name, &base(self.family, self.dns)))
    }
}

/// Family and name of the table.
pub fn name(family: Family) -> String {
    format!("{} coracle_policy", nft::prefix(family))
}

/// The fixed part of a table. A pod can always reach itself, and every connection between a pod and its own node is allowed,
/// except to `dns` and from the gateway: they stand for pods, although they run on the node. The pods of a
/// [`crate::COPY_POLICY`] have no such right.
fn base(family: Family, dns: Option<SocketAddr>) -> String {
    let table = name(family);
    let ip = nft::prefix(family);
    let address = nft::address_type(family);
    let judged = dns.map(|dns| format!("\n        ct original {ip} daddr {} accept", dns.ip())).unwrap_or_default();
    let dns = dns.map(|dns| dns_chains(ip, dns)).unwrap_or_default();
    let mark = nft::GATEWAY_MARK;
    let link = match family {
        Family::V4 => "",
        Family::V6 => LINK_MESSAGES,
    };
    format!(
        r"table {table} {{
    map from-pods {{ type {address} : verdict; }}
    map to-pods {{ type {address} : verdict; }}
    map from-copies {{ type {address} : verdict; }}
    set itself {{ type {address} . {address}; }}
    chain egress {{
        type filter hook forward priority -100; policy accept;
        ct state established,related accept{link}{judged}
        {ip} saddr . {ip} daddr @itself accept
        {ip} saddr vmap @from-pods
    }}
    chain egress-to-node {{
        type filter hook input priority -99; policy accept;
        ct state established,related accept{link}{judged}
        {ip} saddr vmap @from-copies
    }}
    chain ingress {{
        type filter hook forward priority -99; policy accept;
        ct state established,related accept{link}
        {ip} saddr . {ip} daddr @itself accept
        {ip} daddr vmap @to-pods
    }}
    chain ingress-from-gateway {{
        type filter hook output priority -99; policy accept;
        meta mark & {mark:#x} != 0 ct state new {ip} daddr vmap @to-pods
    }}
{dns}}}
"
    )
}

/// Judges queries before their translation, so that it does not matter which node answers them. The server's own port is
/// no way around that.
fn dns_chains(ip: &str, dns: SocketAddr) -> String {
    let address = dns.ip();
    let port = dns.port();
    format!(
        r"    chain egress-to-dns {{
        type filter hook prerouting priority -120; policy accept;
        ct state established,related accept
        {ip} daddr {address} {ip} saddr vmap @from-pods
    }}
    chain egress-to-dns-port {{
        type filter hook input priority -100; policy accept;
        ct state established,related accept
        ct original {ip} daddr {address} accept
        meta l4proto {{ tcp, udp }} th dport {port} {ip} saddr vmap @from-pods
    }}
"
    )
}

/// The fixed part of a table, to try nft and the kernel.
pub fn trial_script(pods: ipnet::IpNet) -> String {
    base(families::HasFamily::family(&pods), Some(SocketAddr::new(pods.addr(), 53)))
}
