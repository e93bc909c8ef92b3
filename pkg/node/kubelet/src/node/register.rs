//! Creates the Node object, or updates an existing one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::tree::typed;
use client::Api;
use component_base::backoff::Backoff;
use k8s_openapi::api::core::v1::{Node, Taint};
use kube::api::{Patch, PatchParams, PostParams};
use kubelet_base::failures::in_time;
use kubelet_base::warn_once;
use kubelet_images::containerd::runtimes::LABEL_PREFIX;
use serde_json::{Value, json};

use super::status;
use crate::config::Config;
use crate::kubelet::Kubelet;

const RETRY_FIRST: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(3);

/// Retries until it succeeds.
pub async fn run(client: &client::Client, kubelet: &Arc<Kubelet>) {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
    loop {
        match register(client, kubelet).await {
            Ok(()) => {
                tracing::info!(node = kubelet.config.node_name, "node registered");
                return;
            }
            Err(error) => warn_once!((), error, "cannot register node, retrying"),
        }
        backoff.wait().await;
    }
}

async fn register(client: &client::Client, kubelet: &Arc<Kubelet>) -> Result<(), kube::Error> {
    let nodes: Api<Node> = Api::all(client.clone());
    let config = &kubelet.config;
    let status = status::compute(kubelet, &status::ReportedConditions::default()).await;
    let node = json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": config.node_name, "labels": labels(config), "annotations": annotations(config)},
        "spec": {"taints": taints(config), "providerID": config.cloud.provider_id},
        "status": status,
    });
    let typed: Node = typed(&node).map_err(kube::Error::SerdeError)?;
    match in_time(nodes.create(&PostParams::default(), &typed)).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.code == 409 => in_time(update(&nodes, config)).await,
        Err(error) => Err(error),
    }
}

/// Restores the labels that the kubelet owns. All other labels, and taints, are up to the cluster.
async fn update(nodes: &Api<Node>, config: &Config) -> Result<(), kube::Error> {
    let existing = nodes.get(&config.node_name).await?;
    let present = existing.metadata.labels.unwrap_or_default();
    let wanted = labels(config);
    let removed = present.keys().filter(|key| key.starts_with(LABEL_PREFIX) && !wanted.contains_key(*key));
    let mut labels: BTreeMap<_, _> = removed.map(|key| (key, None)).collect();
    labels.extend(
        wanted.iter().filter(|(key, value)| present.get(*key) != Some(value)).map(|(key, value)| (key, Some(value))),
    );
    let mut annotations = annotations(config);
    annotations
        .retain(|key, value| existing.metadata.annotations.as_ref().and_then(|all| all.get(*key)) != Some(value));
    let has_id = existing.spec.is_some_and(|spec| spec.provider_id.is_some());
    let provider_id = config.cloud.provider_id.as_ref().filter(|_| !has_id);
    if labels.is_empty() && annotations.is_empty() && provider_id.is_none() {
        return Ok(());
    }
    let mut patch: Value = json!({"metadata": {"labels": labels, "annotations": annotations}});
    if let Some(id) = provider_id {
        patch["spec"] = json!({"providerID": id});
    }
    nodes.patch(&config.node_name, &PatchParams::default(), &Patch::Merge(&patch)).unread().await
}

/// Only pods that tolerate it run on a node before its cloud's controller has initialised it.
fn taints(config: &Config) -> Vec<Taint> {
    let uninitialized = Taint {
        key: "node.cloudprovider.kubernetes.io/uninitialized".to_owned(),
        value: Some("true".to_owned()),
        effect: "NoSchedule".to_owned(),
        time_added: None,
    };
    let is_missing = config.cloud.is_external && config.node_taints.iter().all(|taint| taint.key != uninitialized.key);
    config.node_taints.iter().cloned().chain(is_missing.then_some(uninitialized)).collect()
}

fn annotations(config: &Config) -> BTreeMap<&'static str, String> {
    let addresses: Vec<String> = config.node_ips.iter().map(ToString::to_string).collect();
    let is_told = config.cloud.is_external && config.cloud.has_chosen_addresses;
    is_told.then(|| ("alpha.kubernetes.io/provided-node-ip", addresses.join(","))).into_iter().collect()
}

/// Whether a node may set this label itself. In Kubernetes' own namespace the server allows only a few, so that a node
/// cannot attract workloads. Control plane roles are set by whoever runs the control plane.
fn may_set(label: &str) -> bool {
    const ALLOWED: [&str; 13] = [
        "kubernetes.io/hostname",
        "kubernetes.io/os",
        "kubernetes.io/arch",
        "kubernetes.io/instance-type",
        "beta.kubernetes.io/os",
        "beta.kubernetes.io/arch",
        "beta.kubernetes.io/instance-type",
        "node.kubernetes.io/instance-type",
        "node.kubernetes.io/windows-build",
        "topology.kubernetes.io/zone",
        "topology.kubernetes.io/region",
        "failure-domain.beta.kubernetes.io/zone",
        "failure-domain.beta.kubernetes.io/region",
    ];
    let Some((namespace, _)) = label.split_once('/') else {
        return true;
    };
    let ends = |domain: &str| namespace == domain || namespace.ends_with(&format!(".{domain}"));
    let kubernetes = ends("kubernetes.io") || ends("k8s.io");
    !kubernetes || ALLOWED.contains(&label) || ends("kubelet.kubernetes.io") || ends("node.kubernetes.io")
}

fn labels(config: &Config) -> BTreeMap<String, String> {
    let arch = component_base::version::architecture();
    let own = [
        ("kubernetes.io/hostname", config.node_name.as_str()),
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/arch", arch),
        ("beta.kubernetes.io/os", "linux"),
        ("beta.kubernetes.io/arch", arch),
    ];
    let mut labels: BTreeMap<_, _> = own.into_iter().map(|(k, v)| (k.to_owned(), v.to_owned())).collect();
    let (own, refused): (Vec<_>, Vec<_>) = config.node_labels.clone().into_iter().partition(|(key, _)| may_set(key));
    if !refused.is_empty() {
        tracing::debug!(?refused, "ignoring labels that a node may not set itself");
    }
    labels.extend(own);
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_does_not_give_itself_a_role() {
        for good in
            ["a", "example.com/x", "kubernetes.io/os", "node.kubernetes.io/instance-type", "x.kubelet.kubernetes.io/y"]
        {
            assert!(may_set(good), "{good}");
        }
        for bad in ["node-role.kubernetes.io/control-plane", "node-restriction.kubernetes.io/x", "foo.k8s.io/x"] {
            assert!(!may_set(bad), "{bad}");
        }
    }
}
