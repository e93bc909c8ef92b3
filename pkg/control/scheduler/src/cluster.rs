//! The scheduler's view of the cluster: nodes and the pods on them, updated incrementally.
//!
//! A pod is *assumed* to be on its node from the decision until the watch confirms it, so that the next decision
//! already counts it. Nodes are numbered, and the numbers of removed nodes are reused.

use std::collections::HashMap;
use std::sync::Arc;

use crate::claims::ClaimUsers;
use crate::counts::MatchingPodCounters;
use crate::groups::GroupMembers;
use crate::nominations::Nominations;
use crate::replaced_pods::ReplacedPods;
use crate::resources::Resources;
use crate::terms::{AffinityTerms, PodSelection};
pub use crate::topology::NodeIndex;
use crate::topology::TopologyDomains;
use crate::types::{Labels, Node, Pod};

/// A node with its pods.
#[derive(Clone, Debug)]
pub struct NodeInfo {
    /// `None` if pods are bound to the node but the node itself is not known, or no longer.
    pub node: Option<Arc<Node>>,
    pub name: String,
    pub pods: Vec<Arc<Pod>>,
    pub requested: Resources,
    pub allocatable: Resources,
    /// The host ports in use: (address, protocol, port).
    pub ports: Vec<(String, String, i32)>,
    /// The size of each image on the node, by name.
    pub images: HashMap<String, i64>,
}

impl NodeInfo {
    fn new(name: &str) -> Self {
        Self {
            node: None,
            name: name.to_owned(),
            pods: Vec::new(),
            requested: Resources::default(),
            allocatable: Resources::default(),
            ports: Vec::new(),
            images: HashMap::new(),
        }
    }

    pub fn labels(&self) -> Option<&Labels> {
        self.node.as_ref().map(|node| &*node.metadata.labels)
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        self.labels()?.get(key).map(String::as_str)
    }

    /// Whether the node has a `PreferNoSchedule` taint.
    fn is_avoided(&self) -> bool {
        self.node.as_ref().is_some_and(|node| node.spec.taints.iter().any(|taint| taint.effect == "PreferNoSchedule"))
    }

    fn set_node(&mut self, node: Arc<Node>) {
        self.allocatable = Resources::of_list(&node.status.allocatable);
        self.images.clear();
        for image in &node.status.images {
            self.images.extend(image.names.iter().map(|name| (name.clone(), image.size_bytes)));
        }
        self.node = Some(node);
    }

    pub fn add(&mut self, pod: Arc<Pod>) {
        self.requested.add(pod.requests());
        self.ports.extend(pod.host_ports().map(|(a, p, n)| (a.to_owned(), p.to_owned(), n)));
        self.pods.push(pod);
    }

    pub fn remove(&mut self, pod: &Arc<Pod>) {
        if let Some(position) = self.pods.iter().position(|other| Arc::ptr_eq(other, pod)) {
            self.remove_at(position);
        }
    }

    /// Removes the pod at a position; the last pod takes its place.
    fn remove_at(&mut self, position: usize) {
        let pod = self.pods.swap_remove(position);
        self.requested.subtract(pod.requests());
        if pod.host_ports().next().is_some() {
            self.ports = self.pods.iter().flat_map(|p| ports_of(p)).collect();
        }
    }
}

fn ports_of(pod: &Pod) -> Vec<(String, String, i32)> {
    pod.host_ports().map(|(a, p, n)| (a.to_owned(), p.to_owned(), n)).collect()
}

/// Running pods with equal inter-pod affinity, and their number on each node.
#[derive(Debug)]
pub struct AffinityGroup {
    pub terms: Arc<AffinityTerms>,
    pub by_node: Vec<u32>,
    total: u32,
}

/// The location of a pod.
#[derive(Debug)]
struct PlacedPod {
    node: NodeIndex,
    /// The pod's index in [`NodeInfo::pods`], which may have thousands of entries.
    position: usize,
    pod: Arc<Pod>,
}

