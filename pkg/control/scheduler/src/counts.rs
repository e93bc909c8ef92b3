//! The number of pods on each node that rules of other pods are about, updated with every change.

use std::collections::HashMap;

use crate::terms::PodSelection;
use crate::topology::NodeIndex;
use crate::types::{Labels, Pod};

/// The number of rules with live counts; beyond it, the least recently used one is dropped.
const MAX: usize = 256;

#[derive(Debug)]
struct MatchingPodCounter {
    /// A pod counts if all of them match.
    selections: Vec<PodSelection>,
    /// Terminating pods still attract and repel others, but are no longer spread.
    with_terminating: bool,
    by_node: Vec<u32>,
    asked: u64,
}

impl MatchingPodCounter {
    fn counts(&self, pod: &Pod, namespaces: &HashMap<String, Labels>) -> bool {
        (self.with_terminating || !pod.is_deleting())
            && self.selections.iter().all(|s| s.matches(&pod.metadata, namespaces))
    }
}

#[derive(Debug, Default)]
pub struct MatchingPodCounters {
    all: Vec<MatchingPodCounter>,
    clock: u64,
}

impl MatchingPodCounters {
    /// A new node without pods is at this place.
    pub fn clear_slot(&mut self, index: NodeIndex, slots: usize) {
        for counter in &mut self.all {
            counter.by_node.resize(slots, 0);
            counter.by_node[index] = 0;
        }
    }

    pub fn add(&mut self, pod: &Pod, index: NodeIndex, namespaces: &HashMap<String, Labels>) {
        self.all.iter_mut().filter(|c| c.counts(pod, namespaces)).for_each(|c| c.by_node[index] += 1);
    }

    pub fn remove(&mut self, pod: &Pod, index: NodeIndex, namespaces: &HashMap<String, Labels>) {
        self.all.iter_mut().filter(|c| c.counts(pod, namespaces)).for_each(|c| c.by_node[index] -= 1);
    }

    /// Drops the counts that depend on the labels of namespaces, which change.
    pub fn namespaces_changed(&mut self) {
        self.all.retain(|counter| !counter.selections.iter().any(PodSelection::reads_namespaces));
    }

    /// The counts for these selections. The first call counts `pods`, later ones look them up.
    pub fn get<'a>(
        &mut self,
        (selections, with_terminating): (&[PodSelection], bool),
        slots: usize,
        pods: impl Iterator<Item = (NodeIndex, &'a Pod)>,
        namespaces: &HashMap<String, Labels>,
    ) -> &[u32] {
        self.clock += 1;
        let known = |c: &MatchingPodCounter| c.with_terminating == with_terminating && c.selections == selections;
        let place = self.all.iter().position(known).unwrap_or_else(|| {
            self.make_room();
            let by_node = vec![0; slots];
            let mut counter =
                MatchingPodCounter { selections: selections.to_vec(), with_terminating, by_node, asked: 0 };
            for (index, pod) in pods {
                counter.by_node[index] += u32::from(counter.counts(pod, namespaces));
            }
            self.all.push(counter);
            self.all.len() - 1
        });
        self.all[place].asked = self.clock;
        &self.all[place].by_node
    }

    fn make_room(&mut self) {
        if self.all.len() >= MAX
            && let Some((oldest, _)) = self.all.iter().enumerate().min_by_key(|(_, counter)| counter.asked)
        {
            self.all.swap_remove(oldest);
        }
    }
}
