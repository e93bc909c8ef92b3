//! PodTopologySpread: the constraints of a pod. The defaults count pods of the same controller, which are recognised by
//! the labels that it gives them.
//! See <https://kubernetes.io/docs/concepts/scheduling-eviction/topology-spread-constraints/>.

use apimachinery::labels::LabelSelector;
use component_helpers::scheduling::tolerates;
use k8s_openapi::api::core::v1::TopologySpreadConstraint;

use super::node::RequiredAffinity;
use super::replicas;
use crate::cluster::{ClusterState, NodeIndex};
use crate::configuration::arguments::TopologySpreadArgs;
use crate::selector;
use crate::types::{Labels, Pod};

/// Upstream's defaults: topology keys, each with its maximum skew.
const PREFERRED: [(&str, i64); 2] = [("kubernetes.io/hostname", 3), ("topology.kubernetes.io/zone", 5)];

/// A compiled constraint of a pod.
#[derive(Clone)]
pub struct CompiledSpreadConstraint {
    pub key: String,
    pub max_skew: i64,
    pub min_domains: usize,
    pub selector: LabelSelector,
    honor_affinity: bool,
    honor_taints: bool,
}

impl CompiledSpreadConstraint {
    fn compile(constraint: &TopologySpreadConstraint, labels: &Labels) -> Self {
        let keys = constraint.match_label_keys.iter().flatten();
        let own: Labels = keys.filter_map(|key| Some((key.clone(), labels.get(key)?.clone()))).collect();
        let honors = |policy: &Option<String>, default: &str| policy.as_deref().unwrap_or(default) == "Honor";
        Self {
            key: constraint.topology_key.clone(),
            max_skew: constraint.max_skew.into(),
            min_domains: constraint.min_domains.map_or(1, |n| usize::try_from(n).unwrap_or(1)),
            selector: selector::compile_with(constraint.label_selector.as_ref(), &own),
            honor_affinity: honors(&constraint.node_affinity_policy, "Honor"),
            honor_taints: honors(&constraint.node_taints_policy, "Ignore"),
        }
    }

    /// The constraint for the pods of another selector.
    #[must_use]
    fn counting(self, selector: LabelSelector) -> Self {
        Self { selector, ..self }
    }

    /// A preferred constraint of the cluster's defaults.
    fn preferred(key: &str, max_skew: i64, selector: LabelSelector) -> Self {
        Self { key: key.into(), max_skew, min_domains: 1, selector, honor_affinity: true, honor_taints: false }
    }

    /// Whether a node counts when domains are compared.
    pub fn includes(
        &self,
        pod: &Pod,
        affinity: Option<&RequiredAffinity>,
        index: NodeIndex,
        cluster: &ClusterState,
    ) -> bool {
        let affinity = affinity.filter(|_| self.honor_affinity);
        if affinity.is_none() && !self.honor_taints {
            return true;
        }
        let Some(info) = cluster.node(index) else { return false };
        let taints = info.node.as_ref().map_or(&[][..], |node| &node.spec.taints);
        let binding = |effect: &str| effect == "NoSchedule" || effect == "NoExecute";
        let mut keeping_away = taints.iter().filter(|t| self.honor_taints && binding(&t.effect));
        affinity.is_none_or(|affinity| affinity.matches(info))
            && keeping_away.all(|t| pod.spec.tolerations.iter().any(|own| tolerates(own, t)))
    }
}

/// The pod's constraints of one kind (`DoNotSchedule`, `ScheduleAnyway`), or the defaults if it has none of any kind.
pub fn constraints(pod: &Pod, kind: &str, defaults: &TopologySpreadArgs) -> Vec<CompiledSpreadConstraint> {
    let own = &pod.spec.topology_spread_constraints;
    if own.is_empty() {
        return default_constraints(pod, kind, defaults);
    }
    own.iter()
        .filter(|c| c.when_unsatisfiable == kind)
        .map(|c| CompiledSpreadConstraint::compile(c, &pod.metadata.labels))
        .collect()
}

/// The constraints of one kind (`DoNotSchedule`, `ScheduleAnyway`) that apply to a pod without its own.
fn default_constraints(pod: &Pod, kind: &str, defaults: &TopologySpreadArgs) -> Vec<CompiledSpreadConstraint> {
    let is_meant = |one: &&TopologySpreadConstraint| one.when_unsatisfiable == kind;
    let applies = match defaults {
        TopologySpreadArgs::System => kind == "ScheduleAnyway",
        TopologySpreadArgs::List(list) => list.iter().any(|one| is_meant(&one)),
    };
    if !applies {
        return Vec::new();
    }
    let Some(selector) = replicas::selector(pod) else { return Vec::new() };
    match defaults {
        TopologySpreadArgs::System => {
            PREFERRED.map(|(key, skew)| CompiledSpreadConstraint::preferred(key, skew, selector.clone())).to_vec()
        }
        TopologySpreadArgs::List(list) => {
            let compile = |one| CompiledSpreadConstraint::compile(one, &pod.metadata.labels).counting(selector.clone());
            list.iter().filter(is_meant).map(compile).collect()
        }
    }
}
