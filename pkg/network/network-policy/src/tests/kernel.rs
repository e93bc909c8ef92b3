//! Applies scripts and evaluates their rules as the kernel would.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use families::HasFamily as _;
use ipnet::IpNet;

/// The nftables tables after all scripts so far, by the name of their family.
#[derive(Default)]
pub struct Kernel(BTreeMap<String, Table>);

impl Kernel {
    pub fn apply(&mut self, script: &str) {
        for line in script.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            match words[..] {
                ["add", "table", ..] => {}
                ["delete", "table", family, _] => _ = self.0.insert(family.to_owned(), Table::new()),
                ["add" | "delete" | "flush", _, family, ..] => self.0.get_mut(family).expect(line).apply(line),
                // The fixed part.
                _ => {}
            }
        }
    }

    pub fn allows(&self, packet: Packet<'_>) -> bool {
        self.0[nft::prefix(packet.source.family())].allows(packet)
    }
}

#[derive(Default)]
struct Table {
    sets: BTreeSet<String>,
    chains: BTreeMap<String, Vec<String>>,
    elements: BTreeMap<String, BTreeMap<String, String>>,
}

/// A connection, with the destination after the translation of Services.
#[derive(Clone, Copy, Debug)]
pub struct Packet<'a> {
    pub source: IpAddr,
    pub destination: IpAddr,
    pub protocol: &'a str,
    pub port: u16,
}

impl Table {
    /// A table with only its fixed part.
    fn new() -> Self {
        Self { sets: ["from-pods", "to-pods", "from-copies", "itself"].map(str::to_owned).into(), ..Self::default() }
    }

    /// Applies a command. Panics where nft would refuse it.
    fn apply(&mut self, line: &str) {
        let words: Vec<&str> = line.split(' ').collect();
        match words[..] {
            ["add", "set", _, _, name, ..] => assert!(self.sets.insert(name.to_owned()), "{line}"),
            ["delete", "set", _, _, name] => {
                let is_used =
                    self.chains.values().flatten().any(|rule| rule.split(' ').any(|w| w == format!("@{name}")));
                assert!(!is_used && self.sets.remove(name), "{line}");
                self.elements.remove(name);
            }
            ["add", "chain", _, _, name] => {
                assert!(self.chains.insert(name.to_owned(), Vec::new()).is_none(), "{line}")
            }
            ["flush", "chain", _, _, name] => self.chains.get_mut(name).expect(line).clear(),
            ["delete", "chain", _, _, name] => {
                let values = self.elements.values().flat_map(BTreeMap::values);
                let is_used =
                    self.chains.values().flatten().chain(values).any(|rule| rule.ends_with(&format!(" {name}")));
                assert!(!is_used && self.chains.remove(name).expect(line).is_empty(), "{line}");
            }
            ["add", "rule", _, _, chain, ..] => {
                let rule = words[5..].join(" ");
                for set in rule.split(' ').filter_map(|word| word.strip_prefix('@')) {
                    assert!(self.sets.contains(set), "{line}");
                }
                if let Some((_, target)) = rule.split_once("jump ") {
                    assert!(self.chains.contains_key(target), "{line}");
                }
                self.chains.get_mut(chain).expect(line).push(rule);
            }
            [verb, "element", _, _, set, ..] => {
                assert!(self.sets.contains(set), "{line}");
                let text = line.split_once("{ ").expect(line).1.trim_end_matches(" }");
                let elements = self.elements.entry(set.to_owned()).or_default();
                for element in text.split(", ") {
                    let (key, value) = element.split_once(" : ").unwrap_or((element, ""));
                    match verb {
                        "add" => assert!(elements.insert(key.to_owned(), value.to_owned()).is_none(), "{line}"),
                        _ => assert!(elements.remove(key).is_some(), "{line}"),
                    }
                }
            }
            _ => panic!("unknown command: {line}"),
        }
    }

    fn has(&self, set: &str, key: &str) -> bool {
        self.elements.get(set).is_some_and(|elements| elements.contains_key(key))
    }

    /// Whether both chains of the hook let the connection pass.
    fn allows(&self, packet: Packet<'_>) -> bool {
        if self.has("itself", &format!("{} . {}", packet.source, packet.destination)) {
            return true;
        }
        [("from-pods", packet.source), ("to-pods", packet.destination)].iter().all(|(map, address)| {
            let verdict = self.elements.get(*map).and_then(|elements| elements.get(&address.to_string()));
            let chain = verdict.map(|verdict| verdict.strip_prefix("goto ").expect("a chain"));
            chain.is_none_or(|chain| self.verdict(chain, packet) != Some(false))
        })
    }

    /// The decision of a chain; `None` if it leaves that to its caller.
    fn verdict(&self, chain: &str, packet: Packet<'_>) -> Option<bool> {
        for rule in &self.chains[chain] {
            let decided = match rule.split_once("jump ") {
                Some((conditions, next)) => {
                    self.fate(&format!("{conditions}accept"), packet).and_then(|_| self.verdict(next, packet))
                }
                None => match self.fate(rule, packet) {
                    Some("return") => return None,
                    fate => fate.map(|fate| fate == "accept"),
                },
            };
            if decided.is_some() {
                return decided;
            }
        }
        None
    }

    /// The verdict of a rule if its conditions hold.
    fn fate(&self, rule: &str, packet: Packet<'_>) -> Option<&'static str> {
        let rule = rule.replace("ip6 ", "ip ");
        let words: Vec<&str> = rule.split(' ').collect();
        let Packet { source, destination, protocol, port } = packet;
        let address = |field: &str| if field == "saddr" { source } else { destination };
        let inside = |cidr: &str, address: IpAddr| cidr.parse::<IpNet>().expect("a range").contains(&address);
        let mut rest = &words[..];
        loop {
            let (holds, length) = match rest {
                ["accept"] => return Some("accept"),
                ["drop"] => return Some("drop"),
                ["return"] => return Some("return"),
                ["ip", "daddr", ".", "meta", "l4proto", ".", "th", "dport", set, ..] => {
                    (self.has(&set[1..], &format!("{destination} . {protocol} . {port}")), 9)
                }
                ["ip", field, "!=", cidr, ..] => (!inside(cidr, address(field)), 4),
                ["ip", field, set, ..] if set.starts_with('@') => (self.has(&set[1..], &address(field).to_string()), 3),
                ["ip", field, cidr, ..] => (inside(cidr, address(field)), 3),
                ["meta", "l4proto", wanted, ..] => (*wanted == protocol, 3),
                ["th", "dport", range, ..] => {
                    let (first, last) = range.split_once('-').unwrap_or((range, range));
                    ((first.parse().expect("a port")..=last.parse().expect("a port")).contains(&port), 3)
                }
                _ => panic!("unknown condition: {rule}"),
            };
            if !holds {
                return None;
            }
            rest = &rest[length..];
        }
    }
}
