//! Picks devices for one request after the other, and takes back the last pick whenever it gets no further.
//!
//! Within a request, devices are only tried in their order, because another order would give the same allocation. A
//! device is skipped if one that differs from it in nothing that matters has already failed in its place.

use std::collections::HashMap;

use apimachinery::quantity::Quantity;

use crate::expressions::is_true;
use crate::inventory::{Counters, PoolFault, PoolOnNode};
use crate::names::full_name;
use crate::plan::{
    AllocationFailure, AllocationPlan, AttributeConstraint, DeviceRequestOption, RESULTS_MAX, SearchBudget,
};
use crate::{Device, DeviceInventory, DeviceUsage, Node, Slice, taint};

/// A device that the node can use.
#[derive(Clone, Copy)]
pub struct CandidateDevice<'a> {
    pub device: &'a Device,
    pub slice: &'a Slice,
    /// The index of its pool.
    pool: usize,
}

/// A pick in the making: the place in a request, and how far the search for it has come.
#[derive(Default)]
struct DevicePick {
    request: usize,
    alternative: usize,
    /// The number of devices that the request already has.
    nth: usize,
    /// The first device that has not been tried.
    next: usize,
    device: Option<usize>,
    /// Whether the device has taken its counters.
    has_counters: bool,
    /// Devices that did not lead to a solution.
    failed: Vec<usize>,
}

pub struct DeviceSearch<'a> {
    plan: &'a AllocationPlan,
    inventory: &'a DeviceInventory,
    usage: &'a DeviceUsage,
    node: Node<'a>,
    steps: &'a mut SearchBudget,
    sources: Vec<PoolOnNode<'a>>,
    candidates: Vec<CandidateDevice<'a>>,
    /// For each ask, whether its selectors match a device, as far as that is known.
    selected: Vec<Vec<Option<bool>>>,
    /// For each ask, the devices that it must have, if it is for all of them.
    all: Vec<Option<Vec<usize>>>,
    /// The counters that are left in each pool, as far as they are needed.
    counters: HashMap<usize, Counters>,
    picks: Vec<DevicePick>,
}

impl<'a> DeviceSearch<'a> {
    pub fn new(
        plan: &'a AllocationPlan,
        inventory: &'a DeviceInventory,
        usage: &'a DeviceUsage,
        node: Node<'a>,
        steps: &'a mut SearchBudget,
    ) -> Result<Self, AllocationFailure> {
        let sources = inventory.sources(node);
        let mut candidates = Vec::new();
        for (pool, source) in sources.iter().enumerate().filter(|(_, source)| source.fault.is_none()) {
            for slice in &source.slices {
                let devices = slice.devices.iter().filter(|device| device.is_reachable(node));
                candidates.extend(devices.map(|device| CandidateDevice { device, slice, pool }));
            }
        }
        let asks: Vec<&DeviceRequestOption> = plan.requests.iter().flat_map(|request| &request.alternatives).collect();
        let mut search = Self {
            selected: vec![vec![None; candidates.len()]; asks.len()],
            all: vec![None; asks.len()],
            counters: HashMap::new(),
            picks: Vec::new(),
            plan,
            inventory,
            usage,
            node,
            steps,
            sources,
            candidates,
        };
        for ask in asks.into_iter().filter(|ask| ask.count.is_none()) {
            search.all[ask.number] = Some(search.find_all(ask)?);
        }
        Ok(search)
    }

    pub fn has_invalid_pools(&self) -> bool {
        self.sources.iter().any(|source| source.fault == Some(PoolFault::Invalid))
    }

    /// All devices for a request. They are only known if every pool is in order.
    fn find_all(&mut self, ask: &DeviceRequestOption) -> Result<Vec<usize>, AllocationFailure> {
        if let Some((source, fault)) = self.sources.iter().find_map(|source| Some((source, source.fault?))) {
            let state = if fault == PoolFault::Incomplete { "being updated" } else { "invalid" };
            let why = format!(
                "request {}: asks for all devices, but resource pool {} is currently {state}",
                ask.name, source.id
            );
            return Err(AllocationFailure::Fault(why));
        }
        let mut all = Vec::new();
        for device in 0..self.candidates.len() {
            self.steps.spend()?;
            if self.is_selected(ask, device)? && self.has_capacity(ask, device) {
                all.push(device);
            }
        }
        Ok(all)
    }

