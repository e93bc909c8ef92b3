//! Creates and deletes the volumes of this driver's claims.

use anyhow::Context as _;
use csi::v1;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use super::{Sidecar, capability, each};

const ASKED: &str = "volume.kubernetes.io/storage-provisioner";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
const FINALIZER: &str = "external-provisioner.volume.kubernetes.io/finalizer";

pub async fn look(sidecar: &Sidecar) -> anyhow::Result<()> {
    let list = ListParams::default();
    let classes = Api::<StorageClass>::all(sidecar.client.clone()).list(&list).await?;
    let claims = Api::<PersistentVolumeClaim>::all(sidecar.client.clone()).list(&list).await?;
    let volumes = Api::<PersistentVolume>::all(sidecar.client.clone()).list(&list).await?;
    let asked = claims.iter().filter_map(|claim| {
        let is_asked = claim.annotations().get(ASKED) == Some(&sidecar.name);
        let spec =
            claim.spec.as_ref().filter(|spec| is_asked && spec.volume_name.as_deref().is_none_or(str::is_empty))?;
        let class = classes.iter().find(|class| Some(class.name_any()) == spec.storage_class_name)?;
        let waits = class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer");
        (!waits || claim.annotations().contains_key(SELECTED_NODE)).then_some((claim, class))
    });
    let made = each(asked, async |(claim, class)| provision(sidecar, claim, class).await).await;
    let released = volumes.iter().filter(|volume| {
        let is_ours = volume.annotations().get(PROVISIONED_BY) == Some(&sidecar.name);
        let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
        let fate = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
        is_ours && phase == Some("Released") && fate == Some("Delete")
    });
    made.and(each(released, async |volume| delete(sidecar, volume).await).await)
}

async fn provision(sidecar: &Sidecar, claim: &PersistentVolumeClaim, class: &StorageClass) -> anyhow::Result<()> {
    let name = format!("pvc-{}", claim.uid().unwrap_or_default());
    let spec = claim.spec.clone().unwrap_or_default();
    let modes = spec.access_modes.clone().unwrap_or_default();
    let request = spec.resources.and_then(|resources| resources.requests?.get("storage").cloned());
    let asked = request.map(|quantity| quantity.0).unwrap_or_default();
    let required_bytes = bytes(&asked)?;
    let mut parameters = class.parameters.clone().unwrap_or_default();
    parameters.retain(|key, _| !key.starts_with("csi.storage.k8s.io/"));
    let facts = [
        ("pvc/name", claim.name_any()),
        ("pvc/namespace", claim.namespace().unwrap_or_default()),
        ("pv/name", name.clone()),
    ];
    parameters.extend(facts.map(|(key, value)| (format!("csi.storage.k8s.io/{key}"), value)));
    let request = v1::CreateVolumeRequest {
        name: name.clone(),
        capacity_range: Some(v1::CapacityRange { required_bytes, limit_bytes: 0 }),
        volume_capabilities: vec![capability(spec.volume_mode.as_deref(), &modes)],
        parameters,
        ..Default::default()
    };
    let made = sidecar.call(async |mut driver| driver.create_volume(request).await, |answer| answer.volume).await?;
    let made = made.context("the driver made nothing")?;
    let size = if made.capacity_bytes == required_bytes { asked } else { made.capacity_bytes.to_string() };
    let metadata = json!({ "name": name, "finalizers": [FINALIZER], "annotations": { PROVISIONED_BY: sidecar.name } });
    let volume = json!({ "metadata": metadata, "spec": {
        "accessModes": modes, "volumeMode": spec.volume_mode, "storageClassName": class.name_any(),
        "capacity": { "storage": size }, "mountOptions": class.mount_options,
        "persistentVolumeReclaimPolicy": class.reclaim_policy,
        "claimRef": { "apiVersion": "v1", "kind": "PersistentVolumeClaim", "name": claim.name_any(),
            "namespace": claim.namespace(), "uid": claim.uid(), "resourceVersion": claim.resource_version() },
        "csi": { "driver": sidecar.name, "volumeHandle": made.volume_id, "volumeAttributes": made.volume_context },
    }});
    let volume: PersistentVolume = serde_json::from_value(volume)?;
    match Api::all(sidecar.client.clone()).create(&PostParams::default(), &volume).await {
        // The volume exists, but the claim is not bound yet.
        Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" => Ok(()),
        outcome => Ok(outcome.map(drop)?),
    }
}

/// Parses a quantity in the notations that test claims use, in bytes.
pub fn bytes(quantity: &str) -> anyhow::Result<i64> {
    let units = [("Ki", 10), ("Mi", 20), ("Gi", 30)];
    let found = units.iter().find_map(|(unit, shift)| Some((quantity.strip_suffix(unit)?, *shift)));
    let (number, shift) = found.unwrap_or((quantity, 0));
    Ok(number.parse::<i64>().with_context(|| format!("size {quantity:?}"))? << shift)
}

async fn delete(sidecar: &Sidecar, volume: &PersistentVolume) -> anyhow::Result<()> {
    // As the real provisioner does: the attacher needs the volume's object until it has detached the volume.
    let attachments: Api<k8s_openapi::api::storage::v1::VolumeAttachment> = Api::all(sidecar.client.clone());
    let attachments = attachments.list(&kube::api::ListParams::default()).await?;
    let is_attached = attachments.iter().any(|one| one.spec.source.persistent_volume_name == volume.metadata.name);
    anyhow::ensure!(!is_attached, "{} is still attached", volume.name_any());
    let spec: PersistentVolumeSpec = volume.spec.clone().unwrap_or_default();
    let request = v1::DeleteVolumeRequest {
        volume_id: spec.csi.map(|source| source.volume_handle).unwrap_or_default(),
        ..Default::default()
    };
    sidecar.call(async |mut driver| driver.delete_volume(request).await, drop).await?;
    let volumes: Api<PersistentVolume> = Api::all(sidecar.client.clone());
    let name = volume.name_any();
    volumes.delete(&name, &DeleteParams::default()).await?;
    let left: Vec<_> = volume.finalizers().iter().filter(|finalizer| *finalizer != FINALIZER).collect();
    let patch = json!({ "metadata": { "finalizers": left } });
    match volumes.patch(&name, &PatchParams::default(), &Patch::Merge(&patch)).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        outcome => Ok(outcome.map(drop)?),
    }
}
