//! Tracks which objects the pods of each node need.
//!
//! Only a pod's node is known at once: the references of the pod are read from its stored bytes when a node first asks
//! for an object. Most versions of a pod are never asked about.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, LazyLock};

use apimachinery::meta::ObjectExt;
use parking_lot::RwLock;
use serde_json::Value;

use super::references::{Target, VertexKind, of_pod, of_volume};

/// Updated whenever a Pod, PersistentVolume, VolumeAttachment or ResourceSlice changes.
#[derive(Default)]
pub struct NodeGraph(RwLock<NodeGraphState>);

/// Namespace and name.
type Key = (String, String);

/// The objects that a pod needs, computed on first use: most pods change many times before a node asks.
type Needs = LazyLock<HashSet<Target>, Box<dyn FnOnce() -> HashSet<Target> + Send>>;

#[derive(Default)]
struct NodeGraphState {
    /// Pod to its node.
    pods: HashMap<Key, String>,
    /// Node to its pods.
    nodes: HashMap<String, HashMap<Key, Arc<Needs>>>,
    /// PersistentVolume to its claim and secrets.
    volumes: HashMap<String, VolumeLinks>,
    /// Secret to the PersistentVolumes that need it.
    secret_volumes: HashMap<Key, HashSet<String>>,
    /// Objects that name their node.
    owned: HashMap<(VertexKind, String), String>,
}

struct VolumeLinks {
    claim: Target,
    secrets: Vec<Key>,
    /// The node with the directory of a local volume. It reads the volume before it deletes that directory.
    holder: Option<String>,
}

impl NodeGraph {
    /// Adds or updates a pod of `node`. `read` returns the pod and is called when a node first asks for its objects.
    /// Pods without a node need nothing yet.
    pub fn upsert_pod(
        &self,
        (namespace, name): (&str, &str),
        node: &str,
        read: impl FnOnce() -> Value + Send + 'static,
    ) {
        let key = (namespace.to_owned(), name.to_owned());
        let mut state = self.0.write();
        if state.pods.get(&key).is_some_and(|old| old != node) {
            state.drop_pod(&key);
        }
        if node.is_empty() {
            return;
        }
        let needs: Needs = LazyLock::new(Box::new(move || needs_of(&read())));
        state.nodes.entry(node.to_owned()).or_default().insert(key.clone(), Arc::new(needs));
        state.pods.insert(key, node.to_owned());
    }

    pub fn delete_pod(&self, namespace: &str, name: &str) {
        self.0.write().drop_pod(&(namespace.to_owned(), name.to_owned()));
    }

    /// Removes the objects of a kind that are not in `live`, after a watch fell behind. The namespace of cluster-scoped
    /// objects is empty. Kinds that are only referred to are not tracked.
    pub fn retain(&self, kind: VertexKind, live: &HashSet<(&str, &str)>) {
        let mut state = self.0.write();
        let is_gone = |namespace: &str, name: &str| !live.contains(&(namespace, name));
        match kind {
            VertexKind::Pod => {
                let gone: Vec<Key> = state.pods.keys().filter(|key| is_gone(&key.0, &key.1)).cloned().collect();
                gone.iter().for_each(|key| state.drop_pod(key));
            }
            VertexKind::Volume => {
                let gone: Vec<String> = state.volumes.keys().filter(|name| is_gone("", name)).cloned().collect();
                gone.iter().for_each(|name| state.drop_volume(name));
            }
            _ => state.owned.retain(|(other, name), _| *other != kind || !is_gone("", name)),
        }
    }

    pub fn upsert_volume(&self, volume: &Value) {
        let mut state = self.0.write();
        state.drop_volume(volume.name());
        let claim = volume.str_at("spec/claimRef/name");
        if claim.is_empty() {
            return;
        }
        let claim = (VertexKind::Claim, volume.str_at("spec/claimRef/namespace").to_owned(), claim.to_owned());
        let secrets = of_volume(volume);
        for secret in &secrets {
            state.secret_volumes.entry(secret.clone()).or_default().insert(volume.name().to_owned());
        }
        let holder = volume.annotations().and_then(|all| all.get("local.path.provisioner/selected-node")?.as_str());
        let links = VolumeLinks { claim, secrets, holder: holder.map(str::to_owned) };
        state.volumes.insert(volume.name().to_owned(), links);
    }

    pub fn delete_volume(&self, name: &str) {
        self.0.write().drop_volume(name);
    }

    pub fn upsert_volume_attachment(&self, attachment: &Value) {
        self.own(VertexKind::VolumeAttachment, attachment.name(), attachment.str_at("spec/nodeName"));
    }

    pub fn delete_volume_attachment(&self, name: &str) {
        self.own(VertexKind::VolumeAttachment, name, "");
    }

