//! Decides on which nodes a DaemonSet's pods run, and pins each pod to its node.

use std::collections::BTreeMap;

use component_helpers::scheduling::{matches_node, tolerates};
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{
    Affinity, Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodSpec, PodTemplateSpec, Toleration,
};

use crate::history::HASH_LABEL;

/// Taints that daemon pods tolerate, by key and effect.
const TOLERATED: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";
const NODE_NAME: &str = "metadata.name";

/// The template with the additions that every daemon pod gets.
pub(super) fn daemon_template(set: &DaemonSet, hash: &str) -> PodTemplateSpec {
    let mut template = set.spec.template.clone();
    let labels = template.metadata.get_or_insert_default().labels.get_or_insert_default();
    labels.insert(HASH_LABEL.into(), hash.into());
    if let Some(generation) = set.metadata.annotations.as_ref().and_then(|all| all.get(TEMPLATE_GENERATION)) {
        labels.insert("pod-template-generation".into(), generation.clone());
    }
    let spec = template.spec.get_or_insert_default();
    let host_network = spec.host_network == Some(true);
    let network = host_network.then_some(("node.kubernetes.io/network-unavailable", "NoSchedule"));
    let tolerations = spec.tolerations.get_or_insert_default();
    for (key, effect) in TOLERATED.into_iter().chain(network) {
        let toleration = Toleration {
            key: Some(key.into()),
            operator: Some("Exists".into()),
            effect: Some(effect.into()),
            ..Toleration::default()
        };
        // The first matching toleration counts, so one with a time limit must not stay in front.
        match tolerations
            .iter_mut()
            .find(|own| Toleration { toleration_seconds: None, ..(**own).clone() } == toleration)
        {
            Some(own) => *own = toleration,
            None => tolerations.push(toleration),
        }
    }
    template
}

/// Pins a pod to one node. The template's required affinity has already chosen that node.
pub(super) fn pin(spec: &mut PodSpec, node: &str) {
    let field =
        NodeSelectorRequirement { key: NODE_NAME.into(), operator: "In".into(), values: Some(vec![node.into()]) };
    let affinity = spec.affinity.get_or_insert_with(Affinity::default).node_affinity.get_or_insert_default();
    let term = NodeSelectorTerm { match_fields: Some(vec![field]), match_expressions: None };
    affinity.required_during_scheduling_ignored_during_execution =
        Some(NodeSelector { node_selector_terms: vec![term] });
}

/// Whether a pod should be created on the node, and whether an existing one may stay.
pub(super) fn should_run(template: &PodTemplateSpec, node: &Node) -> (bool, bool) {
    let Some(spec) = &template.spec else { return (false, false) };
    let name = node.metadata.name.as_deref().unwrap_or("");
    let named = spec.node_name.as_deref().is_none_or(|wanted| wanted.is_empty() || wanted == name);
    if !named || !matches_node(spec, name, node.metadata.labels.as_ref().unwrap_or(&BTreeMap::new())) {
        return (false, false);
    }
    let tolerations = spec.tolerations.as_deref().unwrap_or_default();
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
    let untolerated = |effect: &str| {
        taints.iter().any(|taint| taint.effect == effect && !tolerations.iter().any(|t| tolerates(t, taint)))
    };
    (!untolerated("NoSchedule") && !untolerated("NoExecute"), !untolerated("NoExecute"))
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::pod::SlimPod;

    pub(in crate::daemonset) fn node(name: &str, labels: Value, taints: Value) -> Arc<Node> {
        let node = json!({ "metadata": { "name": name, "labels": labels }, "spec": { "taints": taints } });
        Arc::new(serde_json::from_value(node).unwrap())
    }

    pub(in crate::daemonset) fn set(spec: Value, strategy: Value) -> DaemonSet {
        serde_json::from_value(json!({ "metadata": { "name": "d" }, "spec": { "selector": {}, "template": { "spec": spec }, "updateStrategy": strategy } }))
            .unwrap()
    }

    #[test]
    fn runs_where_it_fits_and_is_tolerated() {
        let set = set(json!({ "containers": [], "nodeSelector": { "os": "linux" } }), json!({}));
        let template = daemon_template(&set, "h");
        let linux = json!({ "os": "linux" });
        let taint = |key: &str, effect: &str| json!([{ "key": key, "effect": effect }]);
        for (node, wanted) in [
            (node("a", linux.clone(), json!([])), (true, true)),
            (node("a", json!({}), json!([])), (false, false)),
            (node("a", linux.clone(), taint("x", "NoSchedule")), (false, true)),
            (node("a", linux.clone(), taint("x", "NoExecute")), (false, false)),
            (node("a", linux.clone(), taint("x", "PreferNoSchedule")), (true, true)),
            (node("a", linux.clone(), taint("node.kubernetes.io/unschedulable", "NoSchedule")), (true, true)),
            (node("a", linux, taint("node.kubernetes.io/not-ready", "NoExecute")), (true, true)),
        ] {
            assert_eq!(should_run(&template, &node), wanted, "{node:?}");
        }
    }

    #[test]
    fn a_pin_replaces_the_required_affinity() {
        let spec = json!({ "containers": [], "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": {
            "nodeSelectorTerms": [{ "matchExpressions": [{ "key": "a", "operator": "Exists" }], "matchFields": [{ "key": "metadata.name", "operator": "In", "values": ["old"] }] }] } } } });
        let mut spec: PodSpec = serde_json::from_value(spec).unwrap();
        pin(&mut spec, "n1");
        let text = serde_json::to_string(&spec.affinity).unwrap();
        assert!(text.contains("n1") && !text.contains("\"a\"") && !text.contains("old"), "{text}");
        let pod: SlimPod =
            serde_json::from_value(json!({ "metadata": {}, "spec": serde_json::to_value(&spec).unwrap() })).unwrap();
        assert_eq!(pod.target_node, "n1");
    }

    #[test]
    fn a_daemon_stays_on_an_unready_node_despite_a_time_limit() {
        let limited =
            json!({ "key": TOLERATED[0].0, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 60 });
        let template = daemon_template(&set(json!({ "tolerations": [limited] }), json!({})), "h");
        assert!(template.spec.unwrap().tolerations.unwrap().iter().all(|it| it.toleration_seconds.is_none()));
    }
}
