//! Reads whether the machine's firewalls let clients reach a TCP port. No connection from the machine itself can tell.
//!
//! It errs towards "open": a rule that is not understood may accept clients, and never drops them.

use std::net::IpAddr;

use families::Family;
use ipnet::IpNet;

use super::hook::JUMPS_MAX;
use super::iptables::IptablesFilter;
use super::nftables::{self, after_value, chain_name};

/// The starts of the names of interfaces that no client comes from.
const INNER_INTERFACES: [&str; 5] = ["lo", "cni", "flannel", "coracle", "docker"];

/// A greater one is stricter.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum PortAccess {
    Open,
    /// The administrator has opened this port for certain clients.
    Restricted,
    /// With the command that opens it.
    Closed(String),
}

/// The access to each of `ports`. No client has an address in the `inner` ranges.
pub fn port_access(ports: &[u16], family: Family, inner: &[IpNet]) -> Vec<PortAccess> {
    let mut tables = nftables::foreign_tables();
    let filters = IptablesFilter::read_all(family, &tables);
    let ip = nft::prefix(family);
    tables.retain(|table| table.split_once(' ').is_some_and(|(kind, _)| [ip, "inet"].contains(&kind)));
    if filters.iter().any(|filter| !filter.is_legacy) {
        tables.retain(|table| *table != format!("{ip} filter"));
    }
    let listings: Vec<String> = tables.iter().map(|table| nftables::listing_of(table)).collect();

    let access = |port: &u16| {
        let client = NewConnection { port: *port, inner };
        let of_nftables = tables.iter().zip(&listings).map(|(table, listing)| client.through_nftables(table, listing));
        filters.iter().map(|filter| client.through_iptables(filter)).chain(of_nftables).max()
    };
    ports.iter().map(|port| access(port).unwrap_or(PortAccess::Open)).collect()
}

/// The clients that a rule matches.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Matched {
    Nobody,
    /// Such as another server, or an administrator.
    OneMachine,
    Several,
    All,
}

impl Matched {
    fn all_if(matches: bool) -> Self {
        if matches { Self::All } else { Self::Nobody }
    }
}

struct FilterRule {
    chain: String,
    matched: Matched,
    names_port: bool,
    /// A chain, or a verdict as iptables spells it.
    target: String,
}

impl FilterRule {
    fn new(chain: &str) -> Self {
        Self { chain: chain.to_owned(), matched: Matched::All, names_port: false, target: String::new() }
    }
}

/// `None` if no rule decides. `closed` is the result of a drop.
fn decide(rules: &[FilterRule], chain: &str, closed: &PortAccess, jumps_left: u8) -> Option<PortAccess> {
    let mut have_some_left = false;
    for rule in rules.iter().filter(|rule| rule.chain == chain) {
        if rule.matched == Matched::Nobody || (rule.matched == Matched::OneMachine && !rule.names_port) {
            continue;
        }

        let is_for_all = rule.matched == Matched::All;
        let access = match &*rule.target {
            "ACCEPT" if rule.names_port && !is_for_all => Some(PortAccess::Restricted),
            "ACCEPT" | "NFQUEUE" => Some(PortAccess::Open),
            "DROP" | "REJECT" => Some(closed.clone()),
            "RETURN" if is_for_all => return None,
            "RETURN" => {
                have_some_left = true;
                None
            }
            "" => None,
            other => decide(rules, other, closed, jumps_left.checked_sub(1)?),
        };
        if access.as_ref().is_some_and(|access| access != closed || (is_for_all && !have_some_left)) {
            return access;
        }
    }
    None
}

struct NewConnection<'a> {
    port: u16,
    inner: &'a [IpNet],
}

