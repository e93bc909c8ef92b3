//! Distributes endpoints among slices, without I/O. Endpoints stay in their slice, and as few slices as possible are
//! written.
//! See <https://kubernetes.io/docs/concepts/services-networking/endpoint-slices/>.

use std::borrow::Borrow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use families::Family;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};

use super::ResolvedPort;
use crate::template;

/// Maximum number of endpoints in a slice.
const PER_SLICE_MAX: usize = 100;

/// Endpoints that share ports, for slices of one address type.
#[derive(Clone, Debug, Default)]
pub(super) struct DesiredEndpoints {
    /// By `(address type, ports)`.
    pub groups: BTreeMap<(String, Vec<ResolvedPort>), Vec<Endpoint>>,
}

/// The slices to write.
#[derive(Debug, Default)]
pub(super) struct EndpointSlicePlan {
    /// Without names.
    pub create: Vec<EndpointSlice>,
    pub update: Vec<EndpointSlice>,
    pub delete: Vec<EndpointSlice>,
}

/// Identifies an endpoint across changes, by the object it refers to and by its addresses.
fn identity(endpoint: &Endpoint) -> (Option<&str>, &[String]) {
    (endpoint.target_ref.as_ref().and_then(|target| target.uid.as_deref()), &endpoint.addresses)
}

pub(super) fn wire_ports(ports: &[ResolvedPort]) -> Option<Vec<EndpointPort>> {
    let wire = |port: &ResolvedPort| EndpointPort {
        name: Some(port.name.clone()),
        protocol: Some(port.protocol.clone()),
        port: Some(port.port),
        app_protocol: port.app_protocol.clone(),
    };
    (!ports.is_empty()).then(|| ports.iter().map(wire).collect())
}

fn ports_of(slice: &EndpointSlice) -> Vec<ResolvedPort> {
    let port = |port: &EndpointPort| ResolvedPort {
        name: port.name.clone().unwrap_or_default(),
        protocol: port.protocol.clone().unwrap_or_else(|| "TCP".into()),
        port: port.port.unwrap_or(0),
        app_protocol: port.app_protocol.clone(),
    };
    let mut ports: Vec<ResolvedPort> = slice.ports.iter().flatten().map(port).collect();
    ports.sort();
    ports
}

/// `blank` is a slice without endpoints, ports and name, with the metadata for all slices.
pub(super) fn plan(
    wanted: &DesiredEndpoints,
    existing: &[impl Borrow<EndpointSlice>],
    blank: &EndpointSlice,
) -> EndpointSlicePlan {
    let mut plan = EndpointSlicePlan::default();
    let mut by_group: BTreeMap<(String, Vec<ResolvedPort>), Vec<&EndpointSlice>> = BTreeMap::new();
    for slice in existing.iter().map(Borrow::borrow) {
        by_group.entry((slice.address_type.clone(), ports_of(slice))).or_default().push(slice);
    }
    for (group, endpoints) in &wanted.groups {
        let slices = by_group.remove(group).unwrap_or_default();
        plan_group(group, endpoints, slices, blank, &mut plan);
    }
    // The remaining slices have ports or address types that are no longer needed.
    plan.delete.extend(by_group.into_values().flatten().cloned());
    reuse_deleted(&mut plan, blank);
    plan
}

/// Turns a creation and a deletion into one update, so that clients never see both slices.
fn reuse_deleted(plan: &mut EndpointSlicePlan, blank: &EndpointSlice) {
    for mut slice in std::mem::take(&mut plan.create) {
        match plan.delete.iter().position(|old| old.address_type == slice.address_type) {
            Some(index) => {
                slice.metadata = plan.delete.swap_remove(index).metadata;
                dress(&mut slice, blank);
                plan.update.push(slice);
            }
            None => plan.create.push(slice),
        }
    }
}

/// An existing slice, and the endpoints that it should have.
type KeptSlice<'a> = (&'a EndpointSlice, Vec<&'a Endpoint>);

