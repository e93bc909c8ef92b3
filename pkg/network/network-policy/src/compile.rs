//! From policies to the chains and sets that enforce them for the pods of one node.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

use families::Family;
use ipnet::IpNet;

use crate::broadcasts::IsolatedPods;
use crate::cluster_policy::{Action, ClusterPolicy, Tier};
use crate::policy::{Direction, Peer, PeerPods, Policy, Port, Rule};
use crate::types::Protocol;

pub type Contents = nft::TableContents<String>;

/// Maximum length of readable names; nft allows more.
const NAME_MAX: usize = 110;
/// More exceptions of a block go into a set. Each takes three of the 128 expressions that the kernel allows in a rule, and a
/// refused rule fails the policies of all namespaces. Sets are slow to create, so few exceptions get none.
const COMPARED_EXCEPTIONS_MAX: usize = 32;

/// The members of a set.
#[derive(Clone, Debug)]
pub enum SetMembers {
    /// The addresses of these pods.
    Pods(PeerPods),
    /// Address, protocol and number of every port with this name.
    Ports(Protocol, String),
}

impl SetMembers {
    /// The name of the set with this number.
    pub fn name(&self, number: u64) -> String {
        match self {
            Self::Pods(_) => format!("pods-{number}"),
            Self::Ports(..) => format!("ports-{number}"),
        }
    }

    fn text(&self) -> String {
        match self {
            Self::Pods(peer) => peer.text(),
            Self::Ports(protocol, name) => format!("port {} {name}", protocol.as_str()),
        }
    }

    fn declaration(&self, family: Family) -> String {
        let address = nft::address_type(family);
        match self {
            Self::Pods(_) => format!("type {address};"),
            Self::Ports(..) => format!("type {address} . inet_proto . inet_service;"),
        }
    }
}

/// Names for sets and chains: a number for each text. Texts themselves can be too long, and hashes could collide.
#[derive(Debug, Default)]
struct NftNames {
    numbers: HashMap<String, u64>,
    next: u64,
}

impl NftNames {
    fn number(&mut self, text: &str) -> u64 {
        if let Some(number) = self.numbers.get(text) {
            return *number;
        }
        self.next += 1;
        self.numbers.insert(text.to_owned(), self.next);
        self.next
    }
}

/// An address of a pod of this node, with the policies that select the pod.
pub struct IsolatedAddress<'a> {
    pub address: IpAddr,
    pub policies: Vec<&'a Policy>,
    /// In the order of their precedence.
    pub cluster_policies: Vec<&'a ClusterPolicy>,
}

/// Creates chains and sets, and remembers the names of earlier ones.
#[derive(Debug)]
pub struct Compiler {
    family: Family,
    names: NftNames,
}

/// The result: chains, sets without their elements, and the members of each set by its number.
#[derive(Debug, Default)]
pub struct CompiledRuleset {
    pub contents: Contents,
    pub members: BTreeMap<u64, SetMembers>,
    pub isolated: IsolatedPods,
}

impl Compiler {
    pub fn new(family: Family) -> Self {
        Self { family, names: NftNames::default() }
    }

