//! Attaches volumes to nodes according to VolumeAttachments.

use csi::v1;
use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::api::storage::v1::{CSINode, VolumeAttachment};
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

use super::{Sidecar, capability, each};

pub async fn look(sidecar: &Sidecar) -> anyhow::Result<()> {
    let all = Api::<VolumeAttachment>::all(sidecar.client.clone()).list(&ListParams::default()).await?;
    let ours = all.iter().filter(|one| one.spec.attacher == sidecar.name);
    each(ours, async |one| {
        let is_attached = one.status.as_ref().is_some_and(|status| status.attached);
        match one.metadata.deletion_timestamp {
            Some(_) if one.finalizers().contains(&finalizer(sidecar)) => detach(sidecar, one).await,
            None if !is_attached => attach(sidecar, one).await,
            _ => Ok(()),
        }
    })
    .await
}

fn finalizer(sidecar: &Sidecar) -> String {
    format!("external-attacher/{}", sidecar.name.replace('.', "-"))
}

async fn patch(sidecar: &Sidecar, one: &VolumeAttachment, patch: Value) -> anyhow::Result<()> {
    let all: Api<VolumeAttachment> = Api::all(sidecar.client.clone());
    Ok(all.patch(&one.name_any(), &PatchParams::default(), &Patch::Merge(&patch)).await.map(drop)?)
}

async fn tell(sidecar: &Sidecar, one: &VolumeAttachment, status: Value) -> anyhow::Result<()> {
    let all: Api<VolumeAttachment> = Api::all(sidecar.client.clone());
    let patch = json!({ "status": status });
    Ok(all.patch_status(&one.name_any(), &PatchParams::default(), &Patch::Merge(&patch)).await.map(drop)?)
}

/// Returns the driver's IDs of volume and node, and the volume.
async fn names(sidecar: &Sidecar, one: &VolumeAttachment) -> anyhow::Result<(String, String, PersistentVolume)> {
    let volume = one.spec.source.persistent_volume_name.clone().unwrap_or_default();
    let volume = Api::<PersistentVolume>::all(sidecar.client.clone()).get(&volume).await?;
    let handle = volume.spec.as_ref().and_then(|spec| Some(spec.csi.as_ref()?.volume_handle.clone()));
    let node = Api::<CSINode>::all(sidecar.client.clone()).get(&one.spec.node_name).await?;
    let id = node.spec.drivers.iter().find(|driver| driver.name == sidecar.name).map(|driver| driver.node_id.clone());
    Ok((handle.unwrap_or_default(), id.unwrap_or_default(), volume))
}

async fn attach(sidecar: &Sidecar, one: &VolumeAttachment) -> anyhow::Result<()> {
    if !one.finalizers().contains(&finalizer(sidecar)) {
        patch(sidecar, one, json!({ "metadata": { "finalizers": [finalizer(sidecar)] } })).await?;
    }
    let (volume_id, node_id, volume) = names(sidecar, one).await?;
    let spec = volume.spec.unwrap_or_default();
    let request = v1::ControllerPublishVolumeRequest {
        volume_id,
        node_id,
        volume_capability: Some(capability(spec.volume_mode.as_deref(), &spec.access_modes.unwrap_or_default())),
        volume_context: spec.csi.and_then(|source| source.volume_attributes).unwrap_or_default(),
        ..Default::default()
    };
    let attached =
        sidecar.call(async |mut driver| driver.controller_publish_volume(request).await, |a| a.publish_context);
    match attached.await {
        Ok(context) => {
            tell(sidecar, one, json!({ "attached": true, "attachmentMetadata": context, "attachError": null })).await
        }
        Err(error) => {
            let fault =
                json!({ "message": error.to_string(), "time": k8s_openapi::jiff::Timestamp::now().to_string() });
            tell(sidecar, one, json!({ "attached": false, "attachError": fault })).await?;
            Err(error.into())
        }
    }
}

async fn detach(sidecar: &Sidecar, one: &VolumeAttachment) -> anyhow::Result<()> {
    let (volume_id, node_id, _) = names(sidecar, one).await?;
    let request = v1::ControllerUnpublishVolumeRequest { volume_id, node_id, ..Default::default() };
    sidecar.call(async |mut driver| driver.controller_unpublish_volume(request).await, drop).await?;
    tell(sidecar, one, json!({ "attached": false, "attachmentMetadata": null })).await?;
    let left: Vec<_> = one.finalizers().iter().filter(|one| **one != finalizer(sidecar)).collect();
    patch(sidecar, one, json!({ "metadata": { "finalizers": left } })).await
}