#[derive(Debug, Default)]
pub struct ClusterState {
    slots: Vec<Option<NodeInfo>>,
    by_name: HashMap<String, NodeIndex>,
    free: Vec<NodeIndex>,
    /// The location of each known pod, by UID.
    placed: HashMap<String, PlacedPod>,
    counters: MatchingPodCounters,
    groups: HashMap<Arc<str>, AffinityGroup>,
    /// The number of existing nodes.
    size: usize,
    /// The number of existing nodes with `PreferNoSchedule` taints.
    avoided: usize,
    /// The version of each node and its pods; 0 if it does not exist.
    versions: Vec<u64>,
    clock: u64,
    /// The number of existing nodes that have each image.
    images: HashMap<String, usize>,
    /// Built on demand; dropped when nodes or their labels change.
    topologies: HashMap<String, Arc<TopologyDomains>>,
    /// The claims that placed pods use.
    pub claims: ClaimUsers,
    /// The placed pods of each PodGroup.
    pub members: GroupMembers,
    /// The placed pods that each spare would replace.
    pub replaced: ReplacedPods,
    namespaces: Arc<HashMap<String, Labels>>,
    /// Pods that preemption has nominated for a node but that are not placed yet.
    pub nominated: Nominations,
}

impl ClusterState {
    /// The existing nodes, with their numbers.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeIndex, &NodeInfo)> {
        let used = self.slots.iter().enumerate().filter_map(|(index, slot)| Some((index, slot.as_ref()?)));
        used.filter(|(_, info)| info.node.is_some())
    }

    pub fn node(&self, index: NodeIndex) -> Option<&NodeInfo> {
        self.slots.get(index).and_then(Option::as_ref).filter(|info| info.node.is_some())
    }

    pub fn node_named(&self, name: &str) -> Option<(NodeIndex, &NodeInfo)> {
        let index = *self.by_name.get(name)?;
        Some((index, self.node(index)?))
    }

    /// The number of existing nodes.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Whether any node has a `PreferNoSchedule` taint.
    pub fn has_avoided_nodes(&self) -> bool {
        self.avoided > 0
    }

    /// Changes with the node and its pods, and never repeats; 0 if the node does not exist.
    pub fn version(&self, index: NodeIndex) -> u64 {
        self.versions.get(index).copied().unwrap_or(0)
    }

    fn changed(&mut self, index: NodeIndex) {
        self.clock += 1;
        let exists = self.slots[index].as_ref().is_some_and(|info| info.node.is_some());
        self.versions.resize(self.slots.len(), 0);
        self.versions[index] = if exists { self.clock } else { 0 };
    }

    pub fn nodes_with_image(&self, image: &str) -> usize {
        self.images.get(image).copied().unwrap_or(0)
    }

    /// The upper bound (exclusive) of node numbers.
    pub fn slots(&self) -> usize {
        self.slots.len()
    }

    pub fn set_node(&mut self, node: Arc<Node>) {
        let index = self.slot(&node.metadata.name);
        self.uncount(index);
        if let Some(info) = &mut self.slots[index] {
            if info.labels() != Some(&*node.metadata.labels) {
                self.topologies.clear();
            }
            info.set_node(node);
            self.size += 1;
            self.avoided += usize::from(info.is_avoided());
            for image in info.images.keys() {
                *self.images.entry(image.clone()).or_insert(0) += 1;
            }
        }
        self.changed(index);
    }

    /// The node at this place does not exist, or will be counted again.
    fn uncount(&mut self, index: NodeIndex) {
        let Some(info) = self.slots[index].as_ref().filter(|info| info.node.is_some()) else { return };
        self.size -= 1;
        self.avoided -= usize::from(info.is_avoided());
        for image in info.images.keys() {
            let Some(count) = self.images.get_mut(image) else { continue };
            *count -= 1;
            if *count == 0 {
                self.images.remove(image);
            }
        }
    }

    pub fn remove_node(&mut self, name: &str) {
        let Some(&index) = self.by_name.get(name) else { return };
        self.uncount(index);
        if let Some(info) = &mut self.slots[index] {
            info.node = None;
        }
        self.changed(index);
        self.topologies.clear();
        self.release_if_empty(index);
    }

    /// The domains of a topology key.
    pub fn topology(&mut self, key: &str) -> Arc<TopologyDomains> {
        if let Some(known) = self.topologies.get(key) {
            return known.clone();
        }
        let values = self.nodes().filter_map(|(index, info)| Some((index, info.label(key)?)));
        let topology = Arc::new(TopologyDomains::new(self.slots(), values));
        self.topologies.insert(key.to_owned(), topology.clone());
        topology
    }

    /// Groups of running pods with inter-pod affinity.
    pub fn groups(&self) -> impl Iterator<Item = &AffinityGroup> {
        self.groups.values()
    }

    fn join_group(&mut self, pod: &Pod, index: NodeIndex) {
        let Some(terms) = pod.terms() else { return };
        let group = self.groups.entry(terms.id.clone()).or_insert_with(|| AffinityGroup {
            terms: terms.clone(),
            by_node: Vec::new(),
            total: 0,
        });
        if group.by_node.len() <= index {
            group.by_node.resize(index + 1, 0);
        }
        group.by_node[index] += 1;
        group.total += 1;
    }

    fn leave_group(&mut self, pod: &Pod, index: NodeIndex) {
        let Some(terms) = pod.terms() else { return };
        let Some(group) = self.groups.get_mut(&terms.id) else { return };
        group.by_node[index] -= 1;
        group.total -= 1;
        if group.total == 0 {
            self.groups.remove(&terms.id);
        }
    }

    fn slot(&mut self, name: &str) -> NodeIndex {
        if let Some(&index) = self.by_name.get(name) {
            return index;
        }
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[index] = Some(NodeInfo::new(name));
        self.by_name.insert(name.to_owned(), index);
        self.counters.clear_slot(index, self.slots.len());
        index
    }

    fn release_if_empty(&mut self, index: NodeIndex) {
        let empty = self.slots[index].as_ref().is_some_and(|info| info.node.is_none() && info.pods.is_empty());
        if empty && let Some(info) = self.slots[index].take() {
            self.by_name.remove(&info.name);
            self.free.push(index);
        }
    }

    /// Puts a pod on a node, whether observed or assumed. A known pod is moved or updated.
    pub fn place(&mut self, pod: Arc<Pod>, node: &str) {
        self.remove(&pod.metadata.uid);
        let index = self.slot(node);
        let mut position = 0;
        if let Some(info) = &mut self.slots[index] {
            position = info.pods.len();
            info.add(pod.clone());
        }
        self.changed(index);
        self.counters.add(&pod, index, &self.namespaces);
        self.join_group(&pod, index);
        self.claims.add(&pod);
        self.members.add(&pod);
        self.replaced.add(&pod, index);
        self.placed.insert(pod.metadata.uid.clone(), PlacedPod { node: index, position, pod });
    }

    /// Removes a pod; false if it was not known.
    pub fn remove(&mut self, uid: &str) -> bool {
        let Some(PlacedPod { node, position, pod }) = self.placed.remove(uid) else { return false };
        if let Some(info) = &mut self.slots[node] {
            info.remove_at(position);
            let moved = info.pods.get(position).and_then(|moved| self.placed.get_mut(&moved.metadata.uid));
            if let Some(moved) = moved {
                moved.position = position;
            }
        }
        self.changed(node);
        self.counters.remove(&pod, node, &self.namespaces);
        self.leave_group(&pod, node);
        self.claims.remove(&pod);
        self.members.remove(&pod);
        self.replaced.remove(&pod, node);
        self.release_if_empty(node);
        true
    }

    /// The number of pods on each node that all of these selections match.
    pub fn count(&mut self, selections: &[PodSelection], with_terminating: bool) -> &[u32] {
        let pods = self.placed.values().map(|placed| (placed.node, &*placed.pod));
        self.counters.get((selections, with_terminating), self.slots.len(), pods, &self.namespaces)
    }

    /// The labels of each namespace, for namespace selectors.
    pub fn namespaces(&self) -> &Arc<HashMap<String, Labels>> {
        &self.namespaces
    }

    /// Changes the labels of a namespace, or forgets it.
    pub fn set_namespace(&mut self, name: &str, labels: Option<Labels>) {
        if self.namespaces.get(name) == labels.as_ref() {
            return;
        }
        let namespaces = Arc::make_mut(&mut self.namespaces);
        match labels {
            Some(labels) => namespaces.insert(name.to_owned(), labels),
            None => namespaces.remove(name),
        };
        self.counters.namespaces_changed();
    }
}

#[cfg(test)]
#[path = "cluster_tests.rs"]
mod tests;