    pub fn compile(&mut self, pods: &[IsolatedAddress<'_>]) -> CompiledRuleset {
        let mut compiled = CompiledRuleset::default();
        for pod in pods {
            for direction in Direction::BOTH {
                self.isolate(pod, direction, &mut compiled);
            }
        }
        // Names of policies and peers that are gone are not needed again.
        let names = compiled.contents.sets.keys().chain(compiled.contents.chains.keys());
        let used: BTreeSet<u64> = names.filter_map(|name| number_of(name)).collect();
        self.names.numbers.retain(|_, number| used.contains(number));
        compiled
    }

    /// Creates the chain for the connections of a pod in one direction. NetworkPolicies drop all that they do not accept, and
    /// only without them is the last tier asked.
    fn isolate(&mut self, pod: &IsolatedAddress<'_>, direction: Direction, compiled: &mut CompiledRuleset) {
        let mut rules = Vec::new();
        for policy in &pod.policies {
            if let Some(allowed) = policy.rules(direction) {
                rules.push(format!("jump {}", self.policy_chain(policy, direction, allowed, compiled)));
            }
        }
        if !rules.is_empty() {
            rules.push("drop".to_owned());
        } else if let Some(chain) = self.tier_chain(Tier::Baseline, pod, direction, compiled) {
            rules.push(format!("jump {chain}"));
        }
        if let Some(chain) = self.tier_chain(Tier::Admin, pod, direction, compiled) {
            rules.insert(0, format!("jump {chain}"));
        }
        if rules.is_empty() {
            return;
        }
        let address = pod.address;
        let (map, prefix, isolated) = match direction {
            Direction::Ingress => ("to-pods", "to", &mut compiled.isolated.ingress),
            Direction::Egress => ("from-pods", "from", &mut compiled.isolated.egress),
        };
        isolated.insert(address);
        let chain = format!("{prefix}-{address}").replace(':', "_");
        compiled.contents.insert(map.to_owned(), address.to_string(), format!("goto {chain}"));
        if direction == Direction::Egress && pod.policies.iter().any(|policy| policy.name == crate::COPY_POLICY) {
            compiled.contents.insert("from-copies".to_owned(), address.to_string(), format!("goto {chain}"));
        }
        compiled.contents.insert("itself".to_owned(), format!("{address} . {address}"), String::new());
        compiled.contents.chains.insert(chain, rules);
    }

    /// Returns the chain with the rules of a tier for a pod, if there are any. Pods with the same policies share it, and the
    /// end of the chain leads to the next tier.
    fn tier_chain(
        &mut self,
        tier: Tier,
        pod: &IsolatedAddress<'_>,
        direction: Direction,
        compiled: &mut CompiledRuleset,
    ) -> Option<String> {
        let has_rules = |policy: &&&ClusterPolicy| policy.tier == tier && !policy.decisions(direction).is_empty();
        let policies: Vec<&ClusterPolicy> = pod.cluster_policies.iter().filter(has_rules).copied().collect();
        if policies.is_empty() {
            return None;
        }
        let names: Vec<&str> = policies.iter().map(|policy| policy.name.as_str()).collect();
        let kind = tier.as_str();
        let of = direction.as_str();
        let number = self.names.number(&format!("{kind} {of} {}", names.join(",")));
        let name = format!("{kind}-{number}-{of}");
        if !compiled.contents.chains.contains_key(&name) {
            let mut rules = Vec::new();
            for decision in policies.iter().flat_map(|policy| policy.decisions(direction)) {
                let verdict = match decision.action {
                    Action::Accept => "accept",
                    Action::Deny => "drop",
                    Action::Pass => "return",
                };
                let conditions = self.conditions(&decision.rule, direction, compiled);
                rules.extend(conditions.into_iter().map(|condition| format!("{condition}{verdict}")));
            }
            compiled.contents.chains.insert(name.clone(), rules);
        }
        Some(name)
    }

    /// Returns the chain that accepts the connections of a policy, and creates it for its first pod.
    fn policy_chain(
        &mut self,
        policy: &Policy,
        direction: Direction,
        allowed: &[Rule],
        compiled: &mut CompiledRuleset,
    ) -> String {
        let text = format!("{}/{}", policy.namespace, policy.name);
        let number = self.names.number(&format!("{} {text}", direction.as_str()));
        let mut name = format!("{}-{number}-{text}", direction.as_str());
        name.truncate(NAME_MAX);
        let name = name.trim_end_matches(['/', '.', '-']).to_owned();
        if !compiled.contents.chains.contains_key(&name) {
            let mut rules = Vec::new();
            for (index, rule) in allowed.iter().enumerate() {
                let ports_chain = format!("{}-{number}-ports-{index}", direction.as_str());
                rules.extend(self.accepting_rules(rule, direction, ports_chain, compiled));
            }
            compiled.contents.chains.insert(name.clone(), rules);
        }
        name
    }

    /// Many peers share one chain for many ports, so that the two lists do not multiply.
    fn accepting_rules(
        &mut self,
        rule: &Rule,
        direction: Direction,
        ports_chain: String,
        compiled: &mut CompiledRuleset,
    ) -> Vec<String> {
        let has_set =
            |peer: &Peer| matches!(peer, Peer::Block { except, .. } if except.len() > COMPARED_EXCEPTIONS_MAX);
        if rule.peers.len() * rule.ports.len() <= rule.peers.len() + rule.ports.len() && !rule.peers.iter().any(has_set)
        {
            return self
                .conditions(rule, direction, compiled)
                .into_iter()
                .map(|condition| condition + "accept")
                .collect();
        }

        let peers = rule.peers.iter().filter_map(|peer| self.peer(peer, direction, compiled));
        let jumps = peers.map(|peer| format!("{peer}jump {ports_chain}")).collect();
        let ports = rule.ports.iter().map(|port| self.port(port, compiled) + "accept").collect();
        compiled.contents.chains.insert(ports_chain, ports);
        jumps
    }

    /// One condition for each combination of a peer and a port.
    fn conditions(&mut self, rule: &Rule, direction: Direction, compiled: &mut CompiledRuleset) -> Vec<String> {
        let peers: Vec<String> = rule.peers.iter().filter_map(|peer| self.peer(peer, direction, compiled)).collect();
        let ports: Vec<String> = rule.ports.iter().map(|port| self.port(port, compiled)).collect();
        peers.iter().flat_map(|peer| ports.iter().map(move |port| format!("{peer}{port}"))).collect()
    }

    /// The condition for a peer; `None` if it has no addresses of this family.
    fn peer(&mut self, peer: &Peer, direction: Direction, compiled: &mut CompiledRuleset) -> Option<String> {
        let ip = nft::prefix(self.family);
        let field = match direction {
            Direction::Ingress => format!("{ip} saddr"),
            Direction::Egress => format!("{ip} daddr"),
        };
        match peer {
            Peer::Any => Some(String::new()),
            Peer::Pods(pods) => Some(format!("{field} @{} ", self.set(SetMembers::Pods(pods.clone()), compiled))),
            Peer::Block { cidr, except } => {
                let is_ours = |cidr: &&IpNet| self.family.includes(cidr.addr());
                let mut except = Vec::from_iter(except.iter().filter(is_ours).map(|cidr| cidr.trunc().to_string()));
                if except.len() > COMPARED_EXCEPTIONS_MAX {
                    except = vec![format!("{{ {} }}", except.join(", "))];
                }
                let except = except.iter().map(|ranges| format!("{field} != {ranges} "));
                is_ours(&cidr).then(|| format!("{field} {} ", cidr.trunc()) + &except.collect::<String>())
            }
        }
    }

    fn port(&mut self, port: &Port, compiled: &mut CompiledRuleset) -> String {
        match port {
            Port::Any => String::new(),
            Port::Protocol(protocol) => format!("meta l4proto {} ", protocol.as_str()),
            Port::Range(protocol, first, last) => {
                let range = if first == last { first.to_string() } else { format!("{first}-{last}") };
                format!("meta l4proto {} th dport {range} ", protocol.as_str())
            }
            Port::Named(protocol, name) => {
                let set = self.set(SetMembers::Ports(*protocol, name.clone()), compiled);
                format!("{} daddr . meta l4proto . th dport @{set} ", nft::prefix(self.family))
            }
        }
    }

    /// Returns the set with these members, which all policies share.
    fn set(&mut self, members: SetMembers, compiled: &mut CompiledRuleset) -> String {
        let number = self.names.number(&members.text());
        let name = members.name(number);
        compiled.contents.sets.entry(name.clone()).or_insert_with(|| members.declaration(self.family));
        compiled.members.entry(number).or_insert(members);
        name
    }
}

/// The number in the name of a set or chain.
fn number_of(name: &str) -> Option<u64> {
    name.split('-').nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn peers_and_ports_do_not_multiply_and_a_policy_that_is_too_large_allows_nothing() {
        for (count, expected) in [(300, 602), (400, 2)] {
            let rule = json!({"from": vec![json!({"ipBlock": {"cidr": "192.0.2.0/24"}}); count], "ports": vec![json!({"port": 80}); count]});
            let object = json!({"spec": {"policyTypes": ["Ingress"], "ingress": [rule]}});
            let policy = Policy::read(&serde_json::from_value(object).unwrap()).unwrap();
            let pod = IsolatedAddress {
                address: [10, 42, 0, 2].into(),
                policies: vec![&policy],
                cluster_policies: Vec::new(),
            };

            let chains = Compiler::new(Family::V4).compile(&[pod]).contents.chains;
            assert_eq!(chains.values().map(Vec::len).sum::<usize>(), expected);
        }
    }

    #[test]
    fn many_exceptions_fit_into_a_rule_of_the_kernel() {
        for (count, comparisons) in [(32, 32), (70, 1)] {
            let except = (0..count).map(|number| format!("10.{number}.0.0/17").parse().unwrap()).collect();
            let block = Peer::Block { cidr: "10.0.0.0/8".parse().unwrap(), except };
            let condition = Compiler::new(Family::V4).peer(&block, Direction::Ingress, &mut CompiledRuleset::default());
            assert_eq!(condition.unwrap().matches("!=").count(), comparisons);
        }
    }
}
