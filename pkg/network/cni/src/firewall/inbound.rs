//! Judges whether the machine's firewalls let clients reach a port. No connection from the machine itself can tell.
//!
//! It errs towards "open": a rule with an unknown condition may accept clients, and never drops them.

use ipnet::IpNet;

use super::Port;
use super::hook::JUMPS_MAX;
use super::rules::{Action, Condition, InputFilter, Rule, Values};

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

/// The senders of a connection.
#[derive(Clone, Copy)]
pub enum Clients<'a> {
    /// Anybody without an address in these ranges.
    Outside(&'a [IpNet]),
    /// The pods with this range, through the node's bridge.
    Pods(IpNet),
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

    fn others(self) -> Self {
        match self {
            Self::Nobody => Self::All,
            Self::OneMachine | Self::Several => Self::Several,
            Self::All => Self::Nobody,
        }
    }
}

pub struct NewConnection<'a> {
    pub port: Port,
    pub clients: Clients<'a>,
}

impl NewConnection<'_> {
    pub fn through(&self, filters: &[InputFilter]) -> PortAccess {
        let access = |filter: &InputFilter| {
            let closed = PortAccess::Closed(filter.command_to_open(self.port));
            let decided = self.decide(filter, &filter.entry, &closed, JUMPS_MAX);
            decided.unwrap_or(if filter.drops_by_default { closed } else { PortAccess::Open })
        };
        filters.iter().map(access).max().unwrap_or(PortAccess::Open)
    }

    /// `None` if no rule decides. `closed` is the result of a drop.
    fn decide(&self, filter: &InputFilter, chain: &str, closed: &PortAccess, jumps_left: u8) -> Option<PortAccess> {
        let mut have_some_left = false;
        for rule in filter.chains.get(chain)? {
            let matched = rule.conditions.iter().map(|condition| self.matched(condition)).min().unwrap_or(Matched::All);
            if matched == Matched::Nobody || (matched == Matched::OneMachine && !names_port(rule)) {
                continue;
            }

            let is_for_all = matched == Matched::All;
            let access = match &rule.action {
                Action::Accept if names_port(rule) && !is_for_all => Some(PortAccess::Restricted),
                Action::Accept => Some(PortAccess::Open),
                Action::Drop => Some(closed.clone()),
                Action::Return => None,
                Action::Jump(other) | Action::Goto(other) => {
                    self.decide(filter, other, closed, jumps_left.checked_sub(1)?)
                }
            };
            if access.as_ref().is_some_and(|access| access != closed || (is_for_all && !have_some_left)) {
                return access;
            }
            if access.is_none() && matches!(rule.action, Action::Return | Action::Goto(_)) {
                if is_for_all {
                    return None;
                }
                have_some_left = true;
            }
        }
        None
    }

    fn matched(&self, condition: &Condition) -> Matched {
        match condition {
            Condition::Is(values) => self.among(values),
            Condition::IsNot(values) => self.among(values).others(),
            Condition::Constant(holds) => Matched::all_if(*holds),
            Condition::Unknown(_) => Matched::Several,
        }
    }

    fn among(&self, values: &Values) -> Matched {
        let widest = match values {
            Values::Protocols(protocols) => Some(Matched::all_if(protocols.contains(&self.port.protocol))),
            Values::Ports(ranges) => {
                Some(Matched::all_if(ranges.iter().any(|range| range.contains(&self.port.number))))
            }
            Values::Sources(ranges) => ranges.iter().map(|range| self.by_source(*range)).max(),
            Values::Destinations(ranges) => ranges.iter().map(|range| by_destination(*range)).max(),
            Values::Interfaces(names) => names.iter().map(|name| self.by_interface(name)).max(),
        };
        widest.unwrap_or(Matched::Nobody)
    }

    fn by_source(&self, range: IpNet) -> Matched {
        match self.clients {
            Clients::Pods(pods) if pods.contains(&range) && pods != range => Matched::Several,
            Clients::Pods(pods) => Matched::all_if(range.contains(&pods)),
            Clients::Outside(inner)
                if range.addr().is_loopback() || inner.iter().any(|inner| inner.contains(&range)) =>
            {
                Matched::Nobody
            }
            Clients::Outside(_) if range.prefix_len() == range.max_prefix_len() => Matched::OneMachine,
            Clients::Outside(_) => Matched::Several,
        }
    }

    fn by_interface(&self, name: &str) -> Matched {
        match self.clients {
            Clients::Pods(_) => Matched::all_if(
                name.strip_suffix('*').map_or(name == crate::BRIDGE, |start| crate::BRIDGE.starts_with(start)),
            ),
            Clients::Outside(_) if INNER_INTERFACES.iter().any(|start| name.starts_with(start)) => Matched::Nobody,
            Clients::Outside(_) => Matched::Several,
        }
    }
}

