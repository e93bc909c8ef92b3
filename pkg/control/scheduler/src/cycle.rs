//! One scheduling decision: the node for a pod, or the reasons why no node fits. Pure, based on a [`ClusterState`].
//!
//! A decision is fast (see `bench scheduling`), because topology domains are numbered, selector counts are kept up to
//! date, running pods with equal terms are grouped, and answers about nodes serve the next pod of the same kind.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::cluster::{ClusterState, NodeIndex, NodeInfo};
use crate::equivalence_cache::{EquivalenceCache, EquivalenceCacheEntry, Refusal};
use crate::events::{ClusterEventKinds, RequeueTriggers};
use crate::framework::{Filter, Score, UnschedulableReason};
use crate::profile::Profile;
use crate::types::Pod;

/// Up to this many nodes, all are examined. Above it, the examined share shrinks as the cluster grows, as in upstream.
const FEASIBLE_MIN: usize = 100;
const SHARE_MIN: usize = 5;

/// The nodes that fit a pod.
#[derive(Debug)]
pub struct FeasibleNodes {
    pub feasible: Vec<NodeIndex>,
    /// Only the pod's nominated node was examined.
    pub is_nominated: bool,
    /// The reasons against the other nodes.
    pub others: FitError,
}

/// The reasons why no node fits.
#[derive(Debug, Default)]
pub struct FitError {
    pub nodes: usize,
    /// The reason for each node; empty if the pod itself was rejected.
    pub reasons: Vec<(NodeIndex, UnschedulableReason)>,
    pub rejection: Option<String>,
    /// What may change the result.
    pub requeue_triggers: RequeueTriggers,
}

impl FitError {
    /// `0/3 nodes are available: 1 Insufficient cpu, 2 node(s) were unschedulable.`
    pub fn message(&self) -> String {
        if self.nodes == 0 {
            return "no nodes available to schedule pods".to_owned();
        }
        let detail = match &self.rejection {
            Some(text) => text.clone(),
            None => tally(self.reasons.iter().map(|(_, reason)| &*reason.text)),
        };
        format!("0/{} nodes are available: {detail}.", self.nodes)
    }
}

/// `1 a, 2 b`: the number of occurrences of each text. The complete entries are sorted as strings.
pub fn tally<'a>(texts: impl Iterator<Item = &'a str>) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for text in texts {
        *counts.entry(text).or_insert(0) += 1;
    }
    let mut entries: Vec<String> = counts.into_iter().map(|(text, count)| format!("{count} {text}")).collect();
    entries.sort();
    entries.join(", ")
}

/// A profile, and the position at which its last search ended. The next search continues there, so that all nodes get
/// their turn.
pub struct Scheduler {
    profile: Profile,
    next_start: NodeIndex,
    memory: EquivalenceCache,
}

/// A pod's compiled filters, each with the index of its plugin.
pub struct PodFilters {
    filters: Vec<(usize, Box<dyn Filter>)>,
    /// The number of filters up to the first one that looks at other nodes, too.
    local: usize,
}

/// Scores with their weights.
type Weighted = Vec<(i64, Box<dyn Score>)>;

/// Checks these filters in turn.
fn check(filters: &[(usize, Box<dyn Filter>)], index: NodeIndex, info: &NodeInfo) -> Result<(), Refusal> {
    filters.iter().try_for_each(|(plugin, filter)| filter.filter(index, info).map_err(|reason| (*plugin, reason)))
}

impl PodFilters {
    pub fn check(&self, index: NodeIndex, cluster: &ClusterState) -> Result<(), Refusal> {
        cluster.node(index).map_or(Ok(()), |info| check(&self.filters, index, info))
    }

    /// The same, with answers that other pods got.
    fn recall(
        &self,
        index: NodeIndex,
        cluster: &ClusterState,
        answers: &mut EquivalenceCacheEntry,
    ) -> Result<(), Refusal> {
        let (local, others) = self.filters.split_at(self.local);
        let ask = || cluster.node(index).map_or(Ok(()), |info| check(local, index, info));
        answers.check(index, cluster.version(index), ask).map_err(Clone::clone)?;
        match others {
            [] => Ok(()),
            others => cluster.node(index).map_or(Ok(()), |info| check(others, index, info)),
        }
    }

    /// Copies of the filters that look at more than one node; the others can be used as they are.
    pub fn supposing(&self) -> Vec<(usize, Option<Box<dyn Filter>>)> {
        self.filters.iter().enumerate().map(|(position, (_, filter))| (position, filter.for_supposing())).collect()
    }

