//! The rules of one address family, and the scripts that bring the kernel up to date.
//!
//! A change costs only work on the rules of the changed Services, however many others there are.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use client::ObjectKey;
use families::{Family, HasFamily as _};
use ipnet::IpNet;
use nft::TableObjects;

use crate::conntrack::StaleFrontends;
use crate::model::PortRules;
use crate::rules::compute_ruleset;
use crate::ruleset::{self, NftMap, Ruleset};

/// The rules of some Services.
type ServiceRules = BTreeMap<Arc<ObjectKey>, Ruleset>;

pub struct NftTable {
    cluster_cidr: IpNet,
    /// The rules take several times the memory of the ports, so they are computed again when a Service changes.
    ports: HashMap<Arc<ObjectKey>, Box<[PortRules]>>,
    /// The Services changed since the last script, with the rules that they had then.
    changed: ServiceRules,
    /// Elements with the Services that had them at the last script. Several may want the same: the first by name gets it.
    claims: BTreeSet<(NftMap, String, Arc<ObjectKey>)>,
    /// Whether the kernel has the rules of the last script.
    is_applied: bool,
    suspects: StaleFrontends,
}

impl NftTable {
    pub fn new(cluster_cidr: IpNet) -> Self {
        Self {
            cluster_cidr,
            ports: HashMap::new(),
            changed: ServiceRules::new(),
            claims: BTreeSet::new(),
            is_applied: false,
            suspects: StaleFrontends::default(),
        }
    }

    pub fn family(&self) -> Family {
        self.cluster_cidr.family()
    }

    pub fn is_applied(&self) -> bool {
        self.is_applied
    }

    /// After a failure, the next script recreates the table.
    pub fn forget_applied(&mut self) {
        self.is_applied = false;
    }

    /// Replaces the ports of a Service.
    pub fn set(&mut self, key: &ObjectKey, ports: Vec<PortRules>) {
        if self.ports.get(key).is_some_and(|old| **old == *ports) {
            return;
        }
        let (key, old) = self.ports.remove_entry(key).unwrap_or_else(|| (Arc::new(key.clone()), Box::default()));
        self.suspects.add(&old, &ports);
        self.changed.entry(key.clone()).or_insert_with(|| compute_ruleset(&old, self.cluster_cidr));
        if !ports.is_empty() {
            self.ports.insert(key, ports.into());
        }
    }

    fn rules_of(&self, service: &ObjectKey) -> Ruleset {
        self.ports.get(service).map(|ports| compute_ruleset(ports, self.cluster_cidr)).unwrap_or_default()
    }

    /// Removes the entries of connection tracking that disagree with the last script, once that is applied.
    pub async fn clear_stale_flows(&mut self) {
        std::mem::take(&mut self.suspects).clear(self.cluster_cidr).await;
    }

    /// Whether the next script recreates the table, and so could lose clients with session affinity.
    pub fn has_sessions_to_keep(&self) -> bool {
        !self.is_applied && self.ports.keys().any(|service| !self.rules_of(service).sets.is_empty())
    }

    /// Returns the script with all changes since the last one, or `None` if there are none. If it recreates the table, the
    /// sets of session affinity among `present` stay.
    pub fn take_script(&mut self, present: &TableObjects) -> Option<String> {
        let before = std::mem::take(&mut self.changed);
        let now = ServiceRules::from_iter(before.keys().map(|service| (service.clone(), self.rules_of(service))));
        let touched = find_touched(&before, &now);
        let mut old = self.effective(&before, &touched);
        self.update_claims(&before, &now);
        if !std::mem::replace(&mut self.is_applied, true) {
            // Flows may have begun while there were no rules.
            self.ports.values().for_each(|ports| self.suspects.add(&[], ports));
            return Some(ruleset::to_script_keeping_sessions(&self.all(), self.cluster_cidr, present));
        }
        let mut new = self.effective(&now, &touched);
        for (all, changed) in [(&mut old, before), (&mut new, now)] {
            for rules in changed.into_values() {
                all.chains.extend(rules.chains);
                all.sets.extend(rules.sets);
            }
        }
        old.script_to(&new, &ruleset::table(self.family()))
    }