    pub fn upsert_resource_slice(&self, slice: &Value) {
        self.own(VertexKind::ResourceSlice, slice.name(), slice.str_at("spec/nodeName"));
    }

    pub fn delete_resource_slice(&self, name: &str) {
        self.own(VertexKind::ResourceSlice, name, "");
    }

    fn own(&self, kind: VertexKind, name: &str, node: &str) {
        let mut state = self.0.write();
        let key = (kind, name.to_owned());
        if node.is_empty() {
            state.owned.remove(&key);
        } else {
            state.owned.insert(key, node.to_owned());
        }
    }

    /// Returns true if a pod on `node` needs the object, or if the object belongs to that node.
    pub fn reaches(&self, node: &str, kind: VertexKind, namespace: &str, name: &str) -> bool {
        let state = self.0.read();
        let key = || (namespace.to_owned(), name.to_owned());
        match kind {
            VertexKind::VolumeAttachment | VertexKind::ResourceSlice => {
                state.owned.get(&(kind, name.to_owned())).is_some_and(|owner| owner == node)
            }
            VertexKind::Pod => state.pods.get(&key()).is_some_and(|of| of == node),
            VertexKind::Volume => state
                .volumes
                .get(name)
                .is_some_and(|v| v.holder.as_deref() == Some(node) || state.needs(node, &v.claim)),
            VertexKind::Secret => {
                let target = (kind, namespace.to_owned(), name.to_owned());
                if state.needs(node, &target) {
                    return true;
                }
                let volumes = state.secret_volumes.get(&key());
                let links = volumes.into_iter().flatten().filter_map(|volume| state.volumes.get(volume));
                links.into_iter().any(|v| state.needs(node, &v.claim))
            }
            _ => state.needs(node, &(kind, namespace.to_owned(), name.to_owned())),
        }
    }
}

impl NodeGraphState {
    fn needs(&self, node: &str, target: &Target) -> bool {
        // A node has about a hundred pods, and pods of other namespaces need nothing in this one.
        let pods = self.nodes.get(node).into_iter().flatten();
        pods.filter(|((namespace, _), _)| *namespace == target.1).any(|(_, needs)| needs.contains(target))
    }

    fn drop_pod(&mut self, key: &Key) {
        let Some(node) = self.pods.remove(key) else { return };
        let Some(pods) = self.nodes.get_mut(&node) else { return };
        pods.remove(key);
        if pods.is_empty() {
            self.nodes.remove(&node);
        }
    }

    fn drop_volume(&mut self, name: &str) {
        let Some(links) = self.volumes.remove(name) else { return };
        for secret in links.secrets {
            if let Some(volumes) = self.secret_volumes.get_mut(&secret) {
                volumes.remove(name);
                if volumes.is_empty() {
                    self.secret_volumes.remove(&secret);
                }
            }
        }
    }
}