    pub fn at(&self, position: usize) -> &dyn Filter {
        &*self.filters[position].1
    }
}

impl Scheduler {
    pub fn new(profile: Profile) -> Self {
        Self { profile, next_start: 0, memory: EquivalenceCache::default() }
    }

    pub fn profile(&self) -> &Profile {
        &self.profile
    }

    /// Chooses a node for `pod`.
    pub fn schedule(&mut self, pod: &Arc<Pod>, cluster: &mut ClusterState) -> Result<NodeIndex, FitError> {
        let found = self.search(pod, cluster, true)?;
        Ok(self.best(pod, &found.feasible, &[], cluster))
    }

    /// Finds enough feasible nodes to choose from. The pod's nominated node alone is enough, unless `nominated_counts`
    /// is false.
    pub fn search(
        &mut self,
        pod: &Arc<Pod>,
        cluster: &mut ClusterState,
        nominated_counts: bool,
    ) -> Result<FeasibleNodes, FitError> {
        let filters = self.compile(pod, cluster)?;
        if nominated_counts
            && let Some(node) = cluster.nominated.node_of(pod)
            && let Some((index, _)) = cluster.node_named(node)
            && filters.check(index, cluster).and_then(|()| leaves_room(pod, index, &filters, cluster)).is_ok()
        {
            let others = FitError { nodes: cluster.size(), ..FitError::default() };
            return Ok(FeasibleNodes { feasible: vec![index], is_nominated: true, others });
        }
        // The many pods of DaemonSets name their nodes. The others are examined only to report why no node fits.
        if let Some(names) = filters.filters.iter().find_map(|(_, filter)| filter.only_nodes()) {
            let named = names.iter().filter_map(|name| cluster.node_named(name)).map(|(index, _)| index);
            let fits = |index: &NodeIndex| {
                filters.check(*index, cluster).and_then(|()| leaves_room(pod, *index, &filters, cluster)).is_ok()
            };
            let feasible: Vec<NodeIndex> = named.filter(fits).collect();
            if !feasible.is_empty() {
                let others = FitError { nodes: cluster.size(), ..FitError::default() };
                return Ok(FeasibleNodes { feasible, is_nominated: false, others });
            }
        }
        self.feasible(pod, &filters, cluster)
    }

    /// Compiles all filters; fails if a plugin rejects the pod itself.
    pub fn compile(&self, pod: &Arc<Pod>, cluster: &mut ClusterState) -> Result<PodFilters, FitError> {
        let mut filters = Vec::new();
        for (index, enabled) in self.profile.plugins.iter().enumerate().filter(|(_, enabled)| enabled.pre_filters) {
            match enabled.plugin.pre_filter(pod, cluster) {
                Ok(filter) => {
                    filters.extend(filter.filter(|_| enabled.filters.is_some()).map(|filter| (index, filter)));
                }
                Err(rejection) => {
                    return Err(FitError {
                        nodes: cluster.size(),
                        reasons: Vec::new(),
                        rejection: Some(rejection.0),
                        requeue_triggers: RequeueTriggers::default().and(index, enabled.plugin.wakes_on()),
                    });
                }
            }
        }
        filters.sort_by_key(|(index, _)| self.profile.plugins[*index].filters);
        let local = filters.iter().position(|(_, filter)| !filter.is_local()).unwrap_or(filters.len());
        Ok(PodFilters { filters, local })
    }

    fn feasible(
        &mut self,
        pod: &Arc<Pod>,
        filters: &PodFilters,
        cluster: &ClusterState,
    ) -> Result<FeasibleNodes, FitError> {
        let nodes = cluster.size();
        let wanted = wanted_feasible(nodes, self.profile.percentage);
        let slots = cluster.slots();
        let mut feasible = Vec::new();
        let mut reasons = Vec::new();
        let mut requeue_triggers = RequeueTriggers::default();
        let mut answers = self.memory.of(pod, cluster);
        for index in (self.next_start.min(slots)..slots).chain(0..self.next_start.min(slots)) {
            if cluster.version(index) == 0 {
                continue;
            }
            let outcome = match &mut answers {
                Some(answers) => filters.recall(index, cluster, answers),
                None => filters.check(index, cluster),
            };
            match outcome.and_then(|()| leaves_room(pod, index, filters, cluster)) {
                Ok(()) => feasible.push(index),
                Err((plugin, reason)) => {
                    if !requeue_triggers.has(plugin) {
                        requeue_triggers = requeue_triggers.and(plugin, self.profile.plugins[plugin].plugin.wakes_on());
                    }
                    if reason.is_fatal {
                        return Err(FitError {
                            nodes,
                            reasons: Vec::new(),
                            rejection: Some(reason.text.into()),
                            requeue_triggers,
                        });
                    }
                    reasons.push((index, reason));
                }
            }
            if feasible.len() >= wanted {
                self.next_start = (index + 1) % slots;
                break;
            }
        }
        if nodes == 0 {
            requeue_triggers = RequeueTriggers::any(ClusterEventKinds::NODE_ADDED);
        }
        let others = FitError { nodes, reasons, rejection: None, requeue_triggers };
        if feasible.is_empty() { Err(others) } else { Ok(FeasibleNodes { feasible, is_nominated: false, others }) }
    }

