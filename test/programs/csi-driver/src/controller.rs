//! The controller service: volumes, attachments and snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use csi::v1::controller_service_capability::rpc::Type as Rpc;
use csi::v1::controller_service_capability::{self, Type};
use csi::v1::volume_capability::AccessType;
use csi::v1::volume_capability::access_mode::Mode;
use csi::v1::volume_content_source::Type as From;
use csi::v1::{self, controller_server};
use tonic::{Request, Response, Status};

use crate::calls::Calls;
use crate::store::{About, Store, now};

/// Tells the node that the volume is attached to it.
pub const ATTACHED_TO: &str = "attached-to";
/// The claim's name, which provisioners pass on request.
const CLAIM: &str = "csi.storage.k8s.io/pvc/name";
const SMALLEST: i64 = 1 << 20;

pub struct Controller {
    pub calls: Arc<Calls>,
    pub volumes: Store,
    pub snapshots: Store,
}

pub fn is_device(capability: Option<&v1::VolumeCapability>) -> bool {
    matches!(capability.and_then(|capability| capability.access_type.as_ref()), Some(AccessType::Block(_)))
}

/// Returns whether several nodes may use the volume.
fn is_for_many(capability: Option<&v1::VolumeCapability>) -> bool {
    let mode = capability.and_then(|capability| capability.access_mode).unwrap_or_default().mode();
    matches!(mode, Mode::MultiNodeReaderOnly | Mode::MultiNodeSingleWriter | Mode::MultiNodeMultiWriter)
}

/// Returns the size to use, if the range allows one.
fn size(range: Option<&v1::CapacityRange>, room: i64) -> Result<i64, Status> {
    let range = range.copied().unwrap_or_default();
    let bytes = range.required_bytes.max(SMALLEST);
    if bytes > room || (range.limit_bytes > 0 && bytes > range.limit_bytes) {
        return Err(Status::out_of_range(format!("there is no room for {bytes} bytes")));
    }
    Ok(bytes)
}

fn described(id: &str, about: &About, content_source: Option<v1::VolumeContentSource>) -> v1::Volume {
    let volume_context = BTreeMap::from([("name".to_owned(), about.name.clone())]);
    v1::Volume {
        capacity_bytes: about.bytes,
        volume_id: id.to_owned(),
        volume_context,
        content_source,
        accessible_topology: vec![],
    }
}

fn snapshot(id: &str, about: &About) -> v1::Snapshot {
    v1::Snapshot {
        size_bytes: about.bytes,
        snapshot_id: id.to_owned(),
        source_volume_id: about.source.clone(),
        creation_time: Some(v1::Time { seconds: about.made_at, nanos: 0 }),
        ready_to_use: true,
    }
}

/// Returns a page of items and the token for the next one.
fn page<T>(all: Vec<T>, start: &str, count: i32) -> Result<(Vec<T>, String), Status> {
    let start = if start.is_empty() { Ok(0) } else { start.parse::<usize>() };
    let start = start.ok().filter(|start| *start <= all.len()).ok_or_else(|| Status::aborted("bad starting_token"))?;
    let count = usize::try_from(count).ok().filter(|count| *count > 0).unwrap_or(all.len());
    let end = start.saturating_add(count).min(all.len());
    let next = if end < all.len() { end.to_string() } else { String::new() };
    Ok((all.into_iter().skip(start).take(end - start).collect(), next))
}

