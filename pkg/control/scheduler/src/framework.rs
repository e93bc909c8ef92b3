//! The interface of plugins: they examine a pod once (`pre_filter`, `pre_score`), so that each node is then cheap to
//! check.
//! See <https://kubernetes.io/docs/concepts/scheduling-eviction/scheduling-framework/>.
//!
//! The phases and their meaning are those of upstream's scheduling framework (KEP-624).

use std::borrow::Cow;
use std::sync::Arc;

use crate::cluster::{ClusterState, NodeIndex, NodeInfo};
use crate::events::{ClusterEvent, ClusterEventKinds};
use crate::types::Pod;

/// The scores of a plugin are normalised to 0..=`SCORE_MAX`.
pub const SCORE_MAX: i64 = 100;

/// The reason why a node does not fit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnschedulableReason {
    /// As shown in Events: `Insufficient cpu`.
    pub text: Cow<'static, str>,
    /// False if evicting pods from the node would not help.
    pub preemption_helps: bool,
    /// The pod is at fault, and must not go to any other node either.
    pub is_fatal: bool,
}

impl UnschedulableReason {
    pub fn new(text: impl Into<Cow<'static, str>>) -> Self {
        Self { text: text.into(), preemption_helps: true, is_fatal: false }
    }

    /// A reason that does not depend on the pods on the node.
    pub fn unresolvable(text: impl Into<Cow<'static, str>>) -> Self {
        Self { text: text.into(), preemption_helps: false, is_fatal: false }
    }

    pub fn fatal(text: String) -> Self {
        Self { is_fatal: true, ..Self::unresolvable(text) }
    }
}

/// The pod itself is the reason why no node fits.
#[derive(Clone, Debug)]
pub struct PodRejection(pub String);

impl<E: std::error::Error> From<E> for PodRejection {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}

/// A rule about where a pod may or should run.
pub trait Plugin: Send + Sync {
    fn name(&self) -> &'static str;

    /// The events that may make a pod schedulable after this plugin rejected it.
    fn wakes_on(&self) -> ClusterEventKinds;

    /// Whether an event of such a kind may help this pod, which the plugin rejected.
    fn may_help(&self, _pod: &Pod, _event: &ClusterEvent, _cluster: &ClusterState) -> bool {
        true
    }

    /// Prepares the filter for a pod. `None` if the plugin does not apply to it.
    fn pre_filter(
        &self,
        _pod: &Arc<Pod>,
        _cluster: &mut ClusterState,
    ) -> Result<Option<Box<dyn Filter>>, PodRejection> {
        Ok(None)
    }

    /// Prepares the scoring of the feasible nodes. `None` if the plugin has no preference.
    fn pre_score(
        &self,
        _pod: &Arc<Pod>,
        _cluster: &mut ClusterState,
        _feasible: &[NodeIndex],
    ) -> Option<Box<dyn Score>> {
        None
    }

    /// The weight of the plugin's scores.
    fn weight(&self) -> i64 {
        1
    }
}

/// A plugin's rule for one pod, checked for each node.
pub trait Filter: Send {
    fn filter(&self, index: NodeIndex, node: &NodeInfo) -> Result<(), UnschedulableReason>;

    /// Whether the answer depends on nothing but the node and the pod's spec.
    fn is_local(&self) -> bool {
        true
    }

    /// The names of the only nodes that may fit, if the pod names them.
    fn only_nodes(&self) -> Option<Vec<String>> {
        None
    }

    /// Simulates adding (+1) another pod to a node or removing it (-1), for preemption and nominated pods.
    fn suppose(&mut self, _pod: &Pod, _index: NodeIndex, _node: &NodeInfo, _sign: i64) {}

    /// A copy for simulations. `None` if the filter looks only at the node that it is given.
    fn for_supposing(&self) -> Option<Box<dyn Filter>> {
        None
    }
}

/// A plugin's preference for one pod, computed for each feasible node.
pub trait Score: Send {
    fn score(&self, index: NodeIndex, node: &NodeInfo) -> i64;

    /// Whether the score depends on nothing but the node and the pod's spec, and stays as it is.
    fn is_local(&self) -> bool {
        false
    }

    /// Scales raw scores to 0..=[`SCORE_MAX`]. `nodes` are parallel to `scores`.
    fn normalize(&self, _scores: &mut [i64], _nodes: &[NodeIndex]) {}
}

/// Scales scores so that the highest becomes [`SCORE_MAX`]; `reverse` inverts the order.
pub fn normalize_default(scores: &mut [i64], reverse: bool) {
    let max = scores.iter().copied().max().unwrap_or(0);
    for score in scores {
        let scaled = if max == 0 { 0 } else { *score * SCORE_MAX / max };
        *score = match (reverse, max) {
            (true, 0) => SCORE_MAX,
            (true, _) => SCORE_MAX - scaled,
            (false, _) => scaled,
        };
    }
}