fn by_destination(range: IpNet) -> Matched {
    if range.addr().is_loopback() || range.addr().is_multicast() { Matched::Nobody } else { Matched::Several }
}

fn names_port(rule: &Rule) -> bool {
    rule.conditions.iter().any(|condition| matches!(condition, Condition::Is(Values::Ports(_))))
}

#[cfg(test)]
mod tests {
    use families::Family;

    use super::PortAccess::{Closed, Open, Restricted};
    use super::*;
    use crate::firewall::iptables::IptablesFilter;
    use crate::firewall::{iptables_input, nftables_input};

    const UFW: &str = "-P INPUT DROP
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

    /// The access to port 80 of a program on the machine, and to that of a pod.
    fn access(filters: &[InputFilter]) -> [PortAccess; 2] {
        let inner = ["10.42.0.0/15".parse().unwrap()];
        let client = NewConnection { port: Port::tcp(80), clients: Clients::Outside(&inner) };
        [client.through(filters), client.through(&Vec::from_iter(filters.iter().filter_map(InputFilter::for_pods)))]
    }

    #[test]
    fn ufw_closes_what_no_rule_opens() {
        let closed = || Closed("ufw allow 80/tcp".to_owned());
        for (rule, expected) in [
            ("-s 10.43.0.0/16", [closed(), closed()]),
            ("-s 192.0.2.7/32", [closed(), closed()]),
            ("-p udp -m udp --dport 80", [closed(), closed()]),
            ("-p tcp -m tcp --dport 80 -m comment --comment \"-j web\"", [Open, Open]),
            ("-p tcp -m multiport --dports 22,70:90", [Open, Open]),
            ("-p tcp -m tcp ! --dport 22", [Open, Open]),
            ("-p tcp -m tcp --dport 80 --tcp-flags FIN,SYN,RST,ACK SYN -m limit --limit 5/sec", [Open, Open]),
            ("-s 192.0.2.0/24", [Open, Open]),
            ("-s 192.0.2.7/32 -p tcp -m tcp --dport 80", [Restricted, Restricted]),
            ("-m set --match-set friends src", [Open, closed()]),
            ("-m set ! --match-set foes src", [Open, Open]),
        ] {
            let filter = IptablesFilter::parse("iptables".to_owned(), false, &format!("{UFW} {rule} -j ACCEPT"));
            assert_eq!(access(iptables_input::read(&filter).as_slice()), expected, "{rule}");
        }
    }

    #[test]
    fn only_a_certain_drop_of_nftables_closes_a_port() {
        if !::netns::privileged_with_nftables() {
            return;
        }
        const OTHERS: &str = "set open { type inet_service; elements = { 80 }; };
            set knocked { type ipv4_addr; flags timeout; }; chain web { tcp dport 80 accept; };";
        let closed = || Closed("nft insert rule inet f in tcp dport 80 accept".to_owned());
        ::netns::Space::new("inbound").within(|| {
            for (policy, rule, expected) in [
                ("drop", "iif \"lo\" accept", [closed(), closed()]),
                ("drop", "ct state vmap { invalid : drop, established : accept }", [closed(), closed()]),
                ("drop", "tcp dport { 22, 6443 } ct state new accept", [closed(), closed()]),
                ("drop", "ip6 saddr != ::1 accept", [closed(), closed()]),
                ("drop", "tcp dport { 22, 80 } counter accept", [Open, Open]),
                ("drop", "tcp dport < 1024 tcp flags & (syn | ack) == syn accept", [Open, Open]),
                ("drop", "iifname vmap { \"lo\" : accept, \"eth0\" : jump web }", [Open, Open]),
                ("drop", "meta protocol vmap { ip : jump web, ip6 : drop }", [Open, Open]),
                ("drop", "meta l4proto != udp accept", [Open, Open]),
                ("drop", "tcp dport @open accept", [Open, Open]),
                ("drop", "ip saddr @knocked tcp dport 80 accept", [Restricted, closed()]),
                ("accept", "tcp dport 1-1024 reject with tcp reset", [closed(), closed()]),
                ("accept", "ip saddr @knocked tcp dport 80 drop", [Open, Open]),
                ("accept", "ip saddr != @knocked tcp dport 80 drop", [Open, closed()]),
                ("accept", "tcp dport 80 limit rate over 10/second drop", [Open, Open]),
                ("accept", "ct state new tcp flags & (fin | syn | rst | ack) != syn drop", [Open, Open]),
                ("accept", "fib daddr . iif type != { local, broadcast } drop", [Open, Open]),
            ] {
                let chain = format!("chain in {{ type filter hook input priority 0; policy {policy}; {rule}; }};");
                ::netns::run("nft", &["-f", "-"], &format!("flush ruleset\ntable inet f {{ {OTHERS} {chain} }}\n"));
                assert_eq!(
                    access(&nftables_input::read(&["inet f".to_owned()], Family::V4).unwrap()),
                    expected,
                    "{rule}"
                );
            }
        });
    }
}