    /// Returns whether there are devices for all requests.
    pub fn run(&mut self) -> Result<bool, AllocationFailure> {
        if self.plan.requests.is_empty() {
            return Ok(true);
        }
        self.picks.push(DevicePick::default());
        while let Some(mut pick) = self.picks.pop() {
            if let Some(device) = pick.device.take() {
                self.give_back(&mut pick, device);
                pick.failed.push(device);
            }
            if !self.advance(&mut pick)? {
                continue;
            }
            let next = self.after(&pick);
            self.picks.push(pick);
            match next {
                Some(next) => self.picks.push(next),
                None => return Ok(true),
            }
        }
        Ok(false)
    }

    fn ask(&self, pick: &DevicePick) -> &'a DeviceRequestOption {
        &self.plan.requests[pick.request].alternatives[pick.alternative]
    }

    fn claim(&self, pick: &DevicePick) -> usize {
        self.plan.requests[pick.request].claim
    }

    /// The number of devices that a request needs.
    fn count(&self, ask: &DeviceRequestOption) -> usize {
        ask.count.unwrap_or_else(|| self.all[ask.number].as_ref().map_or(0, Vec::len))
    }

    /// The place after this one; `None` if nothing is left to do.
    fn after(&self, pick: &DevicePick) -> Option<DevicePick> {
        if pick.nth + 1 < self.count(self.ask(pick)) {
            let DevicePick { request, alternative, next, .. } = *pick;
            return Some(DevicePick { request, alternative, next, nth: pick.nth + 1, ..DevicePick::default() });
        }
        let request = pick.request + 1;
        (request < self.plan.requests.len()).then(|| DevicePick { request, ..DevicePick::default() })
    }

    /// Takes the next device that fits, if necessary for the next alternative. Returns false if there is none.
    fn advance(&mut self, pick: &mut DevicePick) -> Result<bool, AllocationFailure> {
        loop {
            let ask = self.ask(pick);
            if self.has_room(pick, ask) {
                while let Some(device) = self.next_device(pick, ask) {
                    self.steps.spend()?;
                    if self.fits(pick, ask, device)? && !self.has_failed(pick, ask, device) {
                        self.take(pick, ask, device);
                        return Ok(true);
                    }
                }
            }
            if pick.nth > 0 || pick.alternative + 1 == self.plan.requests[pick.request].alternatives.len() {
                return Ok(false);
            }
            *pick = DevicePick { request: pick.request, alternative: pick.alternative + 1, ..DevicePick::default() };
        }
    }

    /// Whether the claim can have as many devices as it would get.
    fn has_room(&self, pick: &DevicePick, ask: &DeviceRequestOption) -> bool {
        let claim = self.claim(pick);
        let earlier = self.picks.iter().filter(|earlier| self.claim(earlier) == claim).count();
        earlier.saturating_add(self.count(ask) - pick.nth) <= RESULTS_MAX
    }

    fn next_device(&self, pick: &mut DevicePick, ask: &DeviceRequestOption) -> Option<usize> {
        let device = pick.next;
        pick.next += 1;
        match &self.all[ask.number] {
            // All of them are needed, each in its place.
            Some(all) => all.get(device).copied().filter(|_| device == pick.nth),
            None => Some(device).filter(|device| *device < self.candidates.len()),
        }
    }

    /// The earlier picks of a device, with their requests.
    fn earlier(&self, device: usize) -> impl Iterator<Item = &DevicePick> {
        self.picks.iter().filter(move |pick| pick.device == Some(device))
    }

    fn fits(&mut self, pick: &DevicePick, ask: &DeviceRequestOption, device: usize) -> Result<bool, AllocationFailure> {
        Ok(self.is_free(pick, ask, device)
            && self.is_selected(ask, device)?
            && self.is_tolerated(ask, device)
            && self.has_capacity(ask, device)
            && self.satisfies_constraints(pick, ask, device)
            && (!self.needs_counters(ask, device) || self.has_counters(device)))
    }

    /// Admin access is possible to devices in use, but only once per claim.
    fn is_free(&self, pick: &DevicePick, ask: &DeviceRequestOption, index: usize) -> bool {
        let device = self.candidates[index].device;
        if ask.is_admin {
            return device.is_shared || self.earlier(index).all(|earlier| self.claim(earlier) != self.claim(pick));
        }
        !self.usage.is_owned(&device.id)
            && (device.is_shared || !self.usage.is_shared(&device.id) && self.earlier(index).next().is_none())
    }

    fn is_selected(&mut self, ask: &DeviceRequestOption, index: usize) -> Result<bool, AllocationFailure> {
        if let Some(known) = self.selected[ask.number][index] {
            return Ok(known);
        }
        let device = self.candidates[index].device;
        let mut is_selected = true;
        for selector in &ask.selectors {
            is_selected = is_true(&selector.program, device).map_err(|why| {
                AllocationFailure::Selector(format!(
                    "{} on device {}: CEL runtime error: {why}",
                    selector.place, device.id
                ))
            })?;
            if !is_selected {
                break;
            }
        }
        self.selected[ask.number][index] = Some(is_selected);
        Ok(is_selected)
    }

    fn is_tolerated(&self, ask: &DeviceRequestOption, device: usize) -> bool {
        let tolerations = ask.tolerations.as_deref().unwrap_or_default();
        let mut taints = self.inventory.taints(self.candidates[device].device).filter(|taint| taint::is_hard(taint));
        taints.all(|taint| taint::is_tolerated(taint, tolerations))
    }

    /// Whether the device has the requested capacities, and enough of them if it is shared.
    fn has_capacity(&self, ask: &DeviceRequestOption, index: usize) -> bool {
        let device = self.candidates[index].device;
        let names = |name: &str| full_name(name, &device.id.driver);
        let has = |name: &str| device.capacities.iter().any(|capacity| capacity.full_name == names(name));
        ask.capacity.iter().all(|(name, _)| has(name))
            && consumed(ask, device).all(|(capacity, amount)| match amount {
                Some(_) if !device.is_shared || ask.is_admin => true,
                Some(amount) => self.used(index, capacity) + amount <= device.capacities[capacity].value,
                None => false,
            })
    }

    /// The part of a shared device's capacity that is in use, also by earlier picks.
    fn used(&self, index: usize, capacity: usize) -> Quantity {
        let device = self.candidates[index].device;
        let earlier = self.earlier(index).map(|pick| self.ask(pick)).filter(|ask| !ask.is_admin);
        let amounts = earlier.filter_map(|ask| consumed(ask, device).nth(capacity)?.1);
        amounts.fold(self.usage.consumed(&device.id, &device.capacities[capacity].full_name), |sum, one| sum + one)
    }

    fn satisfies_constraints(&self, pick: &DevicePick, ask: &DeviceRequestOption, device: usize) -> bool {
        let claim = self.claim(pick);
        ask.constraints.iter().all(|constraint| {
            let value = |device: usize| self.candidates[device].device.attribute(&constraint.domain, &constraint.id);
            let Some(own) = value(device) else { return false };
            let others = self.picks.iter().filter(|other| {
                self.claim(other) == claim && self.ask(other).constraints.iter().any(|c| c.index == constraint.index)
            });
            let mut others = others.filter_map(|other| other.device);
            others.all(|other| (value(other) == Some(own)) == constraint.is_match)
        })
    }

    /// A shared device takes its counters only once.
    fn needs_counters(&self, ask: &DeviceRequestOption, index: usize) -> bool {
        let device = self.candidates[index].device;
        !ask.is_admin
            && !device.consumptions.is_empty()
            && !self.usage.is_shared(&device.id)
            && self.earlier(index).all(|pick| !pick.has_counters)
    }

    fn has_counters(&mut self, index: usize) -> bool {
        let CandidateDevice { device, pool, .. } = self.candidates[index];
        let left = self.counters.entry(pool).or_insert_with(|| counters_left(&self.sources[pool], self.usage));
        device.consumptions.iter().all(|c| {
            let counter = left.get(&(c.set.clone(), c.counter.clone()));
            counter.is_some_and(|left| *left >= c.amount)
        })
    }

    /// Whether a device in no way different from this one has failed in the same place.
    fn has_failed(&mut self, pick: &DevicePick, ask: &DeviceRequestOption, device: usize) -> bool {
        !ask.is_admin && pick.failed.iter().any(|failed| self.are_alike(*failed, device))
    }

    fn are_alike(&mut self, first: usize, second: usize) -> bool {
        let one = self.candidates[first];
        let other = self.candidates[second];
        let plan = self.plan;
        let mut asks = plan.requests.iter().flat_map(|request| &request.alternatives);
        !one.device.is_shared
            && !other.device.is_shared
            && one.pool == other.pool
            && one.device.consumptions == other.device.consumptions
            && one.device.capacities == other.device.capacities
            && asks.all(|ask| {
                let value = |device: &'a Device, c: &AttributeConstraint| device.attribute(&c.domain, &c.id);
                ask.constraints.iter().all(|c| value(one.device, c) == value(other.device, c))
                    && self.is_tolerated(ask, first) == self.is_tolerated(ask, second)
                    && matches!((self.is_selected(ask, first), self.is_selected(ask, second)), (Ok(a), Ok(b)) if a == b)
            })
    }

    fn take(&mut self, pick: &mut DevicePick, ask: &DeviceRequestOption, device: usize) {
        pick.device = Some(device);
        pick.has_counters = self.needs_counters(ask, device);
        if pick.has_counters {
            self.count_device(device, |left, amount| left - amount);
        }
    }

    fn give_back(&mut self, pick: &mut DevicePick, device: usize) {
        if std::mem::take(&mut pick.has_counters) {
            self.count_device(device, |left, amount| left + amount);
        }
    }

    fn count_device(&mut self, index: usize, change: impl Fn(Quantity, Quantity) -> Quantity) {
        let CandidateDevice { device, pool, .. } = self.candidates[index];
        let Some(left) = self.counters.get_mut(&pool) else { return };
        for consumption in &device.consumptions {
            if let Some(counter) = left.get_mut(&(consumption.set.clone(), consumption.counter.clone())) {
                *counter = change(*counter, consumption.amount);
            }
        }
    }

    /// The devices of a claim, with their requests.
    pub fn picked(&self, claim: usize) -> impl Iterator<Item = (&'a DeviceRequestOption, CandidateDevice<'a>)> {
        let own = self.picks.iter().filter(move |pick| self.claim(pick) == claim);
        own.filter_map(|pick| Some((self.ask(pick), self.candidates[pick.device?])))
    }

    /// The name of the node.
    pub fn node(&self) -> &'a str {
        self.node.name
    }

    pub fn plan(&self) -> &'a AllocationPlan {
        self.plan
    }
}

