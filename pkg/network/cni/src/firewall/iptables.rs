//! The table `filter` of iptables, with either backend. Docker and ufw set the policy DROP there; the images of Red Hat and
//! Oracle Cloud end their chains with a REJECT.

use std::io::{self, ErrorKind};

use component_base::programs::{feed, output};
use families::Family;
use ipnet::IpNet;

use super::hook::{Hooks, JUMPS_MAX, Opening, PacketEnd};

/// It marks our rules.
const COMMENT: &str = "coracle pods";

/// Whether the legacy backend filters packets of this family. It sends no events.
pub fn is_legacy_in_use(family: Family) -> bool {
    let names = std::fs::read_to_string(format!("/proc/thread-self/net/{}_tables_names", nft::prefix(family)));
    names.is_ok_and(|names| names.lines().any(|name| name == "filter"))
}

#[derive(Debug, Eq, PartialEq)]
pub struct IptablesFilter {
    pub program: String,
    pub is_legacy: bool,
    /// The words of each line of `iptables -S`, without our own rules.
    pub lines: Vec<Vec<String>>,
    own: Vec<OwnRule>,
}

#[derive(Debug, Eq, PartialEq)]
struct OwnRule {
    chain: String,
    /// Its words after the chain's name.
    words: Vec<String>,
    /// The number of the administrator's rules before it.
    place: usize,
}

impl IptablesFilter {
    /// Reads the backends that have the table; asking another one would load its modules. `tables` are those of nftables.
    pub fn read_all(family: Family, tables: &[String]) -> io::Result<Vec<Self>> {
        let mut all = Vec::new();
        // iptables refuses a table of this name that was written with nft. It is then read like other tables of nftables.
        if tables.contains(&format!("{} filter", nft::prefix(family))) {
            all.extend(Self::read(family, "nft").ok().flatten());
        }
        if is_legacy_in_use(family) {
            all.extend(Self::read(family, "legacy")?);
        }
        all.dedup_by(|one, other| one.program == other.program);
        Ok(all)
    }

