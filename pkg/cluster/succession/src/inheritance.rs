//! The labels and taints that a node passes on to the one that replaces it.
//!
//! A reset and a recovery delete the Nodes of machines that may return. A ConfigMap keeps their labels and taints until then.

use client::{Api, Cached as _, Client, Informers, WatchScope};
use component_base::Shutdown;
use component_base::task::supervise;
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::{Value, json};

/// Kubernetes and Coracle describe the machine and its state with the keys of these domains.
const SYSTEM_DOMAINS: [&str; 4] = ["kubernetes.io", "k8s.io", "coracle.io", "coracle.dev"];
const SERVER_ROLES: [&str; 3] = ["control-plane", "master", "etcd"];
/// These labels describe a machine, so no other one inherits them.
const OF_MACHINE: [&str; 2] = ["topology.kubernetes.io/", "node.kubernetes.io/"];
const NAMESPACE: &str = "kube-system";
/// The ConfigMap with the remains of deleted Nodes, by name.
const DELETED_NODES: &str = "coracle-deleted-nodes";

/// Keeps the labels and taints of a Node that is about to be deleted.
pub(crate) async fn remember(client: &Client, node: &Node) -> kube::Result<()> {
    let Some(remains) = remains_of(node) else { return Ok(()) };
    let mut empty = ConfigMap::default();
    empty.metadata.name = Some(DELETED_NODES.to_owned());
    match Api::<ConfigMap>::namespaced(client.clone(), NAMESPACE).create(&PostParams::default(), &empty).await {
        Err(kube::Error::Api(status)) if status.code == 409 => {}
        created => drop(created?),
    }
    set_remains(client, node.name(), Some(remains.to_string())).await
}

async fn set_remains(client: &Client, node: &str, remains: Option<String>) -> kube::Result<()> {
    let patch = Patch::Merge(json!({"data": {node: remains}}));
    let maps = Api::<ConfigMap>::namespaced(client.clone(), NAMESPACE);
    maps.patch(DELETED_NODES, &PatchParams::default(), &patch).unread().await
}

/// Gives deleted Nodes their labels and taints when they return, until the shutdown.
pub(crate) fn start(client: Client, shutdown: &Shutdown) {
    let informers = Informers::new(client, shutdown.clone());
    supervise("returning nodes", shutdown, move || follow(informers.clone()));
}

async fn follow(informers: Informers) -> kube::Result<()> {
    let mut changes = informers.get::<ConfigMap>(WatchScope::object(NAMESPACE, DELETED_NODES)).subscribe();
    let mut deleted: Vec<Node> = Vec::new();
    loop {
        let change = tokio::select! {
            change = changes.next() => change,
            Err(error) = try_join_all(deleted.iter().map(|old| await_return(&informers, old))) => return Err(error),
        };
        let Some(change) = change else { return Ok(()) };
        let texts = change.new.and_then(|map| map.data.clone()).unwrap_or_default();
        deleted = texts.values().filter_map(|text| apimachinery::json::from_str(text).ok()).collect();
    }
}

async fn await_return(informers: &Informers, old: &Node) -> kube::Result<()> {
    let mut changes = informers.get::<Node>(WatchScope::object("", old.name())).subscribe();
    while let Some(change) = changes.next().await {
        if change.new.is_some_and(|new| new.metadata.uid != old.metadata.uid) {
            hand_over(informers.client(), old, old.name()).await?;
            return set_remains(informers.client(), old.name(), None).await;
        }
    }
    Ok(())
}

pub async fn hand_over(client: &Client, old: &Node, new: &str) -> kube::Result<()> {
    let nodes = Api::<Node>::all(client.clone());
    // The new node writes its status at any time.
    for attempts_left in (0..5).rev() {
        let patch = Patch::Merge(inheritance(old, &nodes.get(new).await?));
        match nodes.patch(new, &PatchParams::default(), &patch).unread().await {
            Err(kube::Error::Api(status)) if status.code == 409 && attempts_left > 0 => {}
            patched => return patched,
        }
    }
    Ok(())
}

fn is_of_administrator(key: &str) -> bool {
    match key.split_once('/') {
        Some(("node-role.kubernetes.io", role)) => !SERVER_ROLES.contains(&role),
        Some(("node-restriction.kubernetes.io", _)) | None => true,
        Some((domain, _)) => !SYSTEM_DOMAINS.iter().any(|system| domain.ends_with(system)),
    }
}

/// A patch for `new`, whose own values win.
fn inheritance(old: &Node, new: &Node) -> Value {
    let mut labels = old.metadata.labels.clone().unwrap_or_default();
    if old.name() == new.name() {
        labels.retain(|key, _| is_of_administrator(key) || OF_MACHINE.iter().any(|prefix| key.starts_with(prefix)));
    } else {
        labels.retain(|key, value| is_of_administrator(key) && value != old.name());
    }
    labels.extend(new.metadata.labels.clone().unwrap_or_default());

    let taints_of = |node: &Node| node.spec.as_ref().and_then(|spec| spec.taints.clone()).unwrap_or_default();
    let mut taints = taints_of(new);
    for taint in taints_of(old) {
        let is_chosen = is_of_administrator(&taint.key) || taint.key.starts_with("node-role.kubernetes.io/");
        if is_chosen && !taints.iter().any(|own| own.key == taint.key && own.effect == taint.effect) {
            taints.push(taint);
        }
    }
    json!({"metadata": {"labels": labels, "resourceVersion": new.metadata.resource_version}, "spec": {"taints": taints}})
}

/// A Node with only what this one would get back. `None` if that is nothing.
fn remains_of(node: &Node) -> Option<Value> {
    let mut bare = Node::default();
    bare.metadata.name.clone_from(&node.metadata.name);
    let mut remains = inheritance(node, &bare);
    if remains["metadata"]["labels"] == json!({}) && remains["spec"]["taints"] == json!([]) {
        return None;
    }
    remains["metadata"] =
        json!({"name": node.name(), "uid": node.metadata.uid, "labels": remains["metadata"]["labels"]});
    Some(remains)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_administrators_choices_pass_on() {
        let taint = |key: &str| json!({"key": key, "effect": "NoSchedule"});
        let labels = json!({"disk": "ssd", "rack": "1", "kubernetes.io/arch": "arm64", "example.com/node": "old",
            "node-role.kubernetes.io/control-plane": "true"});
        let taints = [taint("gpu"), taint("node.kubernetes.io/unreachable")];
        let old = json!({"metadata": {"name": "old", "labels": labels}, "spec": {"taints": taints}});
        let new = json!({"metadata": {"labels": {"rack": "2"}}});

        let patch = inheritance(&serde_json::from_value(old).unwrap(), &serde_json::from_value(new).unwrap());
        assert_eq!(patch["metadata"]["labels"], json!({"disk": "ssd", "rack": "2"}));
        assert_eq!(patch["spec"]["taints"], json!([taint("gpu")]));
    }

    #[test]
    fn a_node_that_returns_also_keeps_the_labels_of_its_machine() {
        let node = |labels: &Value| -> Node {
            serde_json::from_value(json!({"metadata": {"name": "a", "uid": "1", "labels": labels}})).unwrap()
        };
        let labels = json!({"disk": "fast", "example.com/node": "a", "topology.kubernetes.io/zone": "west"});
        let remains: Node = serde_json::from_value(remains_of(&node(&labels)).unwrap()).unwrap();
        assert_eq!(inheritance(&remains, &node(&json!({})))["metadata"]["labels"], labels);
        assert_eq!(remains_of(&node(&json!({"node-role.kubernetes.io/control-plane": "true"}))), None);
    }
}
