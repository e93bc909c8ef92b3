//! Deletes a pod after its status has got the reason.

use client::{Api, Cached as _};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::{Value, json};

use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, Error, delete_uid, ignore_not_found};

/// Patches the status of a pod, and deletes it. One that cannot take the patch, for example for its size, goes all the same.
pub async fn mark_and_delete(
    context: &ControllerContext,
    pod: &SlimPod,
    status: Option<Value>,
    grace_period_seconds: Option<u32>,
) -> Result<(), Error> {
    let api: Api<Pod> = Api::namespaced(context.client.clone(), &pod.namespace);
    if let Some(status) = status {
        let patch = json!({ "metadata": { "uid": pod.uid }, "status": status });
        let written = api.patch_status(pod.name(), &PatchParams::default(), &Patch::Strategic(&patch)).unread().await;
        match ignore_not_found(written).map_err(Error::from) {
            Err(error) if error.is_refusal() => tracing::debug!(%error, "deleting a pod without its last status"),
            marked => marked?,
        }
    }

    let parameters = DeleteParams { grace_period_seconds, ..delete_uid(&pod.uid) };
    Ok(ignore_not_found(api.delete(pod.name(), &parameters).await)?)
}