    /// Returns `None` on a machine without iptables.
    fn read(family: Family, backend: &str) -> io::Result<Option<Self>> {
        let ip = nft::prefix(family);
        for program in [format!("{ip}tables-{backend}"), format!("{ip}tables")] {
            match output(&program, &["-w", "5", "-S"]) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                listing => return Ok(Some(Self::parse(program, backend == "legacy", &listing?))),
            }
        }
        Ok(None)
    }

    pub fn parse(program: String, is_legacy: bool, listing: &str) -> Self {
        let mut filter = Self { program, is_legacy, lines: Vec::new(), own: Vec::new() };
        for line in listing.lines().filter_map(shlex::split) {
            match &line[..] {
                [_, chain, words @ ..] if words.iter().any(|word| word == COMMENT) => {
                    let place = filter.rules(chain).count();
                    filter.own.push(OwnRule { chain: chain.clone(), words: words.to_vec(), place });
                }
                _ => filter.lines.push(line),
            }
        }
        filter
    }

    pub fn drops_by_policy(&self, chain: &str) -> bool {
        self.lines.iter().any(|line| *line == ["-P", chain, "DROP"])
    }

    /// The words of each of the administrator's rules, after the chain's name.
    fn rules(&self, chain: &str) -> impl Iterator<Item = &[String]> {
        self.lines
            .iter()
            .filter_map(move |line| line.split_at_checked(2).filter(|(head, _)| *head == ["-A", chain]))
            .map(|(_, rule)| rule)
    }

    pub fn delete_own_rules(&self) {
        self.change(self.own.iter().map(OwnRule::deletion).collect());
    }

    /// Inserts the rules that pods lack, and deletes any other of ours. Returns whether it has changed something.
    pub fn open(&self, hooks: Hooks, pods: IpNet) -> bool {
        self.change(self.changes(hooks, pods))
    }

    /// One transaction, so that no packet finds a rule missing.
    fn change(&self, changes: Vec<String>) -> bool {
        let script = format!("*filter\n{}\nCOMMIT\n", changes.join("\n"));
        !changes.is_empty()
            && feed(&format!("{}-restore", self.program), &["-w", "5", "--noflush"], &script)
                .inspect_err(|error| tracing::warn!(%error, "cannot change the rules for pods in {}", self.program))
                .is_ok()
    }

    /// The lines for `iptables-restore`. A chain that needs a change gets all our rules anew.
    fn changes(&self, hooks: Hooks, pods: IpNet) -> Vec<String> {
        let mut changes = Vec::new();
        for (hook, openings) in hooks {
            let chain = hook.to_uppercase();
            let own = Vec::from_iter(self.own.iter().filter(|rule| rule.chain == chain));
            let is_current = |rule: &&OwnRule| openings.iter().any(|opening| rule.words == own_words(*opening, pods));
            if own.iter().all(is_current) && self.missing(&chain, openings, pods).next().is_none() {
                continue;
            }
            changes.extend(own.into_iter().map(OwnRule::deletion));
            for opening in openings {
                if let Some(place) = self.place(&chain, opening.end, pods) {
                    changes.push(format!("-I {chain} {} {}", place + 1, quoted(&own_words(*opening, pods))));
                }
            }
        }
        changes
    }

    pub fn closed_chains(&self, hooks: Hooks, pods: IpNet) -> Vec<DroppingChain> {
        let closed = |(hook, openings): (&str, &[Opening])| {
            let chain = hook.to_uppercase();
            let command = |(opening, place): (Opening, usize)| {
                format!("{} -I {chain} {} {} -j ACCEPT", self.program, place + 1, conditions(opening, pods))
            };
            let commands = Vec::from_iter(self.missing(&chain, openings, pods).map(command));
            (!commands.is_empty()).then(|| DroppingChain { name: format!("{} chain {chain}", self.program), commands })
        };
        hooks.into_iter().filter_map(closed).collect()
    }

    /// The openings that a chain lacks, or has at a wrong place, with their right places.
    fn missing(&self, chain: &str, openings: &[Opening], pods: IpNet) -> impl Iterator<Item = (Opening, usize)> {
        openings.iter().filter_map(move |opening| {
            let place = self.place(chain, opening.end, pods)?;
            // Other programs insert their rules at the top too, and we do not compete with them.
            let last = self.verdict(chain, opening.end, pods, JUMPS_MAX).map_or(usize::MAX, |(before, _)| before);
            let allowed = if chain == "FORWARD" { place..=place } else { 0..=last };
            let is_it = |rule: &OwnRule| {
                rule.chain == chain && rule.words == own_words(*opening, pods) && allowed.contains(&rule.place)
            };
            (!self.own.iter().any(is_it)).then_some((*opening, place))
        })
    }

    /// The number of the administrator's rules that come before ours, or `None` if the chain needs none of ours.
    ///
    /// In FORWARD, each rule about certain packets wins over ours. With the policy DROP, ours come first in the other chains:
    /// whoever closes the API's port to the world does not mean to cut the pods off.
    fn place(&self, chain: &str, end: PacketEnd, pods: IpNet) -> Option<usize> {
        let drops_by_policy = self.drops_by_policy(chain);
        let before_drop = match self.verdict(chain, end, pods, JUMPS_MAX) {
            Some((_, true)) => return None,
            Some((before, false)) => before,
            None => drops_by_policy.then(|| self.rules(chain).count())?,
        };
        if chain != "FORWARD" && drops_by_policy {
            return Some(0);
        }
        // ufw logs each packet that gets this far as blocked.
        let logs = |rule: &[String]| rule.last().is_some_and(|target| target.ends_with("-after-logging-forward"));
        Some(self.rules(chain).take(before_drop).position(logs).unwrap_or(before_drop))
    }

    /// The number of rules before the first that decides about all new connections of pods, and whether it accepts them.
    fn verdict(&self, chain: &str, end: PacketEnd, pods: IpNet, jumps_left: u8) -> Option<(usize, bool)> {
        for (before, rule) in self.rules(chain).enumerate() {
            let is_accepted = match general_target(rule, end, pods) {
                Some("ACCEPT") => Some(true),
                Some("DROP" | "REJECT") => Some(false),
                Some("RETURN") => return None,
                Some(other) => self.verdict(other, end, pods, jumps_left.checked_sub(1)?).map(|verdict| verdict.1),
                None => None,
            };
            if let Some(is_accepted) = is_accepted {
                return Some((before, is_accepted));
            }
        }
        None
    }
}

impl OwnRule {
    fn deletion(&self) -> String {
        format!("-D {} {}", self.chain, quoted(&self.words))
    }
}

fn conditions(opening: Opening, pods: IpNet) -> String {
    let mark =
        if opening.needs_mark { format!(" -m mark --mark {0:#x}/{0:#x}", nft::ADMITTED_MARK) } else { String::new() };
    format!("{} {}{mark}", option_for(opening.end), pods.trunc())
}

/// One of our rules, as iptables lists it.
fn own_words(opening: Opening, pods: IpNet) -> Vec<String> {
    let end = ["-m", "comment", "--comment", COMMENT, "-j", "ACCEPT"];
    conditions(opening, pods).split(' ').chain(end).map(str::to_owned).collect()
}

fn quoted(words: &[String]) -> String {
    words.join(" ").replace(COMMENT, &format!("\"{COMMENT}\""))
}

