//! InterPodAffinity: the preferred terms, of the pod and of running pods.

use std::collections::HashMap;
use std::sync::Arc;

use crate::cluster::{ClusterState, NodeIndex, NodeInfo};
use crate::configuration::arguments::InterPod;
use crate::framework::{SCORE_MAX, Score};
use crate::topology::TopologyDomainCounts;
use crate::types::Pod;

/// The sum of weights for each domain, by topology key.
struct AffinityPreferences(HashMap<String, TopologyDomainCounts>);

pub fn compile(pod: &Arc<Pod>, cluster: &mut ClusterState, arguments: &InterPod) -> Option<Box<dyn Score>> {
    let has_preferences = pod.terms().is_some_and(|terms| !terms.preferred.is_empty());
    if arguments.ignores_preferences_of_others && !has_preferences {
        return None;
    }
    let mut preferences = AffinityPreferences(HashMap::new());
    for (term, weight) in pod.terms().map_or(&[][..], |terms| &terms.preferred) {
        let counts = cluster.count(std::slice::from_ref(&term.pods), true).to_vec();
        preferences.add(&term.key, *weight, &counts, cluster);
    }
    // The preferences of running pods also apply in the other direction.
    let namespaces = cluster.namespaces().clone();
    let mut theirs: Vec<(String, i64, Vec<u32>)> = Vec::new();
    for group in cluster.groups() {
        let preferred = group.terms.preferred.iter().map(|(term, weight)| (term, *weight));
        let hard = group.terms.required.iter().map(|term| (term, arguments.hard_weight));
        for (term, weight) in
            preferred.chain(hard).filter(|(term, weight)| *weight != 0 && term.matches(&pod.metadata, &namespaces))
        {
            theirs.push((term.key.clone(), weight, group.by_node.clone()));
        }
    }
    for (key, weight, by_node) in theirs {
        preferences.add(&key, weight, &by_node, cluster);
    }
    (!preferences.0.is_empty()).then(|| Box::new(preferences) as Box<dyn Score>)
}

impl AffinityPreferences {
    fn add(&mut self, key: &str, weight: i64, by_node: &[u32], cluster: &mut ClusterState) {
        let topology = cluster.topology(key);
        let sums = self.0.entry(key.to_owned()).or_insert_with(|| TopologyDomainCounts::new(topology));
        for (index, count) in by_node.iter().enumerate().filter(|(_, count)| **count > 0) {
            sums.add(index, weight * i64::from(*count));
        }
    }
}

impl Score for AffinityPreferences {
    fn score(&self, index: NodeIndex, _: &NodeInfo) -> i64 {
        self.0.values().map(|sums| sums.at(index)).sum()
    }

    fn normalize(&self, scores: &mut [i64], _: &[NodeIndex]) {
        let min = scores.iter().copied().min().unwrap_or(0);
        let max = scores.iter().copied().max().unwrap_or(0);
        for score in scores {
            *score = if max > min { SCORE_MAX * (*score - min) / (max - min) } else { 0 };
        }
    }
}
