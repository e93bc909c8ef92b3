//! A pod's inter-pod affinity, compiled once. Pods of a controller have equal terms, so the cluster groups them.
//! See <https://kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node/>.

use std::collections::HashMap;
use std::sync::Arc;

use apimachinery::labels::LabelSelector;
use k8s_openapi::api::core::v1::{Affinity, PodAffinityTerm, WeightedPodAffinityTerm};

use crate::metadata::{Labels, Metadata};
use crate::selector;

/// The pods that a rule is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodSelection {
    namespaces: Vec<String>,
    namespace_selector: Option<LabelSelector>,
    selector: LabelSelector,
}

impl PodSelection {
    pub fn within(namespace: &str, selector: &LabelSelector) -> Self {
        Self { namespaces: vec![namespace.to_owned()], namespace_selector: None, selector: selector.clone() }
    }

    /// Whether the labels of namespaces matter.
    pub fn reads_namespaces(&self) -> bool {
        self.namespace_selector.as_ref().is_some_and(|selector| !selector.is_everything())
    }

    pub fn matches(&self, pod: &Metadata, namespaces: &HashMap<String, Labels>) -> bool {
        let namespace = &pod.namespace;
        let is_selected = |selector: &LabelSelector| {
            selector.is_everything()
                || namespaces.get(namespace).is_some_and(|labels| selector::matches(selector, labels))
        };
        (self.namespaces.contains(namespace) || self.namespace_selector.as_ref().is_some_and(is_selected))
            && selector::matches(&self.selector, &pod.labels)
    }
}

/// The pods that a term selects, and its topology key.
#[derive(Clone, Debug)]
pub struct CompiledAffinityTerm {
    pub key: String,
    pub pods: PodSelection,
}

impl CompiledAffinityTerm {
    fn compile(term: &PodAffinityTerm, owner: &Metadata) -> Self {
        let mut namespaces = term.namespaces.clone().unwrap_or_default();
        let namespace_selector = term.namespace_selector.as_ref().map(|s| selector::compile(Some(s)));
        if namespaces.is_empty() && namespace_selector.is_none() {
            namespaces.push(owner.namespace.clone());
        }
        let selector = selector::compile(term.label_selector.as_ref());
        Self { key: term.topology_key.clone(), pods: PodSelection { namespaces, namespace_selector, selector } }
    }

    pub fn matches(&self, pod: &Metadata, namespaces: &HashMap<String, Labels>) -> bool {
        self.pods.matches(pod, namespaces)
    }
}

/// All terms of a pod.
#[derive(Debug)]
pub struct AffinityTerms {
    /// The same for pods with equal terms.
    pub id: Arc<str>,
    pub required: Vec<CompiledAffinityTerm>,
    pub required_anti: Vec<CompiledAffinityTerm>,
    /// With their weights, which are negative for anti-affinity.
    pub preferred: Vec<(CompiledAffinityTerm, i64)>,
}

impl AffinityTerms {
    /// `None` for a pod without inter-pod affinity.
    pub fn of(affinity: &Affinity, pod: &Metadata) -> Option<Arc<Self>> {
        let attracted = affinity.pod_affinity.as_ref();
        let repelled = affinity.pod_anti_affinity.as_ref();
        if attracted.is_none() && repelled.is_none() {
            return None;
        }
        let compile = |terms: Option<&Vec<PodAffinityTerm>>| -> Vec<CompiledAffinityTerm> {
            terms.into_iter().flatten().map(|term| CompiledAffinityTerm::compile(term, pod)).collect()
        };
        let weighted = |terms: Option<&Vec<WeightedPodAffinityTerm>>, sign: i64| -> Vec<(CompiledAffinityTerm, i64)> {
            let weight = |t: &WeightedPodAffinityTerm| sign * i64::from(t.weight);
            terms
                .into_iter()
                .flatten()
                .map(|t| (CompiledAffinityTerm::compile(&t.pod_affinity_term, pod), weight(t)))
                .collect()
        };
        let preferred = [
            weighted(attracted.and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref()), 1),
            weighted(repelled.and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref()), -1),
        ];
        // Equal terms have equal JSON, and different terms different JSON.
        let text = serde_json::to_string(&(attracted, repelled)).unwrap_or_else(|_| pod.uid.clone());
        Some(Arc::new(Self {
            id: format!("{} {text}", pod.namespace).into(),
            required: compile(attracted.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref())),
            required_anti: compile(
                repelled.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref()),
            ),
            preferred: preferred.concat(),
        }))
    }
}
