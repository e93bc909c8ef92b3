//! The devices of the cluster, by pool.
//!
//! A driver replaces the slices of a pool one by one. Only those of the newest generation count, and devices are taken
//! from a pool only if all of its slices are there.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use apimachinery::quantity::Quantity;
use compact_str::CompactString;
use k8s_openapi::api::resource::v1::{DeviceTaint, DeviceTaintRule};

use crate::names::PoolId;
use crate::slice::Slice;
use crate::{Device, Node, taint};

/// The counters of a pool, by set and name.
pub type Counters = BTreeMap<(CompactString, CompactString), Quantity>;

#[derive(Debug, Default)]
pub struct DeviceInventory {
    slices: HashMap<CompactString, Arc<Slice>>,
    pools: HashMap<PoolId, Pool>,
    /// Pools with slices for a single node.
    by_node: HashMap<CompactString, BTreeSet<PoolId>>,
    /// Pools with slices for several nodes.
    wide: BTreeSet<PoolId>,
    rules: HashMap<CompactString, Arc<DeviceTaintRule>>,
}

#[derive(Debug, Default)]
pub struct Pool {
    /// All generations, by name.
    slices: BTreeMap<CompactString, Arc<Slice>>,
    /// The slices of the newest generation, by name.
    pub newest: Vec<Arc<Slice>>,
    pub counters: Counters,
    /// Why devices cannot be taken from it.
    fault: Option<PoolFault>,
    /// Whether devices have equal names, which matters if one node can use them.
    has_doubles: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolFault {
    Incomplete,
    Invalid,
}

/// A pool as seen from one node.
#[derive(Debug)]
pub struct PoolOnNode<'a> {
    pub id: &'a PoolId,
    pub pool: &'a Pool,
    pub slices: Vec<&'a Slice>,
    pub fault: Option<PoolFault>,
}

fn has_doubles<'a>(slices: impl IntoIterator<Item = &'a Slice>) -> bool {
    let mut names = HashSet::new();
    slices.into_iter().flat_map(|slice| &slice.devices).any(|device| !names.insert(&device.id.device))
}

impl Pool {
    fn refresh(&mut self) {
        let newest = self.slices.values().map(|slice| slice.generation).max();
        self.newest = self.slices.values().filter(|slice| Some(slice.generation) == newest).cloned().collect();
        self.counters = self.newest.iter().flat_map(|slice| slice.counters.clone()).collect();
        self.has_doubles = has_doubles(self.newest.iter().map(|slice| &**slice));
        let total = self.newest.first().map_or(0, |slice| slice.total);
        self.fault = match i64::try_from(self.newest.len()) == Ok(total) {
            false => Some(PoolFault::Incomplete),
            true => (!self.has_valid_counters()).then_some(PoolFault::Invalid),
        };
    }

    /// Whether the names of counter sets are unique and devices only use counters that exist.
    fn has_valid_counters(&self) -> bool {
        let sets = |slice: &Arc<Slice>| slice.counters.keys().map(|(set, _)| set.clone()).collect::<BTreeSet<_>>();
        let mut known = HashSet::new();
        let are_unique = self
            .newest
            .iter()
            .all(|slice| !slice.has_double_sets && sets(slice).into_iter().all(|set| known.insert(set)));
        let mut consumptions = self.newest.iter().flat_map(|slice| &slice.devices).flat_map(|d| &d.consumptions);
        are_unique && consumptions.all(|c| self.counters.contains_key(&(c.set.clone(), c.counter.clone())))
    }
}

impl PoolOnNode<'_> {
    /// Whether some devices are ready only after conditions are met. Other devices are preferred.
    fn needs_conditions(&self) -> bool {
        self.slices.iter().flat_map(|slice| &slice.devices).any(|device| device.binding_conditions.is_some())
    }
}

impl DeviceInventory {
    /// Adds, replaces or removes a slice.
    pub fn set_slice(&mut self, name: &str, slice: Option<Arc<Slice>>) {
        if let Some(old) = self.slices.remove(name) {
            self.change(&old.pool, |slices| drop(slices.remove(name)));
        }
        if let Some(new) = slice {
            self.change(&new.pool, |slices| drop(slices.insert(name.into(), new.clone())));
            self.slices.insert(name.into(), new);
        }
    }

    pub fn set_rule(&mut self, name: &str, rule: Option<Arc<DeviceTaintRule>>) {
        match rule {
            Some(rule) => drop(self.rules.insert(name.into(), rule)),
            None => drop(self.rules.remove(name)),
        }
    }

    fn change(&mut self, id: &PoolId, change: impl FnOnce(&mut BTreeMap<CompactString, Arc<Slice>>)) {
        let mut pool = self.pools.remove(id).unwrap_or_default();
        for node in pool.newest.iter().filter_map(|slice| slice.node()) {
            if let Some(pools) = self.by_node.get_mut(node) {
                pools.remove(id);
                if pools.is_empty() {
                    self.by_node.remove(node);
                }
            }
        }
        self.wide.remove(id);
        change(&mut pool.slices);
        pool.refresh();
        for slice in &pool.newest {
            match slice.node() {
                Some(node) => self.by_node.entry(node.clone()).or_default().insert(id.clone()),
                None => self.wide.insert(id.clone()),
            };
        }
        if !pool.slices.is_empty() {
            self.pools.insert(id.clone(), pool);
        }
    }

    /// The pools with slices that concern a node, in the order in which devices are tried.
    pub(crate) fn sources<'a>(&'a self, node: Node<'_>) -> Vec<PoolOnNode<'a>> {
        let none = BTreeSet::new();
        let own = self.by_node.get(node.name).unwrap_or(&none);
        let mut sources = Vec::new();
        for id in own.union(&self.wide) {
            let Some((id, pool)) = self.pools.get_key_value(id) else { continue };
            let slices: Vec<&Slice> = pool.newest.iter().map(|slice| &**slice).filter(|s| s.concerns(node)).collect();
            if slices.is_empty() {
                continue;
            }
            let is_double = pool.has_doubles && has_doubles(slices.iter().copied());
            let fault = pool.fault.or_else(|| is_double.then_some(PoolFault::Invalid));
            sources.push(PoolOnNode { id, pool, slices, fault });
        }
        sources.sort_by_key(PoolOnNode::needs_conditions);
        sources
    }

    /// The taints of a device, from its driver and from rules.
    pub fn taints<'a>(&'a self, device: &'a Device) -> impl Iterator<Item = &'a DeviceTaint> {
        let rules = self.rules.values().filter(|rule| taint::applies(rule, &device.id));
        device.taints.iter().chain(rules.map(|rule| &rule.spec.taint))
    }
}