impl Controller {
    fn create(&self, request: v1::CreateVolumeRequest) -> Result<v1::CreateVolumeResponse, Status> {
        let capability = request.volume_capabilities.first();
        if request.name.is_empty() || capability.is_none() {
            return Err(Status::invalid_argument("a volume has a name and capabilities"));
        }
        let bytes = size(request.capacity_range.as_ref(), self.volumes.room()?)?;
        let wanted = About {
            name: request.name.clone(),
            bytes,
            used_bytes: bytes,
            is_device: is_device(capability),
            ..About::default()
        };
        // An earlier call created it, but its response was lost.
        if let Some((id, about)) = self.volumes.all().into_iter().find(|(_, about)| about.name == request.name) {
            if about.bytes < bytes || about.is_device != wanted.is_device {
                return Err(Status::already_exists(format!("{id} is another volume of this name")));
            }
            return Ok(v1::CreateVolumeResponse {
                volume: Some(described(&id, &about, request.volume_content_source)),
            });
        }
        let source = request.volume_content_source.as_ref().and_then(|source| source.r#type.as_ref());
        let from = source.map(|source| match source {
            From::Snapshot(snapshot) => (&self.snapshots, snapshot.snapshot_id.as_str()),
            From::Volume(volume) => (&self.volumes, volume.volume_id.as_str()),
        });
        if let Some((store, id)) = from
            && store.get(id)?.is_device != wanted.is_device
        {
            return Err(Status::invalid_argument(format!("{id} has another mode")));
        }
        // Returns a readable name if it is free.
        let known = request.parameters.get(CLAIM).filter(|claim| self.volumes.get(claim).is_err());
        let id = known.unwrap_or(&request.name);
        self.volumes.make(id, &wanted, from)?;
        Ok(v1::CreateVolumeResponse { volume: Some(described(id, &wanted, request.volume_content_source)) })
    }

    fn attach(&self, request: &v1::ControllerPublishVolumeRequest) -> Result<BTreeMap<String, String>, Status> {
        let mut about = self.volumes.get(&request.volume_id)?;
        let node = &request.node_id;
        if node.is_empty() {
            return Err(Status::invalid_argument("a volume is attached to a node"));
        }
        let is_free = about.nodes.iter().all(|other| other == node) || is_for_many(request.volume_capability.as_ref());
        if !is_free {
            return Err(Status::failed_precondition(format!("it is attached to {:?}", about.nodes)));
        }
        if about.nodes.insert(node.clone()) {
            self.volumes.put(&request.volume_id, &about)?;
        }
        Ok(BTreeMap::from([(ATTACHED_TO.to_owned(), node.clone())]))
    }

    fn detach(&self, request: &v1::ControllerUnpublishVolumeRequest) -> Result<(), Status> {
        let Ok(mut about) = self.volumes.get(&request.volume_id) else { return Ok(()) };
        about.nodes.retain(|node| !request.node_id.is_empty() && *node != request.node_id);
        self.volumes.put(&request.volume_id, &about)
    }

    fn snap(&self, request: &v1::CreateSnapshotRequest) -> Result<v1::Snapshot, Status> {
        if let Ok(about) = self.snapshots.get(&request.name) {
            let is_same = about.source == request.source_volume_id;
            let other = || Status::already_exists(format!("{} is of {}", request.name, about.source));
            return if is_same { Ok(snapshot(&request.name, &about)) } else { Err(other()) };
        }
        let volume = self.volumes.get(&request.source_volume_id)?;
        let source = request.source_volume_id.clone();
        let made_at = now();
        let about = About { name: request.name.clone(), source, made_at, nodes: Default::default(), ..volume };
        self.snapshots.make(&request.name, &about, Some((&self.volumes, &request.source_volume_id)))?;
        Ok(snapshot(&request.name, &about))
    }
}

#[tonic::async_trait]
impl controller_server::Controller for Controller {
    async fn create_volume(
        &self,
        request: Request<v1::CreateVolumeRequest>,
    ) -> Result<Response<v1::CreateVolumeResponse>, Status> {
        let request = request.into_inner();
        let shown = request.parameters.get(CLAIM).unwrap_or(&request.name).clone();
        self.calls.begin("CreateVolume", &shown, "").await?;
        let answer = self.create(request)?;
        self.calls.end("CreateVolume", answer)
    }

    async fn delete_volume(
        &self,
        request: Request<v1::DeleteVolumeRequest>,
    ) -> Result<Response<v1::DeleteVolumeResponse>, Status> {
        let id = request.into_inner().volume_id;
        self.calls.begin("DeleteVolume", &id, "").await?;
        if self.volumes.get(&id).is_ok_and(|about| !about.nodes.is_empty()) {
            return Err(Status::failed_precondition("it is still attached"));
        }
        self.volumes.remove(&id)?;
        self.calls.end("DeleteVolume", v1::DeleteVolumeResponse {})
    }

    async fn controller_publish_volume(
        &self,
        request: Request<v1::ControllerPublishVolumeRequest>,
    ) -> Result<Response<v1::ControllerPublishVolumeResponse>, Status> {
        let request = request.into_inner();
        self.calls.begin("ControllerPublishVolume", &request.volume_id, &request.node_id).await?;
        let publish_context = self.attach(&request)?;
        self.calls.end("ControllerPublishVolume", v1::ControllerPublishVolumeResponse { publish_context })
    }

    async fn controller_unpublish_volume(
        &self,
        request: Request<v1::ControllerUnpublishVolumeRequest>,
    ) -> Result<Response<v1::ControllerUnpublishVolumeResponse>, Status> {
        let request = request.into_inner();
        self.calls.begin("ControllerUnpublishVolume", &request.volume_id, &request.node_id).await?;
        self.detach(&request)?;
        self.calls.end("ControllerUnpublishVolume", v1::ControllerUnpublishVolumeResponse {})
    }

    async fn validate_volume_capabilities(
        &self,
        request: Request<v1::ValidateVolumeCapabilitiesRequest>,
    ) -> Result<Response<v1::ValidateVolumeCapabilitiesResponse>, Status> {
        let request = request.into_inner();
        self.calls.begin("ValidateVolumeCapabilities", &request.volume_id, "").await?;
        let about = self.volumes.get(&request.volume_id)?;
        if request.volume_capabilities.is_empty() {
            return Err(Status::invalid_argument("there is nothing to validate"));
        }
        let answer = if request.volume_capabilities.iter().all(|one| is_device(Some(one)) == about.is_device) {
            let confirmed = v1::validate_volume_capabilities_response::Confirmed {
                volume_context: request.volume_context,
                volume_capabilities: request.volume_capabilities,
                parameters: request.parameters,
            };
            v1::ValidateVolumeCapabilitiesResponse { confirmed: Some(confirmed), message: String::new() }
        } else {
            v1::ValidateVolumeCapabilitiesResponse { confirmed: None, message: "it has another mode".to_owned() }
        };
        self.calls.end("ValidateVolumeCapabilities", answer)
    }

