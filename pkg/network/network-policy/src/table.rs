//! Our nftables tables, one for each address family, and the changes that bring them up to date.
//!
//! Pods are routed, so all their traffic passes the hook `forward`, after the translation of Services. Two chains see each
//! connection: one for the policies of the sender, one for those of the receiver. `accept` ends only the current one.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};

use families::Family;

use crate::broadcasts::IsolatedPods;
use crate::compile::{CompiledRuleset, Compiler, Contents, SetMembers};
use crate::objects::{ClusterObjects, SetElement};
use crate::policy::PeerNamespaces;
use crate::types::Labels;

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
    /// The elements that each address has in the sets, in order.
    elements: HashMap<IpAddr, Vec<SetElement>>,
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

    /// Whether a set would take the pods of a namespace with these labels, but not with those, or the other way round.
    pub fn tells_apart(&self, labels: [Option<&Labels>; 2]) -> bool {
        self.compiled.members.values().any(|members| {
            let SetMembers::Pods(peer) = members else { return false };
            matches!(peer.namespaces, PeerNamespaces::Selected(_))
                && peer.namespaces.include("", labels[0]) != peer.namespaces.include("", labels[1])
        })
    }

    /// Returns the script with all changes since the last call, or `None` if there are none.
    pub fn take_script(&mut self, objects: &ClusterObjects) -> Option<String> {
        let (mut old, mut new) = Default::default();
        if std::mem::take(&mut self.must_compile) {
            (old, new) = self.compile(objects);
        }
        for address in std::mem::take(&mut self.changed) {
            let elements = objects.elements_of(address, &self.compiled.members);
            let previous = self.elements.remove(&address).unwrap_or_default();
            for (contents, own, other) in [(&mut old, &previous, &elements), (&mut new, &elements, &previous)] {
                self.write(address, own.iter().filter(|it| other.binary_search(it).is_err()), contents);
            }
            self.elements.extend((!elements.is_empty()).then_some((address, elements)));
        }

        let name = name(self.family);
        if std::mem::replace(&mut self.is_applied, true) {
            return old.script_to(&new, &name);
        }
        let mut all = self.compiled.contents.clone();
        self.elements.iter().for_each(|(address, elements)| self.write(*address, elements.iter(), &mut all));
        Some(all.to_script(&name, &base(self.family, self.dns)))
    }

    /// Returns the rules before and after. Only new sets are filled, and only with addresses that have not changed.
    fn compile(&mut self, objects: &ClusterObjects) -> (Contents, Contents) {
        let compiled = self.compiler.compile(&objects.isolated(self.family));
        let before = std::mem::replace(&mut self.compiled, compiled);
        let members = &self.compiled.members;
        if before.members.keys().any(|set| !members.contains_key(set)) {
            self.elements.retain(|_, elements| {
                elements.retain(|element| members.contains_key(&element.set));
                !elements.is_empty()
            });
        }

        let mut added = members.clone();
        added.retain(|set, _| !before.members.contains_key(set));
        let mut contents = self.compiled.contents.clone();
        let is_due = |address: &&IpAddr| self.family.includes(**address) && !self.changed.contains(address);
        for address in objects.by_address.keys().take_while(|_| !added.is_empty()).filter(is_due) {
            let elements = objects.elements_of(*address, &added);
            if !elements.is_empty() {
                self.write(*address, elements.iter(), &mut contents);
                let all = self.elements.entry(*address).or_default();
                all.extend(elements);
                all.sort_unstable();
            }
        }
        (before.contents, contents)
    }

    fn write<'a>(&self, address: IpAddr, elements: impl Iterator<Item = &'a SetElement>, contents: &mut Contents) {
        for SetElement { set, port } in elements {
            let Some(members) = self.compiled.members.get(set) else { continue };
            let key = match members {
                SetMembers::Pods(_) => address.to_string(),
                SetMembers::Ports(protocol, _) => format!("{address} . {} . {port}", protocol.as_str()),
            };
            contents.insert(members.name(*set), key, String::new());
        }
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
