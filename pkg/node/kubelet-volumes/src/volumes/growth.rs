//! Volumes that have grown beyond the size recorded in their claims.

use client::Api;
use client::EventType::Normal;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::{Patch, PatchParams};
use kubelet_base::resources;
use serde_json::json;

use super::{FailedStep, SetUpRequest, VolumeFailure, VolumeSpec};

/// The conditions about resizing, which are removed from a claim when its volume has grown.
const CONDITIONS: [&str; 4] = ["FileSystemResizePending", "Resizing", "ControllerResizeError", "NodeResizeError"];

/// The size to grow to, if the volume is larger than recorded in the claim. It can be less than the volume's, after the
/// user has lowered a request that the node could not meet.
pub fn size(spec: &VolumeSpec<'_>) -> Option<Quantity> {
    let size = spec.persistent_spec()?.capacity.as_ref()?.get("storage")?;
    size_for(&spec.persistent.as_ref()?.claim, size)
}

fn size_for(claim: &PersistentVolumeClaim, size: &Quantity) -> Option<Quantity> {
    let told = claim.status.as_ref()?.capacity.as_ref()?.get("storage")?;
    let allocated = claim.status.as_ref()?.allocated_resources.as_ref().and_then(|all| all.get("storage"));
    let allocated = allocated.filter(|allocated| resources::whole(allocated) < resources::whole(size));
    Some(allocated.unwrap_or(size)).filter(|size| resources::whole(size) > resources::whole(told)).cloned()
}

/// Records the new size in the claim, and reports it in Events of the claim and the pod.
pub async fn tell(request: &SetUpRequest<'_>, size: &Quantity) -> Result<(), VolumeFailure> {
    let spec = request.spec;
    let context = request.context;
    let Some((persistent, api)) = spec.persistent.as_ref().zip(context.objects.client()) else { return Ok(()) };
    let claim = &persistent.claim;
    let conditions = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let conditions: Vec<_> = conditions.filter(|c| !CONDITIONS.contains(&c.type_.as_str())).collect();
    let patch = json!({"status": {"capacity": {"storage": size}, "conditions": conditions,
        "allocatedResourceStatuses": {"storage": null}}});
    let claims: Api<PersistentVolumeClaim> =
        Api::namespaced(api.clone(), claim.metadata.namespace.as_deref().unwrap_or_default());
    let name = claim.metadata.name.as_deref().unwrap_or_default();
    let told = claims.patch_status(name, &PatchParams::default(), &Patch::Merge(&patch)).await;
    told.map_err(VolumeFailure::at(FailedStep::NodeExpand))?;
    let node = (context.node)().map(|node| node.name).unwrap_or_default();
    let message = format!("MountVolume.NodeExpandVolume succeeded for volume \"{}\" {node}", spec.name());
    context.events.pod(context.pod, Normal, "FileSystemResizeSuccessful", &message);
    context.events.about(client::recorder::reference(&**claim), Normal, "FileSystemResizeSuccessful", &message);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lowered_request_counts_instead_of_the_volumes_size() {
        for (allocated, want) in [("9Gi", Some("9Gi")), ("4Gi", Some("4Gi")), ("1Gi", None)] {
            let status = json!({"capacity": {"storage": "1Gi"}, "allocatedResources": {"storage": allocated}});
            let claim = serde_json::from_value(json!({"status": status})).expect("a claim");
            assert_eq!(size_for(&claim, &Quantity("9Gi".into())).map(|size| size.0).as_deref(), want);
        }
    }
}
