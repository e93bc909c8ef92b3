//! Our table for the machine's firewalls, one for each family.
//!
//! The kernel forwards a connection to a node port, a load balancer or a host port, so it never meets the rules for
//! connections to the machine, such as those of `ufw allow`. This table has a copy of those rules, and applies it before the
//! translation. It also marks the packets that pods may send to the machine itself.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use families::{Family, HasFamily as _};
use ipnet::IpNet;
use nft::{ADMITTED_MARK, MASQUERADE_MARK, REFUSED_MARK, set_of};

use super::Port;
use super::rules::{Action, Condition, InputFilter, Owner, Rule, Values};

pub fn name(family: Family) -> String {
    format!("{} coracle_firewall", nft::prefix(family))
}

pub struct FirewallTable<'a> {
    pub bridge: &'a str,
    pub pods: IpNet,
    pub services: Option<IpNet>,
    /// The results of [`InputFilter::for_pods`].
    pub filters: &'a [InputFilter],
    /// The ports of the machine that pods may use.
    pub ports: &'a BTreeSet<Port>,
}

impl FirewallTable<'_> {
    /// The script that recreates the table.
    pub fn script(&self) -> String {
        let Self { bridge, pods, .. } = self;
        let table = name(pods.family());
        let ip = nft::prefix(pods.family());
        let ports = set_of(self.ports.iter().map(|port| format!("{} . {}", port.protocol.as_str(), port.number)))
            .map_or_default(|ports| format!("meta l4proto . th dport {ports} goto admit"));
        let copies: String =
            self.filters.iter().enumerate().map(|(number, filter)| self.copy(number, filter)).collect();
        let (not_admitted, not_refused) = (!ADMITTED_MARK, !REFUSED_MARK);
        format!(
            r#"add table {table}
delete table {table}
table {table} {{
    chain admit {{
        meta mark set meta mark | {ADMITTED_MARK:#x} accept
    }}
    chain refuse {{
        meta mark set meta mark | {REFUSED_MARK:#x} accept
    }}
    chain published {{
        meta mark & {REFUSED_MARK:#x} != 0 counter drop
        goto admit
    }}
    chain translated {{
        type filter hook prerouting priority -90; policy accept;
        ct state != new accept
        ct status dnat {ip} daddr {pods} goto published
        ct status dnat meta mark & {MASQUERADE_MARK:#x} != 0 goto published
        meta mark set meta mark & {not_refused:#x}
    }}
    chain pods-to-machine {{
        type filter hook input priority -140; policy accept;
        {ip} saddr != {pods} accept
        meta mark set meta mark & {not_admitted:#x}
        ct state established,related goto admit
        iifname != {{ "lo", "{bridge}" }} {ip} daddr != {pods} accept
        meta l4proto {{ icmp, ipv6-icmp }} goto admit
        {ports}
    }}
{copies}}}
"#
        )
    }

    /// The chains of one filter. Where that drops a connection, they only mark it: it may not be for a pod.
    fn copy(&self, number: usize, filter: &InputFilter) -> String {
        let Self { bridge, pods, .. } = self;
        let ip = nft::prefix(pods.family());
        let ranges = set_of([*pods].into_iter().chain(self.services)).unwrap_or_default();
        let chain_of =
            |name: &str| format!("rules-{number}-{}", filter.chains.keys().take_while(|other| *other != name).count());
        let mut text = String::new();
        let mut add_chain = |name: String, lines: &[String]| {
            // Writing to a String cannot fail.
            let _ = writeln!(text, "    chain {name} {{\n        {}\n    }}", lines.join("\n        "));
        };

        for (name, rules) in &filter.chains {
            add_chain(chain_of(name), &Vec::from_iter(rules.iter().flat_map(|rule| lines(rule, ip, chain_of))));
        }
        let policy = if filter.drops_by_default { "goto refuse" } else { "accept" };
        add_chain(format!("filter-{number}"), &[format!("jump {}", chain_of(&filter.entry)), policy.to_owned()]);
        add_chain(
            format!("clients-{number}"),
            &[
                "type filter hook prerouting priority -115; policy accept;".to_owned(),
                format!(
                    "ct state new iifname != {{ \"lo\", \"{bridge}\" }} {ip} daddr != {ranges} goto filter-{number}"
                ),
            ],
        );

        // The zone `trusted` of firewalld cannot look at the mark, and would open every port to pods.
        if filter.owner == Owner::Firewalld {
            add_chain(
                format!("pods-{number}"),
                &[
                    "type filter hook input priority -139; policy accept;".to_owned(),
                    format!("ct state new {ip} saddr {pods} meta mark & {ADMITTED_MARK:#x} == 0 goto filter-{number}"),
                ],
            );
            add_chain(
                format!("refused-pods-{number}"),
                &[
                    "type filter hook input priority -138; policy accept;".to_owned(),
                    format!("meta mark & {REFUSED_MARK:#x} != 0 counter reject"),
                ],
            );
        }
        text
    }
}

/// A rule in the words of nft. Older versions allow no pattern in a set, so each interface gets a line of its own.
fn lines(rule: &Rule, ip: &str, chain_of: impl Fn(&str) -> String) -> Vec<String> {
    let mut lines = vec![String::new()];
    for condition in &rule.conditions {
        let alternatives = match condition {
            Condition::Is(values) => tests(values, ip, ""),
            Condition::IsNot(values) => vec![tests(values, ip, "!= ").join(" ")],
            Condition::Constant(_) | Condition::Unknown(_) => continue,
        };
        lines = lines.iter().flat_map(|line| alternatives.iter().map(move |test| format!("{line}{test} "))).collect();
    }
    let verdict = match &rule.action {
        Action::Accept => "accept".to_owned(),
        Action::Drop => "goto refuse".to_owned(),
        Action::Return => "return".to_owned(),
        Action::Jump(chain) => format!("jump {}", chain_of(chain)),
        Action::Goto(chain) => format!("goto {}", chain_of(chain)),
    };
    lines.into_iter().map(|line| line + &verdict).collect()
}

fn tests(values: &Values, ip: &str, operator: &str) -> Vec<String> {
    let range = |ports: &std::ops::RangeInclusive<u16>| match ports.start() == ports.end() {
        true => ports.start().to_string(),
        false => format!("{}-{}", ports.start(), ports.end()),
    };
    let (field, set) = match values {
        Values::Protocols(all) => ("meta l4proto".to_owned(), set_of(all.iter().map(|protocol| protocol.as_str()))),
        Values::Ports(all) => ("th dport".to_owned(), set_of(all.iter().map(range))),
        Values::Sources(all) => (format!("{ip} saddr"), set_of(IpNet::aggregate(all))),
        Values::Destinations(all) => (format!("{ip} daddr"), set_of(IpNet::aggregate(all))),
        Values::Interfaces(all) => return all.iter().map(|name| format!("iifname {operator}\"{name}\"")).collect(),
    };
    Vec::from_iter(set.map(|set| format!("{field} {operator}{set}")))
}
