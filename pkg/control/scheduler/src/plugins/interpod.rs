//! InterPodAffinity: the required terms, of the pod and of running pods.
//! Follows `k8s.io/kubernetes/pkg/scheduler/framework/plugins/interpodaffinity`.

use std::collections::HashMap;
use std::sync::Arc;

use super::interpod_score;
use crate::cluster::{ClusterState, NodeIndex, NodeInfo};
use crate::configuration::arguments;
use crate::events::{ClusterEvent, ClusterEventKinds, EventSubject};
use crate::framework::{Filter, Plugin, PodRejection, Score, UnschedulableReason};
use crate::terms::PodSelection;
use crate::topology::TopologyDomainCounts;
use crate::types::{Labels, Pod};

pub struct InterPodAffinity(pub arguments::InterPod);

impl Plugin for InterPodAffinity {
    fn name(&self) -> &'static str {
        "InterPodAffinity"
    }

    fn wakes_on(&self) -> ClusterEventKinds {
        let nodes = ClusterEventKinds::NODE_ADDED.and(ClusterEventKinds::NODE_LABELS);
        nodes.and(ClusterEventKinds::POD_GONE).and(ClusterEventKinds::POD_PLACED).and(ClusterEventKinds::POD_CHANGED)
    }

    fn may_help(&self, pod: &Pod, event: &ClusterEvent, cluster: &ClusterState) -> bool {
        let own = pod.terms();
        let required = || own.into_iter().flat_map(|terms| &terms.required);
        match &event.subject {
            EventSubject::Node(node) => required().all(|term| node.label(&term.key).is_some()),
            EventSubject::Pod(other) => {
                let namespaces = cluster.namespaces();
                let repelled = own.into_iter().flat_map(|terms| &terms.required_anti);
                let mut theirs = other.terms().into_iter().flat_map(|terms| &terms.required_anti);
                required().chain(repelled).any(|term| term.matches(&other.metadata, namespaces))
                    || theirs.any(|term| term.matches(&pod.metadata, namespaces))
            }
        }
    }

    fn pre_filter(&self, pod: &Arc<Pod>, cluster: &mut ClusterState) -> Result<Option<Box<dyn Filter>>, PodRejection> {
        let existing = existing_anti_affinity(pod, cluster);
        let own = pod.terms();
        let affinity = own.map_or(&[][..], |terms| &terms.required);
        let anti = own.map_or(&[][..], |terms| &terms.required_anti);
        if affinity.is_empty() && anti.is_empty() && existing.is_empty() {
            return Ok(None);
        }
        let namespaces = cluster.namespaces().clone();
        let satisfies_itself = affinity.iter().all(|term| term.matches(&pod.metadata, &namespaces));
        // A pod satisfies affinity only if all terms match it.
        let together: Vec<PodSelection> = affinity.iter().map(|term| term.pods.clone()).collect();
        Ok(Some(Box::new(AffinityFilter {
            affinity: affinity.iter().map(|term| sums(&term.key, &together, cluster)).collect(),
            anti: anti.iter().map(|term| sums(&term.key, std::slice::from_ref(&term.pods), cluster)).collect(),
            pod: pod.clone(),
            existing,
            satisfies_itself,
            namespaces,
        })))
    }

    fn pre_score(&self, pod: &Arc<Pod>, cluster: &mut ClusterState, _: &[NodeIndex]) -> Option<Box<dyn Score>> {
        interpod_score::compile(pod, cluster, &self.0)
    }

    fn weight(&self) -> i64 {
        2
    }
}

