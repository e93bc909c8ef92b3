//! Finds the Services or budgets that may select a pod, and the pods that they may select, without a pass over their namespace.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::{Cached, Index, Store};
use compact_str::{CompactString, CompactStringExt as _};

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
        entries(pod).chain([pod.namespace.clone()]).flat_map(|entry| self.0.get(&entry)).collect()
    }
}

/// Pods by each of their labels.
pub struct ByLabel {
    pods: Store<SlimPod>,
    index: Index<SlimPod>,
}

impl ByLabel {
    pub fn new(pods: Store<SlimPod>) -> Self {
        Self { index: pods.index("labels", |pod| entries(pod).collect()), pods }
    }

    /// All pods of the namespace that have these labels, among a few others.
    pub fn candidates(&self, namespace: &str, demanded: Option<&BTreeMap<String, String>>) -> Vec<Arc<SlimPod>> {
        let entries = demanded.into_iter().flatten().map(|(key, value)| entry(namespace, key, value));
        let rarest = entries.min_by_key(|entry| self.index.count(entry));
        rarest.map_or_else(|| self.pods.list_namespace(namespace), |entry| self.index.get(&entry))
    }
}

fn entries(pod: &SlimPod) -> impl Iterator<Item = CompactString> {
    pod.labels.iter().map(|(key, value)| entry(&pod.namespace, key, value))
}

fn entry(namespace: &str, key: &str, value: &str) -> CompactString {
    [namespace, "/", key, "=", value].concat_compact()
}

#[cfg(test)]
mod tests {
    use client::WatchScope;
    use serde_json::json;

    use super::*;
    use crate::fake::Fake;

    #[tokio::test]
    async fn the_rarest_label_chooses_the_candidates() {
        let fake = Fake::new();
        fake.serve("", "v1", "pods", "Pod");
        for (namespace, name, app) in [("shop", "a", "web"), ("shop", "b", "db"), ("other", "c", "web")] {
            let labels = json!({ "a-team": "one", "app": app });
            fake.put("/api/v1/pods", json!({ "metadata": { "namespace": namespace, "name": name, "labels": labels } }));
        }
        let context = fake.context();
        let pods = context.informers.get::<SlimPod>(WatchScope::all());
        pods.synced().await;

        let pods = ByLabel::new(pods.store());
        let demanded = serde_json::from_value(json!({ "a-team": "one", "app": "web" })).unwrap();
        assert_eq!(Vec::from_iter(pods.candidates("shop", Some(&demanded)).iter().map(|pod| &*pod.name)), ["a"]);
        assert_eq!(pods.candidates("shop", None).len(), 2);
    }
}
