//! What a firewall does with new connections to the machine, in one form for iptables and nftables.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::{IpNet, Ipv4Subnets, Ipv6Subnets};
use nft::Protocol;

use super::Port;

/// A chain at which the kernel begins, with the chains that it leads to.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct InputFilter {
    pub owner: Owner,
    pub entry: String,
    pub drops_by_default: bool,
    /// Whether it comes before the routing, and so sees the connections to pods by itself.
    pub is_before_routing: bool,
    pub chains: BTreeMap<String, Vec<Rule>>,
}

/// The program with which the administrator changes a filter.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Owner {
    Ufw,
    Firewalld,
    /// With the name of the program.
    Iptables(String),
    /// With the family and the name of the table.
    Nft(String),
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Rule {
    pub conditions: Vec<Condition>,
    pub action: Action,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Action {
    Accept,
    Drop,
    Return,
    Jump(String),
    Goto(String),
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Condition {
    Is(Values),
    IsNot(Values),
    /// It has the same result for every new connection, as a test of its state does.
    Constant(bool),
    /// Coracle cannot evaluate it. For the ports of pods, it counts as having this result.
    Unknown(bool),
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Values {
    Protocols(Vec<Protocol>),
    Ports(Vec<RangeInclusive<u16>>),
    Sources(Vec<IpNet>),
    Destinations(Vec<IpNet>),
    /// A name that ends in `*` stands for all that begin like it.
    Interfaces(Vec<String>),
}

impl Condition {
    pub fn of(values: Values, is_negated: bool) -> Self {
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_-.@*".contains(letter);
        match &values {
            Values::Interfaces(names) if !names.iter().all(|name| name.chars().all(is_plain)) => {
                Self::Unknown(is_negated)
            }
            _ if values.is_empty() => Self::Constant(is_negated),
            _ if is_negated => Self::IsNot(values),
            _ => Self::Is(values),
        }
    }
}

impl Values {
    fn is_empty(&self) -> bool {
        match self {
            Self::Protocols(all) => all.is_empty(),
            Self::Ports(all) => all.is_empty(),
            Self::Sources(all) | Self::Destinations(all) => all.is_empty(),
            Self::Interfaces(all) => all.is_empty(),
        }
    }
}

impl Rule {
    /// Returns `None` for a rule that no new connection matches.
    pub fn new(mut conditions: Vec<Condition>, action: Action) -> Option<Self> {
        conditions.retain(|condition| *condition != Condition::Constant(true));
        (!conditions.contains(&Condition::Constant(false))).then_some(Self { conditions, action })
    }

    pub fn target(&self) -> Option<&str> {
        match &self.action {
            Action::Jump(chain) | Action::Goto(chain) => Some(chain),
            Action::Accept | Action::Drop | Action::Return => None,
        }
    }
}

impl InputFilter {
    /// Forgets the chains that the entry does not lead to. Returns `None` if the rest closes nothing.
    pub fn pruned(mut self) -> Option<Self> {
        let mut others = std::mem::take(&mut self.chains);
        let mut waiting = vec![self.entry.clone()];
        while let Some(name) = waiting.pop() {
            if let Entry::Vacant(reached) = self.chains.entry(name) {
                let rules = others.remove(reached.key()).unwrap_or_default();
                waiting.extend(rules.iter().filter_map(Rule::target).map(str::to_owned));
                reached.insert(rules);
            }
        }
        let has_drop = self.chains.values().flatten().any(|rule| rule.action == Action::Drop);
        (self.drops_by_default || has_drop).then_some(self)
    }

    /// The filter as Coracle applies it to the ports of pods, or `None` if it needs to apply nothing.
    pub fn for_pods(&self) -> Option<Self> {
        let settled = |condition: &Condition| match condition {
            Condition::Unknown(result) => Condition::Constant(*result),
            known => known.clone(),
        };
        let settle = |rule: &Rule| Rule::new(rule.conditions.iter().map(settled).collect(), rule.action.clone());
        let chains = self.chains.iter().map(|(name, rules)| (name.clone(), rules.iter().filter_map(settle).collect()));
        Self { owner: self.owner.clone(), entry: self.entry.clone(), chains: chains.collect(), ..*self }.pruned()
    }

    /// The command that opens a port for all clients.
    pub fn command_to_open(&self, Port { protocol, number }: Port) -> String {
        let protocol = protocol.as_str();
        match &self.owner {
            Owner::Ufw => format!("ufw allow {number}/{protocol}"),
            Owner::Firewalld => {
                format!("firewall-cmd --permanent --add-port={number}/{protocol} && firewall-cmd --reload")
            }
            Owner::Iptables(program) => format!("{program} -I INPUT -p {protocol} --dport {number} -j ACCEPT"),
            Owner::Nft(table) => format!("nft insert rule {table} {} {protocol} dport {number} accept", self.entry),
        }
    }
}

/// Reads the name or the number of a protocol. Those without ports give `None`.
pub fn protocol_named(name: &str) -> Option<Protocol> {
    name.parse().map_or_else(|_| Protocol::parse(&name.to_uppercase()), Protocol::from_number)
}

/// The networks that make up a range of addresses.
pub fn networks_between(first: &str, last: &str) -> Option<Vec<IpNet>> {
    match (first.parse().ok()?, last.parse().ok()?) {
        (IpAddr::V4(first), IpAddr::V4(last)) => Some(Ipv4Subnets::new(first, last, 0).map(IpNet::V4).collect()),
        (IpAddr::V6(first), IpAddr::V6(last)) => Some(Ipv6Subnets::new(first, last, 0).map(IpNet::V6).collect()),
        _ => None,
    }
}