    /// The elements with the values of their owners, whose rules come first from `changed`.
    fn effective(&self, changed: &ServiceRules, elements: &BTreeSet<(NftMap, String)>) -> Ruleset {
        let mut ruleset = Ruleset::default();
        let mut unchanged = ServiceRules::new();
        for (map, key) in elements {
            let Some(owner) = self.owner(*map, key) else { continue };
            let rules = match changed.get(owner) {
                Some(rules) => rules,
                None => unchanged.entry(owner.clone()).or_insert_with(|| self.rules_of(owner)),
            };
            if let Some(value) = rules.elements.get(map).and_then(|elements| elements.get(key)) {
                ruleset.insert(*map, key.clone(), value.clone());
            }
        }
        ruleset
    }

    fn owner(&self, map: NftMap, key: &str) -> Option<&Arc<ObjectKey>> {
        let first = (map, key.to_owned(), Arc::default());
        self.claims.range(first..).next().filter(|claim| claim.0 == map && claim.1 == key).map(|claim| &claim.2)
    }

    fn update_claims(&mut self, before: &ServiceRules, now: &ServiceRules) {
        for claim in before.iter().flat_map(|(service, rules)| claims(service, rules)) {
            self.claims.remove(&claim);
        }
        self.claims.extend(now.iter().flat_map(|(service, rules)| claims(service, rules)));
    }

    fn all(&self) -> Ruleset {
        let mut all = Ruleset::default();
        BTreeSet::from_iter(self.ports.keys()).into_iter().for_each(|service| all.merge(&self.rules_of(service)));
        all
    }

    pub fn has_rules(&self, service: &ObjectKey) -> bool {
        self.ports.contains_key(service)
    }
}

/// The elements that differ between the earlier and the current rules of the same Services.
fn find_touched(before: &ServiceRules, now: &ServiceRules) -> BTreeSet<(NftMap, String)> {
    let mut touched = BTreeSet::new();
    for (old, new) in before.values().zip(now.values()) {
        for (one, other) in [(old, new), (new, old)] {
            let differs =
                |map: &NftMap, key: &String, value| other.elements.get(map).and_then(|m| m.get(key)) != Some(value);
            for (map, elements) in &one.elements {
                let keys = elements.iter().filter(|(key, value)| differs(map, key, value)).map(|(key, _)| key);
                touched.extend(keys.map(|key| (*map, key.clone())));
            }
        }
    }
    touched
}

fn claims(service: &Arc<ObjectKey>, rules: &Ruleset) -> impl Iterator<Item = (NftMap, String, Arc<ObjectKey>)> {
    let keys = rules.elements.iter().flat_map(|(map, elements)| elements.keys().map(|key| (*map, key)));
    keys.map(|(map, key)| (map, key.clone(), service.clone()))
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use proptest::prelude::*;

    use super::*;
    use crate::model::{EndpointTarget, Protocol};

    /// Services share addresses, endpoints and node ports.
    fn ports() -> impl Strategy<Value = Vec<PortRules>> {
        let address = |last: u8| IpAddr::from(Ipv4Addr::new(10, 42, 0, last));
        let port = (0..3_u8, 0..3_u8, prop::collection::btree_set(0..4_u8, 0..3), any::<bool>());
        let port = port.prop_map(move |(cluster, external, targets, sticky)| PortRules {
            namespace: "default".to_owned(),
            service: format!("s{cluster}"),
            port_name: String::new(),
            protocol: Protocol::Tcp,
            port: 80,
            node_port: (external == 1).then_some(30_000),
            cluster_ips: vec![address(100 + cluster)],
            external_ips: vec![address(200 + external)],
            load_balancer_ips: Vec::new(),
            on_node_except: (external == 2).then(Vec::new),
            source_ranges: None,
            affinity: sticky.then_some(60),
            internal_local: false,
            external_local: false,
            cluster: targets.into_iter().map(|last| EndpointTarget { address: address(last), port: 8080 }).collect(),
            local: Vec::new(),
            draining: Vec::new(),
        });
        prop::collection::vec(port, 0..2)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]
        /// A script of changes is the difference between all rules before and after.
        #[test]
        fn scripts_contain_exactly_the_difference(
            batches in prop::collection::vec(prop::collection::vec((0..4_u8, ports()), 0..4), 1..6),
        ) {
            let mut table = NftTable::new("10.42.0.0/16".parse().expect("valid"));
            table.take_script(&TableObjects::default());
            for batch in batches {
                let before = table.all();
                for (service, mut ports) in batch {
                    let name = format!("s{service}");
                    ports.iter_mut().for_each(|port| port.service.clone_from(&name));
                    table.set(&ObjectKey::new("default", &name), ports);
                }
                let expected = before.script_to(&table.all(), &ruleset::table(Family::V4));
                prop_assert_eq!(table.take_script(&TableObjects::default()), expected);
            }
        }
    }
}
