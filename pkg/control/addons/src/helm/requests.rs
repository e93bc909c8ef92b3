//! Requests about a HelmChart and its release.

use apimachinery::meta::ObjectExt as _;
use client::{Client, raw};
use serde_json::{Value, json};

use super::chart::{FINALIZER, HelmChart, MANAGED_BY, MANAGER};

pub const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";

/// A write that finds its object changed or gone needs no second attempt: that change wakes the loop.
pub fn unless_outdated(outcome: Result<Value, kube::Error>) -> Result<(), kube::Error> {
    match outcome {
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
        outcome => outcome.map(drop),
    }
}

pub fn path_of(chart: &HelmChart) -> String {
    format!("/apis/helm.cattle.io/v1/namespaces/{}/helmcharts/{}", chart.metadata.namespace, chart.metadata.name)
}

pub async fn set_finalizer(client: &Client, chart: &HelmChart, is_wanted: bool) -> Result<(), kube::Error> {
    let others = chart.metadata.finalizers.iter().map(String::as_str).filter(|one| *one != FINALIZER);
    let finalizers: Vec<_> = others.chain(is_wanted.then_some(FINALIZER)).collect();
    let mut metadata = json!({"finalizers": finalizers});
    if is_wanted {
        // Another controller would claim the chart too.
        metadata["annotations"] = json!({MANAGED_BY: MANAGER});
    }
    patch_metadata(client, chart, metadata).await
}

pub async fn patch_metadata(client: &Client, chart: &HelmChart, mut metadata: Value) -> Result<(), kube::Error> {
    metadata["resourceVersion"] = chart.metadata.resource_version.as_str().into();
    let patch = json!({"metadata": metadata});
    unless_outdated(raw::send(client, "PATCH", &path_of(chart), &patch).await)
}

/// Whether an uninstall could delete claims. Those of StatefulSets and operators do not name the release, so all claims in
/// its namespace count.
pub async fn has_claims(client: &Client, chart: &HelmChart) -> Result<bool, kube::Error> {
    let list = raw::get(client, "/api/v1/persistentvolumeclaims").await?;
    let list = apimachinery::tree::parse_text(&list).map_err(kube::Error::SerdeError)?;

    Ok(list.array_at("items").iter().any(|claim| {
        claim.namespace() == chart.target_namespace()
            || claim["metadata"]["annotations"]["meta.helm.sh/release-name"] == chart.metadata.name.as_str()
    }))
}
