//! Expands volumes: first on the controller, then on the node.

use csi::v1;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

use super::provisioner::bytes;
use super::{Sidecar, capability, each};

const PENDING: &str = "Waiting for user to (re-)start a pod to finish file system resize of volume on node.";

pub async fn look(sidecar: &Sidecar) -> anyhow::Result<()> {
    let claims = Api::<PersistentVolumeClaim>::all(sidecar.client.clone()).list(&ListParams::default()).await?;
    let volumes = Api::<PersistentVolume>::all(sidecar.client.clone()).list(&ListParams::default()).await?;
    each(&claims, async |claim| {
        let name = claim.spec.as_ref().and_then(|spec| spec.volume_name.clone()).unwrap_or_default();
        let volume = volumes.iter().find(|volume| volume.name_any() == name);
        let is_ours = |volume: &&PersistentVolume| {
            volume.spec.as_ref().and_then(|spec| spec.csi.as_ref()).is_some_and(|source| source.driver == sidecar.name)
        };
        match volume.filter(is_ours) {
            Some(volume) => resize(sidecar, claim, volume).await,
            None => Ok(()),
        }
    })
    .await
}

async fn resize(sidecar: &Sidecar, claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> anyhow::Result<()> {
    let wanted = claim.spec.clone().unwrap_or_default();
    let status = claim.status.clone().unwrap_or_default();
    let spec = volume.spec.clone().unwrap_or_default();
    let storage = |amounts: Option<
        std::collections::BTreeMap<String, k8s_openapi::apimachinery::pkg::api::resource::Quantity>,
    >| {
        amounts.and_then(|amounts| amounts.get("storage").map(|quantity| quantity.0.clone())).unwrap_or_default()
    };
    let asked = storage(wanted.resources.and_then(|resources| resources.requests));
    let has = storage(status.capacity);
    let progress = status.allocated_resource_statuses.and_then(|all| all.get("storage").cloned());
    // Without a capacity, the claim is not bound. After the controller's part, the node continues.
    if has.is_empty() || bytes(&asked)? <= bytes(&has)? || progress.is_some_and(|at| at.starts_with("Node")) {
        return Ok(());
    }
    tell(
        sidecar,
        claim,
        "Resizing",
        "",
        json!({ "allocatedResources": { "storage": asked },
        "allocatedResourceStatuses": { "storage": "ControllerResizeInProgress" } }),
    )
    .await?;
    let request = v1::ControllerExpandVolumeRequest {
        volume_id: spec.csi.map(|source| source.volume_handle).unwrap_or_default(),
        capacity_range: Some(v1::CapacityRange { required_bytes: bytes(&asked)?, limit_bytes: 0 }),
        volume_capability: Some(capability(spec.volume_mode.as_deref(), &spec.access_modes.unwrap_or_default())),
        ..Default::default()
    };
    let answer =
        sidecar.call(async |mut driver| driver.controller_expand_volume(request).await, |answer| answer).await?;
    let grown = json!({ "spec": { "capacity": { "storage": asked } } });
    let volumes: Api<PersistentVolume> = Api::all(sidecar.client.clone());
    volumes.patch(&volume.name_any(), &PatchParams::default(), &Patch::Merge(&grown)).await?;
    if answer.node_expansion_required {
        let pending = json!({ "allocatedResourceStatuses": { "storage": "NodeResizePending" } });
        return tell(sidecar, claim, "FileSystemResizePending", PENDING, pending).await;
    }
    let done = json!({ "capacity": { "storage": asked }, "conditions": [], "allocatedResourceStatuses": null });
    patch(sidecar, claim, done).await
}

/// Updates the claim's status and sets a condition.
async fn tell(
    sidecar: &Sidecar,
    claim: &PersistentVolumeClaim,
    condition: &str,
    message: &str,
    mut status: Value,
) -> anyhow::Result<()> {
    let claims: Api<PersistentVolumeClaim> =
        Api::namespaced(sidecar.client.clone(), &claim.namespace().unwrap_or_default());
    let live = claims.get(&claim.name_any()).await?.status.unwrap_or_default();
    let mut conditions =
        json!(live.conditions.unwrap_or_default().iter().filter(|one| one.type_ != condition).collect::<Vec<_>>());
    let now = k8s_openapi::jiff::Timestamp::now().to_string();
    let one = json!({ "type": condition, "status": "True", "lastTransitionTime": now, "message": message });
    conditions.as_array_mut().into_iter().for_each(|all| all.push(one.clone()));
    status["conditions"] = conditions;
    patch(sidecar, claim, status).await
}

async fn patch(sidecar: &Sidecar, claim: &PersistentVolumeClaim, status: Value) -> anyhow::Result<()> {
    let claims: Api<PersistentVolumeClaim> =
        Api::namespaced(sidecar.client.clone(), &claim.namespace().unwrap_or_default());
    let patch = json!({ "status": status });
    Ok(claims.patch_status(&claim.name_any(), &PatchParams::default(), &Patch::Merge(&patch)).await.map(drop)?)
}