/// The objects that a pod refers to. Mirror pods do not count: the node wrote them itself, and they must not extend
/// what it may read.
fn needs_of(pod: &Value) -> HashSet<Target> {
    let is_mirror = pod.annotations().is_some_and(|a| a.contains_key("kubernetes.io/config.mirror"));
    if is_mirror { HashSet::new() } else { of_pod(pod).into_iter().collect() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(name: &str, node: &str) -> Value {
        json!({"metadata": {"name": name, "namespace": "ns"}, "spec": {
            "nodeName": node, "serviceAccountName": "sa", "imagePullSecrets": [{"name": "pull"}],
            "containers": [{"env": [{"valueFrom": {"secretKeyRef": {"name": "env"}}}]}],
            "initContainers": [{"envFrom": [{"secretRef": {"name": "init"}}, {"configMapRef": {"name": "cm-init"}}]}],
            "ephemeralContainers": [{"env": [{"valueFrom": {"configMapKeyRef": {"name": "cm-debug"}}}]}],
            "volumes": [
                {"name": "v", "secret": {"secretName": "vol"}},
                {"name": "p", "projected": {"sources": [{"secret": {"name": "proj"}}, {"configMap": {"name": "cm-proj"}}]}},
                {"name": "c", "persistentVolumeClaim": {"claimName": "claim"}},
                {"name": "e", "ephemeral": {}},
                {"name": "csi", "csi": {"nodePublishSecretRef": {"name": "csi"}}},
            ],
            "resourceClaims": [{"resourceClaimName": "gpu"}],
        }})
    }

    fn put(graph: &NodeGraph, pod: Value) {
        let name = pod.name().to_owned();
        let node = pod.str_at("spec/nodeName").to_owned();
        graph.upsert_pod(("ns", &name), &node, move || pod);
    }

    #[test]
    fn a_node_reads_its_local_volumes_without_a_pod() {
        let graph = NodeGraph::default();
        let metadata = json!({"name": "v", "annotations": {"local.path.provisioner/selected-node": "a"}});
        graph.upsert_volume(&json!({"metadata": metadata, "spec": {"claimRef": {"namespace": "ns", "name": "c"}}}));
        assert_eq!(["a", "b"].map(|node| graph.reaches(node, VertexKind::Volume, "", "v")), [true, false]);
        assert!(!graph.reaches("a", VertexKind::Claim, "ns", "c"));
    }

    #[test]
    fn a_pod_is_read_once_when_its_node_first_asks() {
        let graph = NodeGraph::default();
        graph.upsert_pod(("ns", "a"), "n1", || unreachable!("replaced before anybody asked"));
        put(&graph, pod("a", "n1"));
        graph.upsert_pod(("ns", "b"), "n2", || unreachable!("of another node"));
        graph.upsert_pod(("other", "c"), "n1", || unreachable!("of another namespace"));
        graph.upsert_pod(("ns", "d"), "", || unreachable!("of no node"));
        assert!(
            graph.reaches("n1", VertexKind::Secret, "ns", "pull")
                && graph.reaches("n1", VertexKind::Secret, "ns", "env")
        );
        assert!(graph.reaches("n2", VertexKind::Pod, "ns", "b"), "known without being read");
        put(&graph, pod("a", "n3"));
        assert!(
            !graph.reaches("n1", VertexKind::Secret, "ns", "pull")
                && graph.reaches("n3", VertexKind::Secret, "ns", "pull")
        );
        graph.upsert_pod(("ns", "a"), "", || unreachable!("of no node"));
        assert!(!graph.reaches("n3", VertexKind::Pod, "ns", "a"));
    }

    #[test]
    fn references_count_while_the_pod_exists() {
        let graph = NodeGraph::default();
        put(&graph, pod("a", "n1"));
        put(&graph, pod("b", "n1"));
        let volume = json!({"metadata": {"name": "pv"}, "spec": {
            "claimRef": {"namespace": "ns", "name": "claim"},
            "csi": {"nodeStageSecretRef": {"namespace": "kube-system", "name": "stage"}},
        }});
        graph.upsert_volume(&volume);
        let wanted = [
            (VertexKind::Secret, "ns", "pull"),
            (VertexKind::Secret, "ns", "env"),
            (VertexKind::Secret, "ns", "init"),
            (VertexKind::Secret, "ns", "vol"),
            (VertexKind::Secret, "ns", "proj"),
            (VertexKind::Secret, "ns", "csi"),
            (VertexKind::Secret, "kube-system", "stage"),
            (VertexKind::ConfigMap, "ns", "cm-init"),
            (VertexKind::ConfigMap, "ns", "cm-debug"),
            (VertexKind::ConfigMap, "ns", "cm-proj"),
            (VertexKind::Claim, "ns", "claim"),
            (VertexKind::Claim, "ns", "a-e"),
            (VertexKind::Volume, "", "pv"),
            (VertexKind::ServiceAccount, "ns", "sa"),
            (VertexKind::ResourceClaim, "ns", "gpu"),
            (VertexKind::Pod, "ns", "a"),
        ];
        let all = |graph: &NodeGraph, node: &str| wanted.iter().all(|(k, ns, n)| graph.reaches(node, *k, ns, n));
        let none = |graph: &NodeGraph, node: &str| !wanted.iter().any(|(k, ns, n)| graph.reaches(node, *k, ns, n));
        assert!(all(&graph, "n1"));
        assert!(none(&graph, "n2"));
        assert!(!graph.reaches("n1", VertexKind::Secret, "other", "pull"), "of another namespace");
        graph.retain(VertexKind::Pod, &HashSet::from([("ns", "a")]));
        assert!(!graph.reaches("n1", VertexKind::Pod, "ns", "b"));
        assert!(all(&graph, "n1"), "the other pod still needs them");
        graph.delete_pod("ns", "a");
        assert!(none(&graph, "n1"));
        assert!(graph.0.read().nodes.is_empty());
        graph.retain(VertexKind::Volume, &HashSet::new());
        assert!(graph.0.read().secret_volumes.is_empty());
    }

    #[test]
    fn a_mirror_pod_grants_no_access() {
        let graph = NodeGraph::default();
        let mut mirror = pod("m", "n1");
        mirror["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "x"});
        put(&graph, mirror);
        assert!(graph.reaches("n1", VertexKind::Pod, "ns", "m"));
        assert!(!graph.reaches("n1", VertexKind::Secret, "ns", "pull"));
        assert!(!graph.reaches("n1", VertexKind::ServiceAccount, "ns", "sa"));
    }
}
