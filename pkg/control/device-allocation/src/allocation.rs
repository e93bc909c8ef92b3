//! The allocations of claims, as written to their status.

use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceAllocationConfiguration, DeviceAllocationResult, DeviceRequestAllocationResult,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::place::NodeScope;
use crate::plan::{AllocationFailure, AllocationPlan, DeviceRequestOption, SearchBudget};
use crate::search::{CandidateDevice, DeviceSearch, consumed};
use crate::{DeviceInventory, DeviceUsage, Node};

type Picked<'a> = (&'a DeviceRequestOption, CandidateDevice<'a>);

impl AllocationPlan {
    /// Chooses devices that the node can use for all claims, and returns the allocation of each. The first solution
    /// counts: drivers influence the choice by the names of pools and slices, and the order of devices.
    pub fn allocate<'a>(
        &'a self,
        inventory: &'a DeviceInventory,
        usage: &'a DeviceUsage,
        node: Node<'a>,
        steps: &'a mut SearchBudget,
    ) -> Result<Vec<AllocationResult>, AllocationFailure> {
        let mut search = DeviceSearch::new(self, inventory, usage, node, steps)?;
        if search.run()? {
            return Ok((0..self.claims.len()).map(|claim| search.allocation(claim)).collect());
        }
        match search.has_invalid_pools() {
            true => Err(AllocationFailure::Fault("invalid resource pools were encountered".to_owned())),
            false => Err(AllocationFailure::NoDevices),
        }
    }
}

impl DeviceSearch<'_> {
    /// The allocation of a claim after a successful search.
    fn allocation(&self, claim: usize) -> AllocationResult {
        let picked: Vec<Picked<'_>> = self.picked(claim).collect();
        let results = picked.iter().map(|(ask, candidate)| result(ask, candidate)).collect();
        let config = self.config(claim, &picked);
        AllocationResult {
            allocation_timestamp: None,
            devices: Some(DeviceAllocationResult {
                config: (!config.is_empty()).then_some(config),
                results: Some(results),
            }),
            node_selector: node_selector(&picked, self.node()),
        }
    }

    /// Configurations of classes, each class once, followed by those of the claim that apply to a chosen request.
    fn config(&self, claim: usize, picked: &[Picked<'_>]) -> Vec<DeviceAllocationConfiguration> {
        let mut asks: Vec<&DeviceRequestOption> = picked.iter().map(|(ask, _)| *ask).collect();
        asks.dedup_by_key(|ask| ask.number);
        let mut all = Vec::new();
        for (i, ask) in asks.iter().enumerate() {
            let name = |ask: &DeviceRequestOption| ask.class.metadata.name.clone();
            if asks[..i].iter().any(|earlier| name(earlier) == name(ask)) {
                continue;
            }
            let users = asks.iter().filter(|other| name(other) == name(ask)).map(|ask| ask.name.clone());
            let requests: Vec<String> = users.collect();
            let class = ask.class.spec.as_ref().and_then(|spec| spec.config.as_ref());
            all.extend(class.into_iter().flatten().map(|config| DeviceAllocationConfiguration {
                opaque: config.opaque.clone(),
                requests: Some(requests.clone()),
                source: "FromClass".to_owned(),
            }));
        }
        let is_chosen = |name: &String| {
            asks.iter()
                .any(|ask| ask.name == *name || ask.name.split_once('/').is_some_and(|(parent, _)| parent == name))
        };
        let spec = self.plan().claims()[claim].spec.as_ref().and_then(|spec| spec.devices.as_ref());
        for config in spec.iter().flat_map(|devices| devices.config.iter().flatten()) {
            let requests = config.requests.as_deref().unwrap_or_default();
            if requests.is_empty() || requests.iter().any(is_chosen) {
                all.push(DeviceAllocationConfiguration {
                    opaque: config.opaque.clone(),
                    requests: Some(requests.to_vec()),
                    source: "FromClaim".to_owned(),
                });
            }
        }
        // Without requests, a configuration applies to all of them.
        for config in &mut all {
            config.requests.take_if(|requests| requests.is_empty() || requests.len() == asks.len());
        }
        all
    }
}

fn result(
    ask: &DeviceRequestOption,
    CandidateDevice { device, slice, .. }: &CandidateDevice<'_>,
) -> DeviceRequestAllocationResult {
    let amounts = consumed(ask, device).filter_map(|(capacity, amount)| {
        Some((device.capacities[capacity].name.to_string(), Quantity(amount?.to_string())))
    });
    DeviceRequestAllocationResult {
        admin_access: ask.is_admin.then_some(true),
        binding_conditions: device.binding_conditions.clone(),
        binding_failure_conditions: device.binding_failure_conditions.clone(),
        consumed_capacity: (device.is_shared && !device.capacities.is_empty()).then(|| amounts.collect()),
        device: device.id.device.to_string(),
        driver: device.id.driver.to_string(),
        pool: device.id.pool.to_string(),
        request: ask.name.clone(),
        share_id: device.is_shared.then(|| uuid::Uuid::new_v4().to_string()),
        skip_node_operations: slice.skipped_operations.clone(),
        tolerations: ask.tolerations.clone(),
    }
}

/// The nodes that can use all devices; `None` for all nodes.
fn node_selector(picked: &[Picked<'_>], node: &str) -> Option<NodeSelector> {
    let mut expressions = Vec::new();
    let mut fields = Vec::new();
    for (_, CandidateDevice { device, .. }) in picked {
        match device.place.as_deref() {
            Some(NodeScope::Selected { selector, .. }) if !device.binds_to_node => {
                for term in &selector.node_selector_terms {
                    add_missing(&mut expressions, term.match_expressions.as_ref());
                    add_missing(&mut fields, term.match_fields.as_ref());
                }
            }
            Some(NodeScope::Everywhere) if !device.binds_to_node => {}
            _ => {
                expressions.clear();
                fields = vec![NodeSelectorRequirement {
                    key: "metadata.name".to_owned(),
                    operator: "In".to_owned(),
                    values: Some(vec![node.to_owned()]),
                }];
                break;
            }
        }
    }
    let some = |list: Vec<NodeSelectorRequirement>| (!list.is_empty()).then_some(list);
    let term = NodeSelectorTerm { match_expressions: some(expressions), match_fields: some(fields) };
    (term != NodeSelectorTerm::default()).then(|| NodeSelector { node_selector_terms: vec![term] })
}

fn add_missing(all: &mut Vec<NodeSelectorRequirement>, more: Option<&Vec<NodeSelectorRequirement>>) {
    for requirement in more.into_iter().flatten() {
        if !all.contains(requirement) {
            all.push(requirement.clone());
        }
    }
}
