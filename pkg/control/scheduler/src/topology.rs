//! Groups nodes by the value of a label: the domains over which pods are spread, attracted or separated.

use std::collections::HashMap;
use std::sync::Arc;

/// A node's number; an index into [`ClusterState::slots`](crate::cluster::ClusterState::slots).
pub type NodeIndex = usize;

/// The domains of one topology key, numbered.
#[derive(Debug, Default)]
pub struct TopologyDomains {
    domain_of: Vec<Option<usize>>,
    domains: usize,
}

impl TopologyDomains {
    /// `values` are those of the topology key, for the nodes that have it.
    pub fn new<'a>(slots: usize, values: impl Iterator<Item = (NodeIndex, &'a str)>) -> Self {
        let mut numbers: HashMap<&str, usize> = HashMap::new();
        let mut domain_of = vec![None; slots];
        for (index, value) in values {
            let next = numbers.len();
            domain_of[index] = Some(*numbers.entry(value).or_insert(next));
        }
        Self { domain_of, domains: numbers.len() }
    }

    /// The number of domains.
    pub fn count(&self) -> usize {
        self.domains
    }

    /// The node's domain; `None` if it lacks the label.
    pub fn domain(&self, index: NodeIndex) -> Option<usize> {
        self.domain_of.get(index).copied().flatten()
    }
}

/// A number for each domain of a topology.
#[derive(Clone, Debug)]
pub struct TopologyDomainCounts {
    pub topology: Arc<TopologyDomains>,
    sums: Vec<i64>,
    total: i64,
}

impl TopologyDomainCounts {
    pub fn new(topology: Arc<TopologyDomains>) -> Self {
        let sums = vec![0; topology.domains];
        Self { topology, sums, total: 0 }
    }

    /// Adds up the numbers of each domain's nodes.
    pub fn count(topology: Arc<TopologyDomains>, by_node: &[u32]) -> Self {
        let mut sums = Self::new(topology);
        for (index, count) in by_node.iter().enumerate().filter(|(_, count)| **count > 0) {
            sums.add(index, i64::from(*count));
        }
        sums
    }

    pub fn add(&mut self, index: NodeIndex, amount: i64) {
        if let Some(domain) = self.topology.domain(index) {
            self.sums[domain] += amount;
            self.total += amount;
        }
    }

    /// The number for the node's domain; 0 if it has none.
    pub fn at(&self, index: NodeIndex) -> i64 {
        self.topology.domain(index).map_or(0, |domain| self.sums[domain])
    }

    pub fn of_domain(&self, domain: usize) -> i64 {
        self.sums[domain]
    }

    /// The sum over all domains.
    pub fn total(&self) -> i64 {
        self.total
    }
}
