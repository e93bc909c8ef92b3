//! Finds the chains in other programs' tables of nftables that drop pod traffic.

use std::io;

use component_base::programs::{answer, output};
use families::HasFamily as _;
use ipnet::IpNet;

use super::hook::{FROM_PODS, Hooks, JUMPS_MAX, Opening, PacketEnd, TO_PODS};

pub const FIREWALLD: &str = "inet firewalld";

/// The family and name of each table that is not ours.
pub fn foreign_tables() -> io::Result<Vec<String>> {
    let listing = output("nft", &["list", "tables"])?;
    let tables = listing.lines().filter_map(|line| line.strip_prefix("table "));
    Ok(tables
        .filter(|table| table.split_once(' ').is_some_and(|(_, name)| !name.starts_with(nft::TABLE_PREFIX)))
        .map(str::to_owned)
        .collect())
}

/// Without the elements of sets, of which block lists have very many.
fn listing_of(table: &str) -> String {
    answer("nft", &["--terse", "--stateless", "list", "table", table]).unwrap_or_default()
}

/// A chain that drops pod traffic.
pub struct DroppingChain {
    /// With its family and table.
    pub name: String,
    openings: &'static [Opening],
}

impl DroppingChain {
    pub fn commands(&self, pods: IpNet) -> Vec<String> {
        let ip = nft::prefix(pods.family());
        let command = |opening: &Opening| {
            let field = if opening.end == PacketEnd::Source { "saddr" } else { "daddr" };
            let mark = if opening.needs_mark {
                format!(" meta mark and {0:#x} == {0:#x}", nft::ADMITTED_MARK)
            } else {
                String::new()
            };
            format!("nft insert rule {} {ip} {field} {pods}{mark} accept", self.name)
        };
        self.openings.iter().map(command).collect()
    }
}

/// With `has_iptables`, that program's chains are left out.
pub fn closed_chains(
    tables: &[String],
    hooks: Hooks,
    pods: IpNet,
    bridge: &str,
    has_iptables: bool,
) -> Vec<DroppingChain> {
    let ip = nft::prefix(pods.family());
    let of_iptables = hooks.map(|(hook, _)| format!("{ip} filter {}", hook.to_uppercase()));
    let applies = |table: &&String| {
        *table != FIREWALLD && table.split_once(' ').is_some_and(|(family, _)| [ip, "inet"].contains(&family))
    };
    let closed = tables.iter().filter(applies).flat_map(|name| {
        let listing = listing_of(name);
        FirewallTable { listing: &listing, hooks, pods, bridge }.closed_chains(name)
    });
    closed.filter(|chain| !(has_iptables && of_iptables.contains(&chain.name))).collect()
}

struct FirewallTable<'a> {
    listing: &'a str,
    hooks: Hooks,
    pods: IpNet,
    bridge: &'a str,
}

impl FirewallTable<'_> {
    fn closed_chains(&self, table: &str) -> Vec<DroppingChain> {
        let closed = |chain: &str| {
            let head = self.lines_of(chain).find_map(|line| line.strip_prefix("type filter hook "))?;
            let openings = match head.split(' ').next()? {
                "prerouting" | "postrouting" => &[FROM_PODS, TO_PODS],
                hook => self.hooks.iter().find(|(name, _)| *name == hook)?.1,
            };
            let accepts = self.accepts(chain, JUMPS_MAX).unwrap_or(!head.contains("policy drop"));
            (!accepts).then(|| DroppingChain { name: format!("{table} {chain}"), openings })
        };
        self.listing.lines().filter_map(chain_name).filter_map(closed).collect()
    }

    fn lines_of(&self, chain: &str) -> impl Iterator<Item = &str> {
        let lines = self.listing.lines().skip_while(move |line| chain_name(line) != Some(chain)).skip(1);
        lines.take_while(|line| *line != "\t}").map(str::trim)
    }

    /// Whether the chain accepts pods; `None` if no rule decides. This is an estimate: any rule that names the pods and
    /// accepts or jumps counts as the administrator's decision about them.
    fn accepts(&self, chain: &str, jumps_left: u8) -> Option<bool> {
        for words in self.lines_of(chain).filter_map(shlex::split) {
            let words: Vec<&str> =
                words.iter().map(|word| word.trim_end_matches(',')).take_while(|word| *word != "comment").collect();
            let names_pods = !words.contains(&"!=") && words.iter().any(|word| self.names_pods(word));
            let verdict = match without_general_parts(&words) {
                ["accept"] => Some(true),
                ["drop" | "reject", ..] => Some(false),
                ["return"] => return None,
                ["jump" | "goto", other] => self.accepts(other, jumps_left.checked_sub(1)?),
                rule => {
                    (names_pods && rule.iter().any(|word| ["accept", "jump", "goto"].contains(word))).then_some(true)
                }
            };
            if verdict.is_some() {
                return verdict;
            }
        }
        None
    }

    fn names_pods(&self, word: &str) -> bool {
        word == self.bridge
            || word.strip_suffix('*').is_some_and(|start| self.bridge.starts_with(start))
            || word.parse().is_ok_and(|range: IpNet| range.contains(&self.pods))
    }
}

