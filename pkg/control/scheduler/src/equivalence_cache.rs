//! Remembers what rules said about nodes, for the next pod with the same spec. The many pods of a controller are alike,
//! and a decision changes one node only.
//!
//! This covers rules that look at nothing but the node and the spec. Each answer belongs to a version of the node.

use std::sync::Arc;

use crate::cluster::{ClusterState, NodeIndex};
use crate::framework::UnschedulableReason;
use crate::types::{Pod, PodSpec};

/// The number of specs with answers, and of those that may soon have some.
const SPECS: usize = 16;

/// The place of a plugin in its profile, and its reason against a node.
pub type Refusal = (usize, UnschedulableReason);

/// The answers about one node.
#[derive(Clone, Copy, Default)]
struct CachedNodeResult {
    /// 0 if nothing is known.
    version: u64,
    /// A place in [`EquivalenceCacheEntry::refusals`], counted from 1; 0 if the node fits.
    refusal: u32,
    score: Option<i32>,
}

/// What is known for one spec.
#[derive(Default)]
pub struct EquivalenceCacheEntry {
    nodes: Vec<CachedNodeResult>,
    refusals: Vec<Refusal>,
}

struct EquivalenceClass {
    spec: Arc<PodSpec>,
    /// `None` until a second pod has this spec.
    answers: Option<EquivalenceCacheEntry>,
    used: u64,
}

#[derive(Default)]
pub struct EquivalenceCache {
    known: Vec<EquivalenceClass>,
    clock: u64,
}

impl EquivalenceCache {
    /// The answers for pods like this one; `None` for its first occurrence, and if rules look at more than its spec.
    pub fn of(&mut self, pod: &Pod, cluster: &ClusterState) -> Option<&mut EquivalenceCacheEntry> {
        // A DeviceClass can stand behind any extended resource.
        let needs_more =
            !pod.spec.volumes.is_empty() || !pod.spec.resource_claims.is_empty() || !pod.requests().other.is_empty();
        if needs_more || !pod.node_name.is_empty() || pod.spare_for().is_some() {
            return None;
        }
        self.clock += 1;
        let Some(place) = self.known.iter().position(|known| Arc::ptr_eq(&known.spec, &pod.spec)) else {
            self.learn(&pod.spec);
            return None;
        };
        let known = &mut self.known[place];
        known.used = self.clock;
        let answers = known.answers.get_or_insert_default();
        answers.nodes.resize(cluster.slots(), CachedNodeResult::default());
        Some(answers)
    }

    /// The answers that [`Self::of`] returned before.
    pub fn recall(&mut self, pod: &Pod) -> Option<&mut EquivalenceCacheEntry> {
        let known = self.known.iter_mut().find(|known| Arc::ptr_eq(&known.spec, &pod.spec));
        known.and_then(|known| known.answers.as_mut())
    }

    fn learn(&mut self, spec: &Arc<PodSpec>) {
        let known = EquivalenceClass { spec: spec.clone(), answers: None, used: self.clock };
        if self.known.len() < SPECS {
            self.known.push(known);
        } else if let Some(oldest) = self.known.iter_mut().min_by_key(|known| known.used) {
            *oldest = known;
        }
    }
}

impl EquivalenceCacheEntry {
    /// Whether the node fits, from memory or from `ask`.
    pub fn check(
        &mut self,
        index: NodeIndex,
        version: u64,
        ask: impl FnOnce() -> Result<(), Refusal>,
    ) -> Result<(), &Refusal> {
        if self.nodes[index].version != version {
            let refusal = ask().err().map_or(0, |refusal| self.number(refusal));
            self.nodes[index] = CachedNodeResult { version, refusal, score: None };
        }
        match self.nodes[index].refusal {
            0 => Ok(()),
            number => Err(&self.refusals[number as usize - 1]),
        }
    }

    fn number(&mut self, refusal: Refusal) -> u32 {
        let place = self.refusals.iter().position(|known| *known == refusal).unwrap_or_else(|| {
            self.refusals.push(refusal);
            self.refusals.len() - 1
        });
        place as u32 + 1
    }

    /// The node's score, from memory or from `ask`.
    pub fn score(&mut self, index: NodeIndex, version: u64, ask: impl FnOnce() -> i64) -> i64 {
        // A search that did not use these answers may have found a newer node.
        let Some(answer) = self.nodes.get_mut(index) else { return ask() };
        match answer.score.filter(|_| answer.version == version) {
            Some(score) => score.into(),
            None => {
                let score = ask();
                if answer.version == version {
                    answer.score = i32::try_from(score).ok();
                }
                score
            }
        }
    }
}
