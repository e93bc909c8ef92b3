//! The objects that `up` writes into a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use client::{Api, Client, raw};
use component_base::backoff::Backoff;
use component_helpers::nodes::CONTROL_PLANE;
use dev_description::{Manifest, NodeDescription};
use k8s_openapi::api::core::v1::{ConfigMap, Node, Taint};
use kube::api::{Patch, PatchParams};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::record::DevNode;

/// Has the [`NodeMarks`] of the last `up`, so that the next one leaves those of others alone.
const MARKS_ANNOTATION: &str = "coracle.io/dev-marks";
/// A manifest may wait for a definition or a webhook from another one.
const RETRY_LIMIT: Duration = Duration::from_secs(30);
const RETRY_FIRST: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(2);

#[derive(Default, PartialEq, Serialize, Deserialize)]
struct NodeMarks {
    labels: BTreeMap<String, String>,
    taints: BTreeSet<String>,
}

/// Gives a Node its labels and taints. A kubelet could not remove any, nor set a role.
pub(crate) async fn mark_node(client: &Client, node: &Node, description: &NodeDescription) -> anyhow::Result<()> {
    // The server sets this label if it finds none, and that write would replace the description's value.
    let has_role = node.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(CONTROL_PLANE));
    let awaits_role = description.is_server() && description.labels.contains_key(CONTROL_PLANE) && !has_role;
    ensure!(!awaits_role, "{} does not have its role yet", description.name);

    let wanted = NodeMarks { labels: description.labels.clone(), taints: description.taints.clone() };
    if let Some(patch) = patch_for_marks(node, &wanted)? {
        raw::send(client, "PATCH", &format!("/api/v1/nodes/{}", description.name), &patch).await?;
    }
    Ok(())
}

/// `None` if the Node has these marks, and none of an earlier description.
fn patch_for_marks(node: &Node, wanted: &NodeMarks) -> serde_json::Result<Option<Value>> {
    let noted = node.metadata.annotations.as_ref().and_then(|all| all.get(MARKS_ANNOTATION));
    let before: NodeMarks = noted.and_then(|text| apimachinery::json::from_str(text).ok()).unwrap_or_default();
    let mut taints = node.spec.as_ref().and_then(|spec| spec.taints.clone()).unwrap_or_default();

    let has_label = |(key, value)| node.metadata.labels.as_ref().and_then(|all| all.get(key)) == Some(value);
    let has_taint = |text: &String| taints.iter().any(|taint| format_taint(taint) == *text);
    if before == *wanted && wanted.labels.iter().all(has_label) && wanted.taints.iter().all(has_taint) {
        return Ok(None);
    }

    let mut labels: Map<String, Value> = before.labels.into_keys().map(|key| (key, Value::Null)).collect();
    labels.extend(wanted.labels.iter().map(|(key, value)| (key.clone(), value.as_str().into())));
    let replaced: Vec<Taint> = before.taints.union(&wanted.taints).filter_map(|text| parse_taint(text)).collect();
    taints.retain(|taint| !replaced.iter().any(|own| own.key == taint.key && own.effect == taint.effect));
    taints.extend(wanted.taints.iter().filter_map(|text| parse_taint(text)));

    let annotations = BTreeMap::from([(MARKS_ANNOTATION, serde_json::to_string(wanted)?)]);
    let metadata =
        json!({"resourceVersion": node.metadata.resource_version, "labels": labels, "annotations": annotations});
    Ok(Some(json!({"metadata": metadata, "spec": {"taints": taints}})))
}

fn format_taint(taint: &Taint) -> String {
    format!("{}={}:{}", taint.key, taint.value.as_deref().unwrap_or_default(), taint.effect)
}

fn parse_taint(text: &str) -> Option<Taint> {
    let (key, rest) = text.split_once('=')?;
    let (value, effect) = rest.split_once(':')?;
    Some(Taint { key: key.to_owned(), value: Some(value.to_owned()), effect: effect.to_owned(), time_added: None })
}

