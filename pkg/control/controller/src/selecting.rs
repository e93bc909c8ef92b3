//! Finds the Services or budgets that may select a pod, without a pass over all of its namespace.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::{Cached, Index, Store};
use compact_str::{CompactString, format_compact};

use crate::pod::SlimPod;

/// Objects by one of the labels that their selector demands.
pub struct BySelector<T>(Index<T>);

impl<T: Cached> BySelector<T> {
    /// An object for which `demanded` returns no label may select any pod of its namespace.
    pub fn new(objects: &Store<T>, demanded: fn(&T) -> Option<&BTreeMap<String, String>>) -> Self {
        Self(objects.index("selector", move |object| {
            let label = demanded(object).and_then(BTreeMap::first_key_value);
            vec![label.map_or_else(|| object.namespace().into(), |(key, value)| entry(object.namespace(), key, value))]
        }))
    }

    /// All objects that select the pod, among a few others.
    pub fn candidates(&self, pod: &SlimPod) -> Vec<Arc<T>> {
        let labelled = pod.labels.iter().map(|(key, value)| entry(&pod.namespace, key, value));
        labelled.chain([pod.namespace.clone()]).flat_map(|entry| self.0.get(&entry)).collect()
    }
}

fn entry(namespace: &str, key: &str, value: &str) -> CompactString {
    format_compact!("{namespace}/{key}={value}")
}