    async fn list_volumes(
        &self,
        request: Request<v1::ListVolumesRequest>,
    ) -> Result<Response<v1::ListVolumesResponse>, Status> {
        let request = request.into_inner();
        self.calls.begin("ListVolumes", "", "").await?;
        let entry = |(id, about): (String, About)| {
            let published_node_ids = about.nodes.iter().cloned().collect();
            let status = v1::list_volumes_response::VolumeStatus { published_node_ids, volume_condition: None };
            v1::list_volumes_response::Entry { volume: Some(described(&id, &about, None)), status: Some(status) }
        };
        let all = self.volumes.all().into_iter().map(entry).collect();
        let (entries, next_token) = page(all, &request.starting_token, request.max_entries)?;
        self.calls.end("ListVolumes", v1::ListVolumesResponse { entries, next_token })
    }

    async fn get_capacity(
        &self,
        _: Request<v1::GetCapacityRequest>,
    ) -> Result<Response<v1::GetCapacityResponse>, Status> {
        self.calls.begin("GetCapacity", "", "").await?;
        self.calls.end("GetCapacity", v1::GetCapacityResponse { available_capacity: self.volumes.room()? })
    }

    async fn controller_get_capabilities(
        &self,
        _: Request<v1::ControllerGetCapabilitiesRequest>,
    ) -> Result<Response<v1::ControllerGetCapabilitiesResponse>, Status> {
        let all = [
            Rpc::CreateDeleteVolume,
            Rpc::PublishUnpublishVolume,
            Rpc::ListVolumes,
            Rpc::GetCapacity,
            Rpc::CreateDeleteSnapshot,
            Rpc::ListSnapshots,
            Rpc::CloneVolume,
            Rpc::ExpandVolume,
            Rpc::ListVolumesPublishedNodes,
        ];
        let capabilities = all.map(|rpc| v1::ControllerServiceCapability {
            r#type: Some(Type::Rpc(controller_service_capability::Rpc { r#type: rpc as i32 })),
        });
        Ok(Response::new(v1::ControllerGetCapabilitiesResponse { capabilities: capabilities.into() }))
    }

    async fn create_snapshot(
        &self,
        request: Request<v1::CreateSnapshotRequest>,
    ) -> Result<Response<v1::CreateSnapshotResponse>, Status> {
        let request = request.into_inner();
        self.calls.begin("CreateSnapshot", &request.source_volume_id, &request.name).await?;
        let snapshot = Some(self.snap(&request)?);
        self.calls.end("CreateSnapshot", v1::CreateSnapshotResponse { snapshot })
    }

    async fn delete_snapshot(
        &self,
        request: Request<v1::DeleteSnapshotRequest>,
    ) -> Result<Response<v1::DeleteSnapshotResponse>, Status> {
        let id = request.into_inner().snapshot_id;
        self.calls.begin("DeleteSnapshot", &id, "").await?;
        self.snapshots.remove(&id)?;
        self.calls.end("DeleteSnapshot", v1::DeleteSnapshotResponse {})
    }

    async fn list_snapshots(
        &self,
        request: Request<v1::ListSnapshotsRequest>,
    ) -> Result<Response<v1::ListSnapshotsResponse>, Status> {
        let request = request.into_inner();
        self.calls.begin("ListSnapshots", "", "").await?;
        let fits = |wanted: &str, is: &str| wanted.is_empty() || wanted == is;
        let all = self.snapshots.all().into_iter();
        let all =
            all.filter(|(id, about)| fits(&request.snapshot_id, id) && fits(&request.source_volume_id, &about.source));
        let entry =
            |(id, about): (String, About)| v1::list_snapshots_response::Entry { snapshot: Some(snapshot(&id, &about)) };
        let (entries, next_token) = page(all.map(entry).collect(), &request.starting_token, request.max_entries)?;
        self.calls.end("ListSnapshots", v1::ListSnapshotsResponse { entries, next_token })
    }

    async fn controller_expand_volume(
        &self,
        request: Request<v1::ControllerExpandVolumeRequest>,
    ) -> Result<Response<v1::ControllerExpandVolumeResponse>, Status> {
        let request = request.into_inner();
        let id = &request.volume_id;
        let mut about = self.volumes.get(id)?;
        let bytes = size(request.capacity_range.as_ref(), self.volumes.room()?)?;
        self.calls.begin("ControllerExpandVolume", id, &bytes.to_string()).await?;
        if bytes > about.bytes {
            about.bytes = bytes;
            self.volumes.resize(id, &about)?;
            self.volumes.put(id, &about)?;
        }
        let node_expansion_required = about.used_bytes < about.bytes;
        let answer = v1::ControllerExpandVolumeResponse { capacity_bytes: about.bytes, node_expansion_required };
        self.calls.end("ControllerExpandVolume", answer)
    }
}

#[cfg(test)]
#[path = "controller_tests.rs"]
mod tests;
