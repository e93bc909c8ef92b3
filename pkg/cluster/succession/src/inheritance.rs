//! The labels and taints that a node passes on to the one that replaces it.

use client::{Api, Cached as _, Client};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

/// Kubernetes and Coracle describe the machine and its state with the keys of these domains.
const SYSTEM_DOMAINS: [&str; 4] = ["kubernetes.io", "k8s.io", "coracle.io", "coracle.dev"];
const SERVER_ROLES: [&str; 3] = ["control-plane", "master", "etcd"];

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
    labels.retain(|key, value| is_of_administrator(key) && value != old.name());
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
}