impl NewConnection<'_> {
    fn through_iptables(&self, filter: &IptablesFilter) -> PortAccess {
        let port = self.port;
        let rules: Vec<_> = filter.lines.iter().filter_map(|line| self.iptables_rule(line)).collect();
        let drops = filter.lines.iter().any(|line| *line == ["-P", "INPUT", "DROP"]);
        let has_ufw = drops && rules.iter().any(|rule| rule.chain.starts_with("ufw"));
        let closed = PortAccess::Closed(match has_ufw {
            true => format!("ufw allow {port}/tcp"),
            false => format!("{} -I INPUT -p tcp --dport {port} -j ACCEPT", filter.program),
        });
        decide(&rules, "INPUT", &closed, JUMPS_MAX).unwrap_or(if drops { closed } else { PortAccess::Open })
    }

    fn iptables_rule(&self, line: &[String]) -> Option<FilterRule> {
        let words: Vec<&str> = line.iter().map(String::as_str).collect();
        let ["-A", chain, conditions @ ..] = &words[..] else { return None };
        let mut rule = FilterRule::new(chain);
        let mut rest = conditions;
        loop {
            let (matched, length) = match rest {
                [] => return Some(rule),
                ["-j" | "-g", target, ..] => return Some(FilterRule { target: (*target).to_owned(), ..rule }),
                ["!", "-i", "lo", ..] => (Matched::All, 3),
                ["!", _, ..] => (Matched::Several, 2),
                ["-m", "tcp" | "multiport" | "conntrack" | "state" | "comment", ..] | ["--comment", _, ..] => {
                    (Matched::All, 2)
                }
                ["-p", protocol, ..] => (Matched::all_if(*protocol == "tcp"), 2),
                ["--state" | "--ctstate", states, ..] => (Matched::all_if(states.contains("NEW")), 2),
                ["-i", name, ..] => (by_interface(name), 2),
                ["-s", source, ..] => (self.by_source(source), 2),
                ["--dport" | "--dports", ports, ..] => {
                    rule.names_port = true;
                    (widest(&[*ports], |range| self.by_port(range)), 2)
                }
                _ => (Matched::Several, 1),
            };
            rule.matched = rule.matched.min(matched);
            rest = &rest[length..];
        }
    }

    fn through_nftables(&self, table: &str, listing: &str) -> PortAccess {
        let port = self.port;
        let mut rules = Vec::new();
        let mut entries = Vec::new();
        let mut chain = None;
        for line in listing.lines() {
            match (chain, line.trim().strip_prefix("type filter hook ")) {
                _ if !line.starts_with("\t\t") => chain = chain_name(line),
                (Some(chain), Some(head)) if head.starts_with("input") || head.starts_with("prerouting") => {
                    entries.push((chain, head.contains("policy drop")));
                }
                (Some(chain), None) => rules.extend(self.nftables_rule(chain, line)),
                _ => {}
            }
        }

        let access = |(chain, drops): (&str, bool)| {
            let closed = PortAccess::Closed(match table {
                nftables::FIREWALLD => {
                    format!("firewall-cmd --permanent --add-port={port}/tcp && firewall-cmd --reload")
                }
                _ => format!("nft insert rule {table} {chain} tcp dport {port} accept"),
            });
            decide(&rules, chain, &closed, JUMPS_MAX).unwrap_or(if drops { closed } else { PortAccess::Open })
        };
        entries.into_iter().map(access).max().unwrap_or(PortAccess::Open)
    }

    fn nftables_rule(&self, chain: &str, line: &str) -> Option<FilterRule> {
        let words = shlex::split(line)?;
        let words: Vec<&str> = words.iter().map(|word| word.trim_end_matches(',')).collect();
        let mut rule = FilterRule::new(chain);
        let mut rest = &words[..];
        loop {
            let matched;
            (matched, rest) = match rest {
                [] | ["comment", ..] => return None,
                ["ct", "state", "vmap", map @ ..] if after_value("new", map).is_none() => return None,
                [target @ ("accept" | "drop" | "reject" | "return"), ..] => {
                    return Some(FilterRule { target: target.to_uppercase(), ..rule });
                }
                ["jump" | "goto", target, ..] => return Some(FilterRule { target: (*target).to_owned(), ..rule }),
                ["vmap" | "queue", ..] => (Matched::Several, &["accept"][..]),
                ["counter" | "log", after @ ..]
                | ["prefix" | "level", _, after @ ..]
                | ["iif" | "iifname", "!=", "lo", after @ ..] => (Matched::All, after),
                ["udp" | "icmp" | "icmpv6", ..] | ["ct", "status", "dnat", ..] => return None,
                ["ct", "state", after @ ..] => by_value(after, |state| Matched::all_if(state == "new")),
                ["meta", "l4proto", after @ ..] | ["ip", "protocol", after @ ..] | ["ip6", "nexthdr", after @ ..] => {
                    by_value(after, |protocol| Matched::all_if(["tcp", "6"].contains(&protocol)))
                }
                ["iif" | "iifname", after @ ..] => by_value(after, by_interface),
                ["ip" | "ip6", "saddr", after @ ..] => by_value(after, |source| self.by_source(source)),
                ["tcp" | "th", "dport", after @ ..] => {
                    rule.names_port = true;
                    by_value(after, |range| self.by_port(range))
                }
                [_, after @ ..] => (Matched::Several, after),
            };
            rule.matched = rule.matched.min(matched);
        }
    }

    fn by_port(&self, range: &str) -> Matched {
        let (first, last) = range.split_once([':', '-']).unwrap_or((range, range));
        match (first.parse::<u16>(), last.parse::<u16>()) {
            (Ok(first), Ok(last)) => Matched::all_if((first..=last).contains(&self.port)),
            _ => Matched::Several,
        }
    }

    fn by_source(&self, source: &str) -> Matched {
        match source.parse::<IpNet>().or_else(|_| source.parse::<IpAddr>().map(IpNet::from)) {
            Ok(range) if range.addr().is_loopback() || self.inner.iter().any(|inner| inner.contains(&range)) => {
                Matched::Nobody
            }
            Ok(range) if range.prefix_len() == range.max_prefix_len() => Matched::OneMachine,
            _ => Matched::Several,
        }
    }
}

