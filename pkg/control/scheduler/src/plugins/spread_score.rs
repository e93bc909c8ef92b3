//! PodTopologySpread: the preferred constraints (`ScheduleAnyway`).

use std::sync::Arc;

use super::node::RequiredAffinity;
use super::spread_constraints::constraints;
use crate::cluster::{ClusterState, NodeIndex, NodeInfo};
use crate::configuration::arguments;
use crate::framework::{SCORE_MAX, Score};
use crate::terms::PodSelection;
use crate::topology::{TopologyDomainCounts, TopologyDomains};
use crate::types::Pod;

/// A constraint with the matching pods per domain and the weight of a domain.
struct WeightedSpread {
    max_skew: i64,
    domains: TopologyDomainCounts,
    weight: f64,
}

struct SpreadScore {
    spreads: Vec<WeightedSpread>,
    /// By node number: nodes that lack a topology key that the pod asked for. They are the last choice.
    ignored: Vec<bool>,
}

pub fn compile(
    pod: &Arc<Pod>,
    cluster: &mut ClusterState,
    feasible: &[NodeIndex],
    defaults: &arguments::TopologySpreadArgs,
) -> Option<Box<dyn Score>> {
    let constraints = constraints(pod, "ScheduleAnyway", defaults);
    if constraints.is_empty() {
        return None;
    }
    let topologies: Vec<Arc<TopologyDomains>> = constraints.iter().map(|c| cluster.topology(&c.key)).collect();
    // Upstream's defaults do not penalise nodes without the label.
    let are_wanted =
        !pod.spec.topology_spread_constraints.is_empty() || *defaults != arguments::TopologySpreadArgs::System;
    let lacks_a_key = |index: NodeIndex| are_wanted && topologies.iter().any(|t| t.domain(index).is_none());
    let mut ignored = vec![false; cluster.slots()];
    feasible.iter().for_each(|index| ignored[*index] = lacks_a_key(*index));
    let affinity = RequiredAffinity::of(pod);
    let mut spreads = Vec::new();
    for (constraint, topology) in constraints.iter().zip(&topologies) {
        let pods = PodSelection::within(&pod.metadata.namespace, &constraint.selector);
        let counts = cluster.count(&[pods], false).to_vec();
        let mut domains = TopologyDomainCounts::new(topology.clone());
        for (index, count) in counts.iter().enumerate().filter(|(_, count)| **count > 0) {
            if !lacks_a_key(index) && constraint.includes(pod, affinity.as_ref(), index, cluster) {
                domains.add(index, i64::from(*count));
            }
        }
        // Pods in few large domains weigh less than those in many small ones. Only domains with feasible nodes count.
        let mut seen = vec![false; topology.count()];
        let candidates = feasible.iter().filter(|index| !ignored[**index]);
        for domain in candidates.filter_map(|index| topology.domain(*index)) {
            seen[domain] = true;
        }
        let choices = seen.iter().filter(|seen| **seen).count();
        spreads.push(WeightedSpread { max_skew: constraint.max_skew, domains, weight: ((choices + 2) as f64).ln() });
    }
    Some(Box::new(SpreadScore { spreads, ignored }))
}

impl Score for SpreadScore {
    fn score(&self, index: NodeIndex, _: &NodeInfo) -> i64 {
        let mut score = 0.0;
        for spread in &self.spreads {
            if let Some(domain) = spread.domains.topology.domain(index) {
                score += spread.domains.of_domain(domain) as f64 * spread.weight + (spread.max_skew - 1) as f64;
            }
        }
        score.round() as i64
    }

    fn normalize(&self, scores: &mut [i64], nodes: &[NodeIndex]) {
        let counted = || nodes.iter().zip(scores.iter()).filter(|(node, _)| !self.ignored[**node]).map(|(_, s)| *s);
        let min = counted().min().unwrap_or(0);
        let max = counted().max().unwrap_or(0);
        for (node, score) in nodes.iter().zip(scores) {
            *score = match (self.ignored[*node], max) {
                (true, _) => 0,
                (false, 0) => SCORE_MAX,
                (false, _) => SCORE_MAX * (max + min - *score) / max,
            };
        }
    }
}