fn chain_name(line: &str) -> Option<&str> {
    line.strip_prefix("\tchain ")?.strip_suffix(" {")
}

/// Skips what lets every new connection pass on to the verdict.
fn without_general_parts<'a>(rule: &'a [&'a str]) -> &'a [&'a str] {
    match rule {
        ["counter" | "log", rest @ ..] | ["prefix" | "level" | "flags" | "group" | "name", _, rest @ ..] => {
            without_general_parts(rest)
        }
        ["iif" | "iifname" | "oif" | "oifname", "!=", "lo", rest @ ..] => without_general_parts(rest),
        ["ct", "state", "vmap", entries @ ..] => verdict_for_new(entries).unwrap_or(rule),
        ["ct", "state", rest @ ..] => after_value("new", rest).map_or(rule, without_general_parts),
        // Pods need both protocols, so one is enough for a drop, but not for an accept.
        ["meta", "l4proto", rest @ ..] | ["ip", "protocol", rest @ ..] => {
            match after_value("tcp", rest).or_else(|| after_value("udp", rest)).map(without_general_parts) {
                Some(verdict @ ["drop" | "reject", ..]) => verdict,
                _ => rule,
            }
        }
        _ => rule,
    }
}

/// The words after the value, list or set that they begin with, if that has `wanted`.
fn after_value<'a>(wanted: &str, words: &'a [&'a str]) -> Option<&'a [&'a str]> {
    let last = if *words.first()? == "{" { words.iter().position(|word| *word == "}")? } else { 0 };
    let (values, rest) = words.split_at(last + 1);
    values.iter().flat_map(|word| word.split(',')).any(|value| value == wanted).then_some(rest)
}

/// The verdict for new connections in a map such as `{ established : accept, new : drop }`.
fn verdict_for_new<'a>(entries: &'a [&'a str]) -> Option<&'a [&'a str]> {
    let verdict = entries.get(entries.iter().position(|word| *word == "new")? + 2..)?;
    let length = if matches!(verdict, ["jump" | "goto", ..]) { 2 } else { 1 };
    verdict.get(..length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chains_that_drop_are_found_and_the_commands_open_them() {
        if !::netns::privileged_with_nftables() {
            return;
        }
        let pods = "10.42.0.0/16".parse().unwrap();
        let closed = || closed_chains(&foreign_tables().unwrap(), crate::firewall::hook::FOR_NODE, pods, "cni0", true);
        ::netns::Space::new("firewall").within(|| {
            for (table, hook, rules, is_closed) in [
                ("inet filter", "forward", "policy drop", true),
                ("ip filter", "input", "policy drop; ct state established accept; tcp dport 22 accept", true),
                ("inet own", "forward", r#"counter log prefix "the rest " reject comment "no accept""#, true),
                ("inet own", "output", "jump last", true),
                ("inet own", "forward", "ct state vmap { established : accept, new : jump last }", true),
                ("inet own", "forward", "ct state vmap { established : accept, invalid : drop }", false),
                ("inet own", "forward", "ct state { new, untracked } drop", true),
                ("inet own", "input", "iifname != lo meta l4proto { tcp, udp } counter reject", true),
                ("inet own", "input", "policy drop; meta l4proto tcp accept", true),
                ("inet own", "input", "meta l4proto { tcp, udp } th dport 23 drop", false),
                ("inet own", "input", "ct state invalid drop; tcp dport 23 jump last", false),
                ("inet own", "forward", r#"policy drop; iifname { "cni0", "docker0" } accept"#, false),
                ("ip6 own", "forward", "policy drop", false),
            ] {
                let chains =
                    format!("chain last {{ drop; }}; chain first {{ type filter hook {hook} priority 0; {rules}; }};");
                ::netns::run("nft", &["-f", "-"], &format!("flush ruleset\ntable {table} {{ {chains} }}\n"));
                let found = closed();
                assert_eq!(found.len(), usize::from(is_closed), "{table} {rules}");
                for chain in found {
                    ::netns::run("sh", &["-e"], &chain.commands(pods).join("\n"));
                    assert!(closed().is_empty(), "{table} {rules}");
                }
            }
        });
    }
}
