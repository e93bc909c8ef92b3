//! Tolerations and node affinity. Follows `k8s.io/component-helpers/scheduling/corev1`.
//! See <https://kubernetes.io/docs/concepts/scheduling-eviction/taint-and-toleration/>.

use std::collections::BTreeMap;

use apimachinery::node_selector::{self, NodeSelector as Nodes, NodeTerm};
use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Taint, Toleration};

/// Whether a toleration covers a taint. An empty key with `Exists` covers all taints, an empty effect all effects.
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    if toleration.effect.as_ref().is_some_and(|effect| !effect.is_empty() && *effect != taint.effect) {
        return false;
    }
    let key = toleration.key.as_deref().unwrap_or("");
    if !key.is_empty() && key != taint.key {
        return false;
    }
    match toleration.operator.as_deref().unwrap_or("Equal") {
        "Exists" => true,
        "" | "Equal" => toleration.value.as_deref().unwrap_or("") == taint.value.as_deref().unwrap_or(""),
        _ => false,
    }
}

/// Compiles the terms of a node selector, any of which may match.
pub fn node_selector(selector: &NodeSelector) -> Nodes {
    Nodes::new(selector.node_selector_terms.iter().map(node_term))
}

pub fn node_term(term: &NodeSelectorTerm) -> NodeTerm {
    let compile = |requirements: &Option<Vec<NodeSelectorRequirement>>| {
        let one = |r: &NodeSelectorRequirement| {
            node_selector::requirement(&r.key, &r.operator, r.values.clone().unwrap_or_default())
        };
        requirements.iter().flatten().map(one).collect()
    };
    NodeTerm::new(compile(&term.match_expressions), compile(&term.match_fields))
}

/// Whether a node satisfies the pod's node selector and its required node affinity.
pub fn matches_node(spec: &PodSpec, name: &str, labels: &BTreeMap<String, String>) -> bool {
    let label = |key: &str| labels.get(key).map(String::as_str);
    let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    spec.node_selector.iter().flatten().all(|(key, value)| label(key) == Some(value))
        && required.is_none_or(|required| node_selector(required).matches(name, &label))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tolerations() {
        let taint: Taint =
            serde_json::from_value(json!({"key": "k", "value": "v", "effect": "NoSchedule"})).expect("a taint");
        let cases = [
            (json!({"key": "k", "value": "v", "effect": "NoSchedule"}), true),
            (json!({"key": "k", "value": "v"}), true),
            (json!({"key": "k", "operator": "Exists"}), true),
            (json!({"operator": "Exists"}), true),
            (json!({"key": "k", "value": "other"}), false),
            (json!({"key": "k", "value": "v", "effect": "NoExecute"}), false),
            (json!({"key": "other", "operator": "Exists"}), false),
        ];
        for (toleration, expected) in cases {
            let parsed = serde_json::from_value(toleration.clone()).expect("a toleration");
            assert_eq!(tolerates(&parsed, &taint), expected, "{toleration}");
        }
    }
}
