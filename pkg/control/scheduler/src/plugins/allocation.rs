//! Scores for nodes by the share of their resources that would be requested.

use std::sync::Arc;

use crate::cluster::{NodeIndex, NodeInfo};
use crate::configuration::arguments;
use crate::configuration::arguments::ScoringStrategy;
use crate::framework::{SCORE_MAX, Score};
use crate::resources::Resources;

/// A resource that counts for scores.
#[derive(Clone, Debug)]
enum ScoredResource {
    Cpu,
    Memory,
    EphemeralStorage,
    Other(Arc<str>),
}

impl ScoredResource {
    fn named(name: &str) -> Self {
        match name {
            "cpu" => Self::Cpu,
            "memory" => Self::Memory,
            "ephemeral-storage" => Self::EphemeralStorage,
            other => Self::Other(other.into()),
        }
    }

    fn amount(&self, resources: &Resources) -> i64 {
        match self {
            Self::Cpu => resources.cpu_milli,
            Self::Memory => resources.memory,
            Self::EphemeralStorage => resources.ephemeral_storage,
            Self::Other(name) => resources.other.get(&**name).copied().unwrap_or(0),
        }
    }

    /// The amount with defaults for containers without requests.
    fn scored_amount(&self, resources: &Resources) -> i64 {
        match self {
            Self::Cpu => resources.scored_cpu_milli,
            Self::Memory => resources.scored_memory,
            _ => self.amount(resources),
        }
    }
}

/// A resource, its weight, and the pod's request.
struct WeightedRequest {
    kind: ScoredResource,
    weight: i64,
    amount: i64,
}

/// Reads the requests for the resources that count. An extended resource counts only for pods that request it.
fn asked(resources: &arguments::WeightedResources, amount: impl Fn(&ScoredResource) -> i64) -> Vec<WeightedRequest> {
    let asked = resources.0.iter().map(|(name, weight)| {
        let kind = ScoredResource::named(name);
        WeightedRequest { amount: amount(&kind), weight: *weight, kind }
    });
    asked.filter(|asked| asked.amount > 0 || !matches!(asked.kind, ScoredResource::Other(_))).collect()
}

/// Prefers nodes by the resources that are free or used there.
pub struct AllocationScore {
    strategy: ScoringStrategy,
    asked: Vec<WeightedRequest>,
}

impl AllocationScore {
    pub fn new(arguments: &arguments::NodeResourcesFitArgs, requests: &Resources) -> Self {
        let asked = asked(&arguments.resources, |kind| kind.scored_amount(requests));
        Self { strategy: arguments.strategy.clone(), asked }
    }
}

impl Score for AllocationScore {
    fn is_local(&self) -> bool {
        true
    }

    fn score(&self, _: NodeIndex, node: &NodeInfo) -> i64 {
        let mut sum = 0;
        let mut weights = 0;
        for asked in &self.asked {
            let has = asked.kind.amount(&node.allocatable);
            if has == 0 {
                continue;
            }
            let used = asked.kind.scored_amount(&node.requested) + asked.amount;
            let score = match &self.strategy {
                ScoringStrategy::LeastAllocated => (has - used).max(0) * SCORE_MAX / has,
                ScoringStrategy::MostAllocated => used.min(has) * SCORE_MAX / has,
                ScoringStrategy::RequestedToCapacityRatio(shape) => match on_line(shape, used.min(has) * 100 / has) {
                    0 => continue,
                    score => score,
                },
            };
            sum += score * asked.weight;
            weights += asked.weight;
        }
        match (weights, &self.strategy) {
            (0, _) => 0,
            (_, ScoringStrategy::RequestedToCapacityRatio(_)) => (sum as f64 / weights as f64).round() as i64,
            _ => sum / weights,
        }
    }
}

/// The score of a utilization on the line through these points. The first and the last score continue on both sides.
fn on_line(points: &[(i64, i64)], utilization: i64) -> i64 {
    // Points have scores up to 10.
    let scaled = |score: i64| score * SCORE_MAX / 10;
    let above = points.iter().position(|(at, _)| utilization <= *at);
    match (above, points.last()) {
        (Some(0), _) => scaled(points[0].1),
        (Some(index), _) => {
            let (from, low) = points[index - 1];
            let (to, high) = points[index];
            scaled(low) + (scaled(high) - scaled(low)) * (utilization - from) / (to - from)
        }
        (None, last) => last.map_or(0, |(_, score)| scaled(*score)),
    }
}

/// Prefers nodes whose resources would be used about equally.
pub struct BalancedAllocationScore(Vec<WeightedRequest>);

impl BalancedAllocationScore {
    /// `None` for a pod without requests, which does not affect the balance.
    pub fn new(resources: &arguments::WeightedResources, requests: &Resources) -> Option<Self> {
        let asked = asked(resources, |kind| kind.amount(requests));
        asked.iter().any(|asked| asked.amount > 0).then_some(Self(asked))
    }
}

impl Score for BalancedAllocationScore {
    fn is_local(&self) -> bool {
        true
    }

    fn score(&self, _: NodeIndex, node: &NodeInfo) -> i64 {
        // Only the pod's own effect counts: 75 if it has none, and 50 to 100 otherwise.
        let gain = self.balance(node, true) - self.balance(node, false);
        SCORE_MAX / 2 + (SCORE_MAX / 2 + gain) / 2
    }
}

impl BalancedAllocationScore {
    fn balance(&self, node: &NodeInfo, with_pod: bool) -> i64 {
        let mut shares = self.0.iter().filter_map(|asked| asked.share(node, with_pod));
        let deviation = match self.0.len() {
            0..=2 => shares.next().zip(shares.next()).map_or(0.0, |(a, b)| (a - b).abs() / 2.0),
            _ => standard_deviation(&shares.collect::<Vec<f64>>()),
        };
        ((1.0 - deviation) * SCORE_MAX as f64) as i64
    }
}

impl WeightedRequest {
    /// The share of the node's resource that would be requested; `None` if the node has none.
    fn share(&self, node: &NodeInfo, with_pod: bool) -> Option<f64> {
        let has = self.kind.amount(&node.allocatable);
        let used = self.kind.amount(&node.requested) + if with_pod { self.amount } else { 0 };
        (has > 0).then(|| (used as f64 / has as f64).min(1.0))
    }
}

fn standard_deviation(values: &[f64]) -> f64 {
    let count = values.len().max(1) as f64;
    let mean = values.iter().sum::<f64>() / count;
    (values.iter().map(|value| (value - mean).powi(2)).sum::<f64>() / count).sqrt()
}
