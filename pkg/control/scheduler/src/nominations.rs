//! Pods that preemption has nominated for a node but that are not placed yet.

use std::collections::HashMap;
use std::sync::Arc;

use client::ObjectKey;

use crate::types::Pod;

#[derive(Debug, Default)]
pub struct Nominations {
    /// The node of each pod.
    nodes: HashMap<ObjectKey, String>,
    /// The pods for each node.
    pods: HashMap<String, Vec<(ObjectKey, Arc<Pod>)>>,
}

impl Nominations {
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Each pod has one node at most.
    pub fn insert(&mut self, key: ObjectKey, node: &str, pod: Arc<Pod>) {
        self.remove(&key);
        self.pods.entry(node.to_owned()).or_default().push((key.clone(), pod));
        self.nodes.insert(key, node.to_owned());
    }

    /// Returns the node for which the pod was nominated.
    pub fn remove(&mut self, key: &ObjectKey) -> Option<String> {
        let node = self.nodes.remove(key)?;
        if let Some(pods) = self.pods.get_mut(&node) {
            pods.retain(|(other, _)| other != key);
            if pods.is_empty() {
                self.pods.remove(&node);
            }
        }
        Some(node)
    }

    /// The node for which a pod is nominated, here or in its status.
    pub fn node_of<'a>(&'a self, pod: &'a Pod) -> Option<&'a str> {
        let known = (!self.is_empty()).then(|| ObjectKey::new(&pod.metadata.namespace, &pod.metadata.name));
        let known = known.and_then(|key| self.nodes.get(&key)).map(String::as_str);
        known.or(Some(&*pod.status.nominated_node_name)).filter(|node| !node.is_empty())
    }

    pub fn on(&self, node: &str) -> impl Iterator<Item = &Arc<Pod>> {
        self.pods.get(node).into_iter().flatten().map(|(_, pod)| pod)
    }

    /// The other pods that wait for this node and are at least as important as `pod`.
    pub fn ahead_of<'a>(&'a self, pod: &'a Pod, node: &str) -> impl Iterator<Item = &'a Arc<Pod>> {
        self.on(node).filter(|other| other.spec.priority >= pod.spec.priority && other.metadata.uid != pod.metadata.uid)
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<Pod>> {
        self.pods.values().flatten().map(|(_, pod)| pod)
    }
}