/// The consumed amount of each capacity, by index; `None` if the device cannot provide it.
pub fn consumed(ask: &DeviceRequestOption, device: &Device) -> impl Iterator<Item = (usize, Option<Quantity>)> {
    device.capacities.iter().enumerate().map(|(index, capacity)| {
        let wanted = ask.capacity.iter().find(|(name, _)| full_name(name, &device.id.driver) == capacity.full_name);
        (index, capacity.consumed(wanted.map(|(_, amount)| *amount)))
    })
}

/// The counters of a pool without those of devices in use.
fn counters_left(source: &PoolOnNode<'_>, usage: &DeviceUsage) -> Counters {
    let mut left = source.pool.counters.clone();
    let devices = source.pool.newest.iter().flat_map(|slice| &slice.devices);
    for device in devices.filter(|device| usage.is_owned(&device.id) || usage.is_shared(&device.id)) {
        for consumption in &device.consumptions {
            if let Some(counter) = left.get_mut(&(consumption.set.clone(), consumption.counter.clone())) {
                *counter -= consumption.amount;
            }
        }
    }
    left
}

impl SearchBudget {
    fn spend(&mut self) -> Result<(), AllocationFailure> {
        self.0 = self.0.checked_sub(1).ok_or(AllocationFailure::TooComplex)?;
        Ok(())
    }
}
