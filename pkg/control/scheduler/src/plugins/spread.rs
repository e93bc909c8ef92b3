//! PodTopologySpread: the required constraints. The preferred ones are in `spread_score`.
//! Follows `k8s.io/kubernetes/pkg/scheduler/framework/plugins/podtopologyspread`.

use std::sync::Arc;

use super::node::RequiredAffinity;
use super::spread_constraints::{CompiledSpreadConstraint, constraints};
use super::spread_score;
use crate::cluster::{ClusterState, NodeIndex, NodeInfo};
use crate::configuration::arguments;
use crate::events::{ClusterEvent, ClusterEventKinds, EventSubject};
use crate::framework::{Filter, Plugin, PodRejection, Score, UnschedulableReason};
use crate::selector;
use crate::terms::PodSelection;
use crate::topology::TopologyDomains;
use crate::types::Pod;

const MISSING: &str = "node(s) didn't match pod topology spread constraints (missing required label)";
const VIOLATED: &str = "node(s) didn't match pod topology spread constraints";

pub struct TopologySpread(pub arguments::TopologySpreadArgs);

impl Plugin for TopologySpread {
    fn name(&self) -> &'static str {
        "PodTopologySpread"
    }

    fn wakes_on(&self) -> ClusterEventKinds {
        let nodes = ClusterEventKinds::NODE_ADDED
            .and(ClusterEventKinds::NODE_REMOVED)
            .and(ClusterEventKinds::NODE_LABELS)
            .and(ClusterEventKinds::NODE_TAINTS);
        nodes.and(ClusterEventKinds::POD_GONE).and(ClusterEventKinds::POD_PLACED).and(ClusterEventKinds::POD_CHANGED)
    }

    fn may_help(&self, pod: &Pod, event: &ClusterEvent, _: &ClusterState) -> bool {
        let EventSubject::Pod(other) = &event.subject else { return true };
        let mut constraints = constraints(pod, "DoNotSchedule", &self.0).into_iter();
        other.metadata.namespace == pod.metadata.namespace
            && constraints.any(|constraint| selector::matches(&constraint.selector, &other.metadata.labels))
    }

    fn pre_filter(&self, pod: &Arc<Pod>, cluster: &mut ClusterState) -> Result<Option<Box<dyn Filter>>, PodRejection> {
        let constraints = constraints(pod, "DoNotSchedule", &self.0);
        if constraints.is_empty() {
            return Ok(None);
        }
        let keys: Vec<&str> = constraints.iter().map(|c| c.key.as_str()).collect();
        let spreads = constraints.iter().map(|c| SpreadCounts::count(c, &keys, pod, cluster)).collect();
        Ok(Some(Box::new(SpreadFilter { namespace: pod.metadata.namespace.clone(), spreads })))
    }

    fn pre_score(&self, pod: &Arc<Pod>, cluster: &mut ClusterState, feasible: &[NodeIndex]) -> Option<Box<dyn Score>> {
        spread_score::compile(pod, cluster, feasible, &self.0)
    }

    fn weight(&self) -> i64 {
        2
    }
}

/// The number of matching pods in each domain of a constraint.
#[derive(Clone)]
struct SpreadCounts {
    constraint: CompiledSpreadConstraint,
    topology: Arc<TopologyDomains>,
    /// By domain; `None` if none of its nodes counts.
    domains: Vec<Option<i64>>,
    /// The lowest of these numbers.
    least: i64,
    /// 1 if the constraint's selector matches the pod itself.
    own: i64,
}

impl SpreadCounts {
    fn count(constraint: &CompiledSpreadConstraint, keys: &[&str], pod: &Pod, cluster: &mut ClusterState) -> Self {
        let affinity = RequiredAffinity::of(pod);
        let topology = cluster.topology(&constraint.key);
        let others: Vec<Arc<TopologyDomains>> =
            keys.iter().filter(|key| **key != constraint.key).map(|key| cluster.topology(key)).collect();
        let pods = PodSelection::within(&pod.metadata.namespace, &constraint.selector);
        let counts = cluster.count(&[pods], false).to_vec();
        let mut domains: Vec<Option<i64>> = Vec::new();
        for index in 0..cluster.slots() {
            // A node that lacks any of the pod's topology keys is not part of a domain.
            let Some(domain) = topology.domain(index) else { continue };
            if others.iter().any(|other| other.domain(index).is_none())
                || !constraint.includes(pod, affinity.as_ref(), index, cluster)
            {
                continue;
            }
            if domains.len() <= domain {
                domains.resize(domain + 1, None);
            }
            *domains[domain].get_or_insert(0) += i64::from(counts.get(index).copied().unwrap_or(0));
        }
        let own = i64::from(selector::matches(&constraint.selector, &pod.metadata.labels));
        let mut spread = Self { constraint: constraint.clone(), topology, domains, least: 0, own };
        spread.find_least();
        spread
    }

    fn find_least(&mut self) {
        let counted = self.domains.iter().flatten();
        self.least = match counted.clone().count() < self.constraint.min_domains {
            true => 0,
            false => counted.copied().min().unwrap_or(0),
        };
    }

    fn check(&self, index: NodeIndex) -> Result<(), UnschedulableReason> {
        let Some(domain) = self.topology.domain(index) else { return Err(UnschedulableReason::unresolvable(MISSING)) };
        let here = self.domains.get(domain).copied().flatten().unwrap_or(0);
        if here + self.own - self.least > self.constraint.max_skew {
            return Err(UnschedulableReason::new(VIOLATED));
        }
        Ok(())
    }

    fn suppose(&mut self, index: NodeIndex, sign: i64) {
        let domain = self.topology.domain(index);
        if let Some(Some(count)) = domain.and_then(|domain| self.domains.get_mut(domain)) {
            *count += sign;
            self.find_least();
        }
    }
}

#[derive(Clone)]
struct SpreadFilter {
    namespace: String,
    spreads: Vec<SpreadCounts>,
}

impl Filter for SpreadFilter {
    fn filter(&self, index: NodeIndex, _: &NodeInfo) -> Result<(), UnschedulableReason> {
        self.spreads.iter().try_for_each(|spread| spread.check(index))
    }

    fn is_local(&self) -> bool {
        false
    }

    fn suppose(&mut self, pod: &Pod, index: NodeIndex, _: &NodeInfo, sign: i64) {
        if pod.metadata.namespace != self.namespace {
            return;
        }
        for spread in &mut self.spreads {
            if selector::matches(&spread.constraint.selector, &pod.metadata.labels) {
                spread.suppose(index, sign);
            }
        }
    }

    fn for_supposing(&self) -> Option<Box<dyn Filter>> {
        Some(Box::new(self.clone()))
    }
}