/// The target of a rule that applies to every new connection, to all of TCP or UDP, or accepts all pods. A rule that drops
/// certain addresses is deliberate.
fn general_target(rule: &[String], end: PacketEnd, pods: IpNet) -> Option<&str> {
    let rule = match rule {
        [not, option, name, rest @ ..] if not == "!" && (option == "-i" || option == "-o") && name == "lo" => rest,
        _ => rule,
    };
    let accepts = rule.last()? == "ACCEPT";
    for [option, value] in rule.as_chunks().0 {
        let is_general = match option.as_str() {
            "-j" | "-g" => return Some(value),
            "-m" => ["addrtype", "comment", "conntrack", "state", "tcp", "udp"].contains(&value.as_str()),
            "--comment" => true,
            // ufw has a chain that drops everything but the packets for this machine.
            "--dst-type" => value == "LOCAL" && rule.last()? == "RETURN",
            "--state" | "--ctstate" => value.split(',').any(|state| state == "NEW"),
            "-p" => {
                ["tcp", "udp"].contains(&value.as_str()) && rule.iter().any(|word| word == "REJECT" || word == "DROP")
            }
            option => {
                accepts && option == option_for(end) && value.parse().is_ok_and(|range: IpNet| range.contains(&pods))
            }
        };
        if !is_general {
            return None;
        }
    }
    None
}

fn option_for(end: PacketEnd) -> &'static str {
    if end == PacketEnd::Source { "-s" } else { "-d" }
}

/// A chain that drops pod traffic.
pub struct DroppingChain {
    pub name: String,
    /// The commands that allow pods.
    pub commands: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::firewall::hook::FOR_NODE;

    const OURS: &str = r#"-A INPUT -s 10.42.0.0/16 -m mark --mark 0x10000000/0x10000000 -m comment --comment "coracle pods" -j ACCEPT"#;

    /// Each change, up to the pods' range.
    fn changes(lines: &[&str]) -> Vec<String> {
        let filter = IptablesFilter::parse("iptables".into(), false, &lines.join("\n"));
        let changes = filter.changes(FOR_NODE, "10.42.0.0/16".parse().unwrap());
        changes.iter().map(|line| line.split_once(" 10.42").unwrap().0.to_owned()).collect()
    }

    #[test]
    fn pods_are_allowed_before_whatever_drops_the_rest() {
        const SSH: &str = "-A INPUT -p tcp -m tcp --dport 22 -j ACCEPT";
        for (lines, expected) in [
            (&["-P INPUT ACCEPT", SSH][..], None),
            (&["-P INPUT DROP", SSH], Some(1)),
            (&["-P INPUT DROP", OURS], None),
            (&["-P INPUT DROP", SSH, OURS], None),
            (&["-P INPUT DROP", "-A INPUT -s 10.42.0.0/16 -p icmp -j ACCEPT"], Some(1)),
            (&[SSH, "-A INPUT -j REJECT --reject-with icmp-host-prohibited"], Some(2)),
            (&[SSH, r#"-A INPUT -m comment --comment "999 the rest" -j DROP"#], Some(2)),
            (&[SSH, "-A INPUT -p udp -j REJECT", "-A INPUT -j REJECT"], Some(2)),
            (&["-A INPUT -m conntrack --ctstate INVALID,NEW -j DROP"], Some(1)),
            (&["-A INPUT -m conntrack --ctstate INVALID -j DROP", "-A INPUT -s 10.0.0.0/8 -j DROP"], None),
            (&[SSH, "-A INPUT -j last", "-A last -j LOG", "-A last -j DROP"], Some(2)),
            (&["-A INPUT -j last", "-A last -m addrtype --dst-type LOCAL -j RETURN", "-A last -j DROP"], None),
            (&[SSH, "-A INPUT ! -i lo -j REJECT"], Some(2)),
            (&["-A INPUT ! -i lo -p tcp -m tcp --dport 23 -j DROP"], None),
            (&[OURS, "-A INPUT -j DROP"], None),
        ] {
            assert_eq!(changes(lines), expected.map(|number| format!("-I INPUT {number} -s")).as_slice(), "{lines:?}");
        }
    }

    #[test]
    fn a_rule_of_ours_that_is_too_wide_or_too_late_is_replaced() {
        let wide = r#"-A INPUT -s 10.42.0.0/16 -m comment --comment "coracle pods" -j ACCEPT"#;
        for lines in [["-P INPUT DROP", wide], ["-A INPUT -j DROP", OURS]] {
            assert_eq!(changes(&lines), ["-D INPUT -s", "-I INPUT 1 -s"], "{lines:?}");
        }
    }

    #[test]
    fn the_administrators_rules_for_forwarding_come_first() {
        let lines =
            ["-P FORWARD DROP", "-A FORWARD -d 192.0.2.0/24 -j DROP", "-A FORWARD -j ufw-after-logging-forward"];
        assert_eq!(changes(&lines), ["-I FORWARD 2 -s", "-I FORWARD 2 -d"]);
    }
}