/// The domains that running pods exclude this pod from, by topology key.
fn existing_anti_affinity(pod: &Pod, cluster: &mut ClusterState) -> HashMap<String, TopologyDomainCounts> {
    let namespaces = cluster.namespaces().clone();
    let groups = cluster.groups().flat_map(|group| {
        let terms = group.terms.required_anti.iter().filter(|term| term.matches(&pod.metadata, &namespaces));
        terms.map(|term| (term.key.clone(), group.by_node.clone()))
    });
    let groups: Vec<(String, Vec<u32>)> = groups.collect();
    let mut existing: HashMap<String, TopologyDomainCounts> = HashMap::new();
    for (key, by_node) in groups {
        let topology = cluster.topology(&key);
        let sums = existing.entry(key).or_insert_with(|| TopologyDomainCounts::new(topology));
        for (index, count) in by_node.iter().enumerate().filter(|(_, count)| **count > 0) {
            sums.add(index, i64::from(*count));
        }
    }
    // Simulations may later add nominated pods to a node; the keys of their terms must be known by then.
    let nominated = cluster.nominated.all().filter_map(|pod| pod.terms());
    let keys: Vec<String> = nominated.flat_map(|terms| terms.required_anti.iter().map(|t| t.key.clone())).collect();
    for key in keys {
        let topology = cluster.topology(&key);
        existing.entry(key).or_insert_with(|| TopologyDomainCounts::new(topology));
    }
    existing
}

/// The number of selected pods in each domain.
fn sums(key: &str, pods: &[PodSelection], cluster: &mut ClusterState) -> TopologyDomainCounts {
    let topology = cluster.topology(key);
    TopologyDomainCounts::count(topology, cluster.count(pods, true))
}

#[derive(Clone)]
struct AffinityFilter {
    pod: Arc<Pod>,
    /// For each required term, the pods that all terms match.
    affinity: Vec<TopologyDomainCounts>,
    /// For each required term of anti-affinity, the pods that it matches.
    anti: Vec<TopologyDomainCounts>,
    existing: HashMap<String, TopologyDomainCounts>,
    /// Lets the first pod of a group find a node.
    satisfies_itself: bool,
    namespaces: Arc<HashMap<String, Labels>>,
}

impl AffinityFilter {
    fn attracted(&self, index: NodeIndex) -> bool {
        if self.affinity.iter().any(|sums| sums.topology.domain(index).is_none()) {
            return false;
        }
        if self.affinity.iter().all(|sums| sums.at(index) > 0) {
            return true;
        }
        self.satisfies_itself && self.affinity.iter().all(|sums| sums.total() == 0)
    }
}

impl Filter for AffinityFilter {
    fn filter(&self, index: NodeIndex, _: &NodeInfo) -> Result<(), UnschedulableReason> {
        if !self.affinity.is_empty() && !self.attracted(index) {
            return Err(UnschedulableReason::unresolvable("node(s) didn't match pod affinity rules"));
        }
        if self.anti.iter().any(|sums| sums.at(index) > 0) {
            return Err(UnschedulableReason::new("node(s) didn't match pod anti-affinity rules"));
        }
        if self.existing.values().any(|sums| sums.at(index) > 0) {
            return Err(UnschedulableReason::new("node(s) didn't satisfy existing pods anti-affinity rules"));
        }
        Ok(())
    }

    fn is_local(&self) -> bool {
        false
    }

    fn suppose(&mut self, pod: &Pod, index: NodeIndex, _: &NodeInfo, sign: i64) {
        let own = self.pod.terms();
        let (affinity, anti) = own.map_or((&[][..], &[][..]), |terms| (&terms.required, &terms.required_anti));
        if affinity.iter().all(|term| term.matches(&pod.metadata, &self.namespaces)) {
            self.affinity.iter_mut().for_each(|sums| sums.add(index, sign));
        }
        for (term, sums) in anti.iter().zip(&mut self.anti) {
            if term.matches(&pod.metadata, &self.namespaces) {
                sums.add(index, sign);
            }
        }
        let theirs = pod.terms().map_or(&[][..], |terms| &terms.required_anti);
        for term in theirs.iter().filter(|term| term.matches(&self.pod.metadata, &self.namespaces)) {
            if let Some(sums) = self.existing.get_mut(&term.key) {
                sums.add(index, sign);
            }
        }
    }

    fn for_supposing(&self) -> Option<Box<dyn Filter>> {
        Some(Box::new(self.clone()))
    }
}