fn plan_group(
    (address_type, ports): &(String, Vec<ResolvedPort>),
    endpoints: &[Endpoint],
    slices: Vec<&EndpointSlice>,
    blank: &EndpointSlice,
    plan: &mut EndpointSlicePlan,
) {
    let mut missing: HashMap<_, &Endpoint> = endpoints.iter().map(|e| (identity(e), e)).collect();
    let mut kept: Vec<KeptSlice<'_>> = Vec::new();
    for slice in slices {
        let present = slice.endpoints.iter().flatten();
        kept.push((slice, present.filter_map(|endpoint| missing.remove(&identity(endpoint))).collect()));
    }
    // Sorted, so that equal input leads to equal slices.
    let mut missing: Vec<&Endpoint> = missing.into_values().collect();
    missing.sort_by_key(|endpoint| identity(endpoint));
    // Slices that have to be written anyway are filled first, then the fullest.
    kept.sort_by_key(|(old, next)| (old.endpoints.as_ref().map_or(0, Vec::len) == next.len(), Reverse(next.len())));
    let mut missing = missing.into_iter().peekable();
    for (_, next) in &mut kept {
        next.extend(missing.by_ref().take(PER_SLICE_MAX.saturating_sub(next.len())));
    }
    while missing.peek().is_some() {
        let mut slice = blank.clone();
        slice.address_type.clone_from(address_type);
        slice.ports = wire_ports(ports);
        slice.endpoints = Some(missing.by_ref().take(PER_SLICE_MAX).cloned().collect());
        plan.create.push(slice);
    }
    finish_group(kept, blank, address_type, ports, endpoints.is_empty(), plan);
}

/// Writes changed slices and deletes empty ones. If no other would remain, one empty slice stays to show that there are
/// no endpoints.
fn finish_group(
    kept: Vec<KeptSlice<'_>>,
    blank: &EndpointSlice,
    address_type: &str,
    ports: &[ResolvedPort],
    nothing: bool,
    plan: &mut EndpointSlicePlan,
) {
    let mut placeholder = !nothing;
    for (old, endpoints) in kept {
        if endpoints.is_empty() && placeholder {
            plan.delete.push(old.clone());
            continue;
        }
        placeholder |= endpoints.is_empty();
        let (metadata, address_type, ports) = (old.metadata.clone(), old.address_type.clone(), old.ports.clone());
        let mut next = EndpointSlice { metadata, address_type, ports, endpoints: None };
        dress(&mut next, blank);
        let present = old.endpoints.as_deref().unwrap_or_default();
        let is_same = present.len() == endpoints.len()
            && present.iter().zip(&endpoints).all(|(old, new)| template::equal(old, new))
            && template::equal(&old.metadata, &next.metadata);
        if !is_same {
            plan.update.push(EndpointSlice { endpoints: Some(endpoints.into_iter().cloned().collect()), ..next });
        }
    }
    if !placeholder {
        let mut slice = blank.clone();
        slice.address_type = address_type.to_owned();
        slice.ports = wire_ports(ports);
        slice.endpoints = Some(Vec::new());
        plan.create.push(slice);
    }
}

/// Updates the labels and owner of an existing slice, and the annotations of a mirror.
fn dress(slice: &mut EndpointSlice, blank: &EndpointSlice) {
    slice.metadata.labels.clone_from(&blank.metadata.labels);
    slice.metadata.owner_references.clone_from(&blank.metadata.owner_references);
    if blank.metadata.annotations.is_some() {
        slice.metadata.annotations.clone_from(&blank.metadata.annotations);
    }
}

/// One endpoint of a pod.
pub(super) struct OfPod<'a> {
    pub pod: &'a crate::pod::SlimPod,
    pub publish_not_ready: bool,
    pub service_name: &'a str,
    pub zone: Option<String>,
}