/// Takes a server out of the store's members.
pub(crate) async fn delete_member(client: &Client, node: &DevNode) -> anyhow::Result<()> {
    delete(client, &admin_api::paths::server_path(&node.name), &json!({})).await
}

/// The node has kept its pods for a next start. They go too, so that their controllers replace them at once.
pub(crate) async fn delete_node(client: &Client, node: &DevNode) -> anyhow::Result<()> {
    delete(client, &format!("/api/v1/nodes/{}", node.name), &json!({})).await?;

    let pods: Option<Value> =
        raw::get_object(client, &format!("/api/v1/pods?fieldSelector=spec.nodeName={}", node.name)).await?;
    for pod in pods.iter().filter_map(|list| list["items"].as_array()).flatten() {
        let [namespace, name] = ["namespace", "name"].map(|key| pod["metadata"][key].as_str().unwrap_or_default());
        delete(client, &format!("/api/v1/namespaces/{namespace}/pods/{name}"), &json!({"gracePeriodSeconds": 0}))
            .await?;
    }
    Ok(())
}

async fn delete(client: &Client, path: &str, options: &Value) -> anyhow::Result<()> {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
    let deadline = Instant::now() + RETRY_LIMIT;
    loop {
        match raw::send(client, "DELETE", path, options).await {
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(()),
            // The server that has left may have led, or have answered.
            Err(_) if Instant::now() < deadline => backoff.wait().await,
            outcome => return outcome.map(drop).with_context(|| format!("deleting {path}")),
        }
    }
}

pub(crate) async fn apply_manifests(client: &Client, manifests: &[Manifest]) -> anyhow::Result<()> {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
    let deadline = Instant::now() + RETRY_LIMIT;
    let mut waiting: Vec<&Manifest> = manifests.iter().collect();
    loop {
        let mut problems = String::new();
        for manifest in std::mem::take(&mut waiting) {
            if let Err(error) = addons::manifests::apply_once(client, &manifest.text).await {
                problems += &format!("\n  {}: {error}", manifest.name);
                waiting.push(manifest);
            }
        }
        if waiting.is_empty() {
            return Ok(());
        }

        ensure!(Instant::now() < deadline, "the cluster runs, but refuses manifests:{problems}");
        backoff.wait().await;
    }
}

/// See <https://github.com/kubernetes/enhancements/tree/master/keps/sig-cluster-lifecycle/generic/1755-communicating-a-local-registry>.
pub(crate) async fn announce_registry(client: &Client, port: u16) -> anyhow::Result<()> {
    const NAME: &str = "local-registry-hosting";
    let hosts = format!("host: \"localhost:{port}\"\nhostFromContainerRuntime: \"localhost:{port}\"\n");
    let announcement = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": { "name": NAME },
        "data": { "localRegistryHosting.v1": hosts },
    });
    let api = Api::<ConfigMap>::namespaced(client.clone(), "kube-public");
    api.patch(NAME, &PatchParams::apply("coracle-dev").force(), &Patch::Apply(announcement)).unread().await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_that_were_removed_by_hand_come_back() {
        let wanted =
            NodeMarks { labels: [("zone".into(), "a".into())].into(), taints: ["gpu=:NoSchedule".into()].into() };
        let patch = patch_for_marks(&Node::default(), &wanted).unwrap();
        let marked: Node = apimachinery::json::from_str(&patch.as_ref().unwrap().to_string()).unwrap();
        assert_eq!(patch_for_marks(&marked, &wanted).unwrap(), None);

        let mut without_label = marked.clone();
        without_label.metadata.labels = None;
        assert_eq!(patch_for_marks(&without_label, &wanted).unwrap(), patch);
        assert_eq!(patch_for_marks(&Node { spec: None, ..marked }, &wanted).unwrap(), patch);
    }
}