fn by_interface(name: &str) -> Matched {
    if INNER_INTERFACES.iter().any(|start| name.starts_with(start)) { Matched::Nobody } else { Matched::Several }
}

fn widest(lists: &[&str], judge: impl Fn(&str) -> Matched) -> Matched {
    lists.iter().flat_map(|list| list.split(',')).map(judge).max().unwrap_or(Matched::Several)
}

/// Judges the value or the set that `words` begin with, and returns the words after it.
fn by_value<'a>(words: &'a [&'a str], judge: impl Fn(&str) -> Matched) -> (Matched, &'a [&'a str]) {
    match (words, words.iter().position(|word| *word == "}")) {
        (["{", ..], Some(end)) => (widest(&words[1..end], judge), &words[end + 1..]),
        (["!=" | "!", _, after @ ..], _) => (Matched::Several, after),
        ([value, after @ ..], _)
            if value.starts_with(char::is_alphanumeric) && *value != "vmap" && after.first() != Some(&".") =>
        {
            (widest(&[*value], judge), after)
        }
        _ => (Matched::Several, words),
    }
}

#[cfg(test)]
mod tests {
    use super::PortAccess::{Closed, Open, Restricted};
    use super::*;

    const UFW: &str = "-P INPUT DROP
-A INPUT -s 10.42.0.0/16 -m comment --comment \"coracle pods\" -j ACCEPT
-A INPUT -j ufw-before-input
-A ufw-before-input -i lo -j ACCEPT
-A ufw-before-input -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A ufw-before-input -m conntrack --ctstate INVALID -j DROP
-A ufw-before-input -p icmp -m icmp --icmp-type 8 -j ACCEPT
-A ufw-before-input -j ufw-not-local
-A ufw-before-input -d 224.0.0.251/32 -p udp -m udp --dport 5353 -j ACCEPT
-A ufw-before-input -j ufw-user-input
-A ufw-not-local -m addrtype --dst-type LOCAL -j RETURN
-A ufw-not-local -j DROP
-A ufw-user-input -p tcp -m tcp --dport 6443 -j ACCEPT
-A ufw-user-input";

    #[test]
    fn ufw_closes_what_no_rule_opens() {
        let client = NewConnection { port: 80, inner: &["10.42.0.0/15".parse().unwrap()] };
        let closed = || Closed("ufw allow 80/tcp".to_owned());
        for (rule, expected) in [
            ("-s 10.43.0.0/16", closed()),
            ("-s 192.0.2.7/32", closed()),
            ("-p udp -m udp --dport 80", closed()),
            ("-p tcp -m tcp --dport 80", Open),
            ("-p tcp -m multiport --dports 22,70:90", Open),
            ("-p tcp -m tcp ! --dport 22", Open),
            ("-s 192.0.2.0/24", Open),
            ("-s 192.0.2.7/32 -p tcp -m tcp --dport 80", Restricted),
        ] {
            let filter = IptablesFilter::parse("iptables".to_owned(), false, &format!("{UFW} {rule} -j ACCEPT"));
            assert_eq!(client.through_iptables(&filter), expected, "{rule}");
        }
    }

    #[test]
    fn only_a_certain_drop_of_nftables_closes_a_port() {
        let client = NewConnection { port: 80, inner: &[] };
        let closed = || Closed("nft insert rule inet f in tcp dport 80 accept".to_owned());
        for (policy, rule, expected) in [
            ("drop", "iif \"lo\" accept", closed()),
            ("drop", "ct state vmap { invalid : drop, established : accept }", closed()),
            ("drop", "tcp dport { 22, 6443 } ct state new accept", closed()),
            ("drop", "tcp dport { 22, 80 } counter accept", Open),
            ("drop", "iifname vmap { \"lo\" : accept, \"eth0\" : jump outside }", Open),
            ("drop", "meta l4proto != udp accept", Open),
            ("drop", "tcp dport @open accept", Restricted),
            ("accept", "tcp dport 1-1024 reject with tcp reset", closed()),
            ("accept", "ip saddr @banned tcp dport 80 drop", Open),
            ("accept", "tcp dport 80 limit rate over 10/second drop", Open),
        ] {
            let head = format!("type filter hook input priority filter; policy {policy};");
            let listing = format!("table inet f {{\n\tchain in {{\n\t\t{head}\n\t\t{rule}\n\t}}\n}}\n");
            assert_eq!(client.through_nftables("inet f", &listing), expected, "{rule}");
        }
    }
}