    /// Returns the node with the highest score. `more` has scores from outside, parallel to `feasible`, which must not be
    /// empty.
    pub fn best(
        &mut self,
        pod: &Arc<Pod>,
        feasible: &[NodeIndex],
        more: &[i64],
        cluster: &mut ClusterState,
    ) -> NodeIndex {
        if let [only] = feasible {
            return *only;
        }
        let mut totals = vec![0_i64; feasible.len()];
        totals.iter_mut().zip(more).for_each(|(total, score)| *total = *score);
        let scoring = self.profile.plugins.iter().filter(|enabled| enabled.weight > 0);
        let compiled = scoring.filter_map(|p| Some((p.weight, p.plugin.pre_score(pod, cluster, feasible)?)));
        let (local, others): (Weighted, Weighted) = compiled.partition(|(_, score)| score.is_local());
        let mut answers = self.memory.recall(pod);
        for (total, index) in totals.iter_mut().zip(feasible) {
            let ask =
                || cluster.node(*index).map_or(0, |info| local.iter().map(|(w, s)| w * s.score(*index, info)).sum());
            *total += match &mut answers {
                Some(answers) => answers.score(*index, cluster.version(*index), ask),
                None => ask(),
            };
        }
        for (weight, score) in others {
            let of = |index: &NodeIndex| cluster.node(*index).map_or(0, |info| score.score(*index, info));
            let mut scores: Vec<i64> = feasible.iter().map(of).collect();
            score.normalize(&mut scores, feasible);
            totals.iter_mut().zip(scores).for_each(|(total, score)| *total += weight * score);
        }
        // Picks a random one of the best nodes, so that several schedulers or restarts do not all pick the first.
        let best = totals.iter().copied().max().unwrap_or(0);
        let equals: Vec<NodeIndex> =
            feasible.iter().zip(&totals).filter(|(_, total)| **total == best).map(|(index, _)| *index).collect();
        equals[rand::random_range(0..equals.len())]
    }
}

fn wanted_feasible(nodes: usize, percentage: Option<usize>) -> usize {
    if nodes <= FEASIBLE_MIN {
        return FEASIBLE_MIN;
    }
    let share = percentage.unwrap_or_else(|| 50_usize.saturating_sub(nodes / 125).max(SHARE_MIN));
    (nodes * share / 100).max(FEASIBLE_MIN)
}

/// Whether the node also fits together with the nominated pods of equal or higher priority that are not there yet.
fn leaves_room(pod: &Pod, index: NodeIndex, filters: &PodFilters, cluster: &ClusterState) -> Result<(), Refusal> {
    if cluster.nominated.is_empty() {
        return Ok(());
    }
    let Some(info) = cluster.node(index) else { return Ok(()) };
    let others: Vec<Arc<Pod>> = cluster.nominated.ahead_of(pod, &info.name).cloned().collect();
    if others.is_empty() {
        return Ok(());
    }
    let mut crowded = info.clone();
    let mut supposed = filters.supposing();
    for other in others {
        for (_, filter) in supposed.iter_mut().filter_map(|(p, f)| Some((p, f.as_mut()?))) {
            filter.suppose(&other, index, info, 1);
        }
        crowded.add(other);
    }
    for (position, supposed) in &supposed {
        let filter = supposed.as_deref().unwrap_or_else(|| filters.at(*position));
        filter.filter(index, &crowded).map_err(|reason| (filters.filters[*position].0, reason))?;
    }
    Ok(())
}

#[cfg(test)]
#[path = "cycle_tests.rs"]
mod tests;