impl OfPod<'_> {
    pub(super) fn endpoint(&self, family: Family) -> Option<Endpoint> {
        let pod = self.pod;
        let addresses: Vec<String> =
            pod.ips.iter().filter(|ip| Family::of_text(ip) == family).map(|ip| ip.to_string()).collect();
        if addresses.is_empty() || pod.is_finished() {
            return None;
        }
        let serving = pod.is_ready();
        let terminating = pod.is_deleting();
        let ready = self.publish_not_ready || (serving && !terminating);
        let named = !pod.hostname.is_empty() && pod.subdomain == self.service_name;
        Some(Endpoint {
            addresses,
            conditions: Some(EndpointConditions {
                ready: Some(ready),
                serving: Some(serving),
                terminating: Some(terminating),
            }),
            hostname: named.then(|| pod.hostname.to_string()),
            node_name: (!pod.node_name.is_empty()).then(|| pod.node_name.to_string()),
            target_ref: Some(ObjectReference {
                kind: Some("Pod".into()),
                namespace: Some(pod.namespace.to_string()),
                name: Some(pod.name.to_string()),
                uid: Some(pod.uid.to_string()),
                ..ObjectReference::default()
            }),
            zone: self.zone.clone(),
            ..Endpoint::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn endpoint(i: usize, ready: bool) -> Endpoint {
        serde_json::from_value(json!({
            "addresses": [format!("10.0.{}.{}", i / 250, i % 250)], "conditions": { "ready": ready },
            "targetRef": { "uid": format!("{i:04}") }
        }))
        .unwrap()
    }

    fn port(number: i32) -> ResolvedPort {
        ResolvedPort { name: "http".into(), protocol: "TCP".into(), port: number, app_protocol: None }
    }

    fn wanted(number: i32, endpoints: Vec<Endpoint>) -> DesiredEndpoints {
        DesiredEndpoints { groups: BTreeMap::from([(("IPv4".to_owned(), vec![port(number)]), endpoints)]) }
    }

    fn blank() -> EndpointSlice {
        serde_json::from_value(json!({ "addressType": "", "metadata": { "labels": { "a": "b" } } })).unwrap()
    }

    fn sizes(slices: &[EndpointSlice]) -> Vec<usize> {
        slices.iter().map(|slice| slice.endpoints.as_ref().map_or(0, Vec::len)).collect()
    }

    #[test]
    fn slices_fill_up_and_then_more_are_made() {
        let all: Vec<_> = (0..250).map(|i| endpoint(i, true)).collect();
        let first = plan(&wanted(80, all.clone()), &[] as &[EndpointSlice], &blank());
        assert_eq!(sizes(&first.create), [100, 100, 50]);
        // No change: nothing is written.
        let same = plan(&wanted(80, all.clone()), &first.create, &blank());
        assert_eq!((same.create.len(), same.update.len(), same.delete.len()), (0, 0, 0));
        // One became unready: one slice is written.
        let mut changed = all.clone();
        changed[7] = endpoint(7, false);
        assert_eq!(plan(&wanted(80, changed), &first.create, &blank()).update.len(), 1);
        // One endpoint was replaced: a single write.
        let mut moved = all;
        moved[7] = endpoint(300, true);
        let next = plan(&wanted(80, moved), &first.create, &blank());
        assert_eq!((next.create.len(), sizes(&next.update), next.delete.len()), (0, vec![100], 0));
        // No endpoints left: one empty slice stays.
        let none = plan(&wanted(80, Vec::new()), &first.create, &blank());
        assert_eq!((none.create.len(), sizes(&none.update), none.delete.len()), (0, vec![0], 2));
    }

    #[test]
    fn nothing_is_said_by_one_empty_slice() {
        let plan = plan(&wanted(80, Vec::new()), &[] as &[EndpointSlice], &blank());
        assert_eq!(sizes(&plan.create), [0]);
    }

    #[test]
    fn a_slice_is_reused_for_other_ports() {
        let first = plan(&wanted(80, vec![endpoint(1, true)]), &[] as &[EndpointSlice], &blank());
        let next = plan(&wanted(81, vec![endpoint(1, true)]), &first.create, &blank());
        assert_eq!((sizes(&next.create), next.update.len(), sizes(&next.delete)), (vec![], 1, vec![]));
    }

    #[test]
    fn new_labels_are_written_to_every_slice() {
        let first = plan(&wanted(80, vec![endpoint(1, true)]), &[] as &[EndpointSlice], &blank());
        let mut relabeled = blank();
        relabeled.metadata.labels.as_mut().unwrap().insert("c".into(), "d".into());
        let next = plan(&wanted(80, vec![endpoint(1, true)]), &first.create, &relabeled);
        assert_eq!(next.update[0].metadata.labels, relabeled.metadata.labels);
    }
}
