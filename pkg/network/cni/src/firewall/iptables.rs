//! The table `filter` of iptables, with either backend. Docker and ufw set the policy DROP there; the images of Red Hat and
//! Oracle Cloud end their chains with a REJECT.

use families::Family;
use ipnet::IpNet;

use super::hook::{HOOKS, JUMPS_MAX, PacketEnd};
use crate::program::answer;

/// It marks our rules.
const COMMENT: &str = "coracle pods";

/// Whether the legacy backend filters packets of this family. It sends no events.
pub fn is_legacy_in_use(family: Family) -> bool {
    let names = std::fs::read_to_string(format!("/proc/thread-self/net/{}_tables_names", nft::prefix(family)));
    names.is_ok_and(|names| names.lines().any(|name| name == "filter"))
}

pub struct IptablesFilter {
    pub program: String,
    pub is_legacy: bool,
    /// The words of each line of `iptables -S`.
    pub lines: Vec<Vec<String>>,
}

impl IptablesFilter {
    /// Reads the backends that have the table; asking another one would load its modules. `tables` are those of nftables.
    pub fn read_all(family: Family, tables: &[String]) -> Vec<Self> {
        let ip = nft::prefix(family);
        let backends = [("nft", tables.contains(&format!("{ip} filter"))), ("legacy", is_legacy_in_use(family))];
        let read = |(backend, _)| {
            [format!("{ip}tables-{backend}"), format!("{ip}tables")].into_iter().find_map(|program| {
                let listing = answer(&program, &["-w", "5", "-S"])?;
                Some(Self::parse(program, backend == "legacy", &listing))
            })
        };
        let mut all: Vec<Self> = backends.into_iter().filter(|(_, is_in_use)| *is_in_use).filter_map(read).collect();
        all.dedup_by(|one, other| one.program == other.program);
        all
    }

    pub fn parse(program: String, is_legacy: bool, listing: &str) -> Self {
        Self { program, is_legacy, lines: listing.lines().filter_map(shlex::split).collect() }
    }

    pub fn delete_own_rules(&self) {
        for rule in self.lines.iter().filter(|line| line.iter().any(|word| word == COMMENT)) {
            let rule = rule.iter().skip(1).map(String::as_str);
            answer(&self.program, &Vec::from_iter(["-w", "5", "-D"].into_iter().chain(rule)));
        }
    }

    pub fn closed_chains(&self, pods: IpNet) -> Vec<DroppingChain> {
        let closed = |(hook, ends): (&str, &[PacketEnd])| {
            let chain = hook.to_uppercase();
            let drops_by_policy = self.lines.iter().any(|line| *line == ["-P", &chain, "DROP"]);
            let place = |end: &PacketEnd| match self.verdict(&chain, *end, pods, JUMPS_MAX) {
                Some((_, true)) => None,
                _ if drops_by_policy => Some((*end, 1)),
                // The administrator's rules before the final one keep their effect.
                verdict => Some((*end, verdict?.0)),
            };
            let places: Vec<_> = ends.iter().filter_map(place).collect();
            (!places.is_empty()).then(|| DroppingChain { program: self.program.clone(), chain, pods, places })
        };
        HOOKS.into_iter().filter_map(closed).collect()
    }

    /// The number of the first rule that decides about all new connections of pods, and whether it accepts them.
    fn verdict(&self, chain: &str, end: PacketEnd, pods: IpNet, jumps_left: u8) -> Option<(usize, bool)> {
        let rules = self.lines.iter().filter(|line| line.get(..2).is_some_and(|head| *head == ["-A", chain]));
        for (number, rule) in (1..).zip(rules) {
            let is_accepted = match general_target(&rule[2..], end, pods) {
                Some("ACCEPT") => Some(true),
                Some("DROP" | "REJECT") => Some(false),
                Some("RETURN") => return None,
                Some(other) => self.verdict(other, end, pods, jumps_left.checked_sub(1)?).map(|verdict| verdict.1),
                None => None,
            };
            if let Some(is_accepted) = is_accepted {
                return Some((number, is_accepted));
            }
        }
        None
    }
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
    program: String,
    chain: String,
    pods: IpNet,
    /// The missing rules with their numbers.
    places: Vec<(PacketEnd, usize)>,
}

impl DroppingChain {
    pub fn name(&self) -> String {
        format!("{} chain {}", self.program, self.chain)
    }

    fn insertions(&self) -> impl Iterator<Item = String> {
        self.places
            .iter()
            .map(|(end, number)| format!("-I {} {number} {} {} -j ACCEPT", self.chain, option_for(*end), self.pods))
    }

    pub fn commands(&self) -> Vec<String> {
        self.insertions().map(|insertion| format!("{} {insertion}", self.program)).collect()
    }

    /// Inserts the rules, and returns whether that worked.
    pub fn open(&self) -> bool {
        self.insertions().all(|insertion| {
            let arguments: Vec<&str> =
                insertion.split(' ').chain(["-w", "5", "-m", "comment", "--comment", COMMENT]).collect();
            answer(&self.program, &arguments).is_some()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_are_allowed_before_whatever_drops_the_rest() {
        const OURS: &str = r#"-A INPUT -s 10.42.0.0/16 -m comment --comment "coracle pods" -j ACCEPT"#;
        const SSH: &str = "-A INPUT -p tcp -m tcp --dport 22 -j ACCEPT";
        for (lines, expected) in [
            (&["-P INPUT ACCEPT", SSH][..], None),
            (&["-P INPUT DROP", SSH], Some(1)),
            (&["-P INPUT DROP", OURS], None),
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
            (&["-A INPUT -j DROP", OURS], Some(1)),
            (&[OURS, "-A INPUT -j DROP"], None),
        ] {
            let filter = IptablesFilter::parse("iptables".into(), false, &lines.join("\n"));
            let closed = filter.closed_chains("10.42.0.0/16".parse().unwrap());
            let expected = expected.map(|number| format!("iptables -I INPUT {number} -s 10.42.0.0/16 -j ACCEPT"));
            assert_eq!(
                closed.iter().flat_map(DroppingChain::commands).collect::<Vec<_>>(),
                expected.as_slice(),
                "{lines:?}"
            );
        }
    }
}
