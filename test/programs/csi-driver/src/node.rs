//! The node service.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use csi::v1::node_service_capability::rpc::Type as Rpc;
use csi::v1::{self, node_server};
use tonic::{Request, Response, Status};

use crate::calls::Calls;
use crate::controller::{ATTACHED_TO, is_device};
use crate::mounts::{attach, bind, detach, internal, resize, unbind};
use crate::store::{About, Store};

/// The driver's ID for this node.
const NODE: &str = "this-machine";
/// The size of an ephemeral volume without a requested size.
const EPHEMERAL_BYTES: i64 = 1 << 20;

pub struct Node {
    pub calls: Arc<Calls>,
    pub volumes: Store,
}

/// Returns the size of all files below a directory in bytes.
fn used(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let size =
        |path: PathBuf| path.symlink_metadata().map_or(0, |file| if file.is_dir() { used(&path) } else { file.len() });
    entries.map(|entry| size(entry.path())).sum()
}

impl Node {
    fn stage(&self, request: &v1::NodeStageVolumeRequest) -> Result<(), Status> {
        let id = &request.volume_id;
        let about = self.volumes.get(&request.volume_id)?;
        let is_here =
            about.nodes.contains(NODE) && request.publish_context.get(ATTACHED_TO).is_some_and(|to| to == NODE);
        if !is_here {
            return Err(Status::failed_precondition(format!("{id} is not attached to this node")));
        }
        if about.is_device != is_device(request.volume_capability.as_ref()) {
            return Err(Status::invalid_argument(format!("{id} has another mode")));
        }
        if about.is_device {
            attach(&self.volumes.image(id)?).map(drop)
        } else {
            bind(&self.volumes.files(id)?, &request.staging_target_path, false)
        }
    }

    fn publish(&self, request: &v1::NodePublishVolumeRequest) -> Result<(), Status> {
        let id = &request.volume_id;
        let is_ephemeral = request.volume_context.get("csi.storage.k8s.io/ephemeral").is_some_and(|is| is == "true");
        if is_ephemeral && self.volumes.get(id).is_err() {
            let bytes = EPHEMERAL_BYTES;
            let about = About { name: id.clone(), bytes, used_bytes: bytes, is_ephemeral, ..About::default() };
            self.volumes.make(id, &about, None)?;
        }
        let from = if self.volumes.get(id)?.is_device {
            PathBuf::from(attach(&self.volumes.image(id)?)?)
        } else if is_ephemeral {
            self.volumes.files(id)?
        } else {
            PathBuf::from(&request.staging_target_path)
        };
        bind(&from, &request.target_path, request.readonly)
    }
}

#[tonic::async_trait]
impl node_server::Node for Node {
    async fn node_stage_volume(
        &self,
        request: Request<v1::NodeStageVolumeRequest>,
    ) -> Result<Response<v1::NodeStageVolumeResponse>, Status> {
        let request = request.into_inner();
        self.calls.begin("NodeStageVolume", &request.volume_id, "").await?;
        self.stage(&request)?;
        self.calls.end("NodeStageVolume", v1::NodeStageVolumeResponse {})
    }

    async fn node_unstage_volume(
        &self,
        request: Request<v1::NodeUnstageVolumeRequest>,
    ) -> Result<Response<v1::NodeUnstageVolumeResponse>, Status> {
        let request = request.into_inner();
        self.calls.begin("NodeUnstageVolume", &request.volume_id, "").await?;
        unbind(&request.staging_target_path)?;
        if self.volumes.get(&request.volume_id).is_ok_and(|about| about.is_device) {
            detach(&self.volumes.image(&request.volume_id)?)?;
        }
        self.calls.end("NodeUnstageVolume", v1::NodeUnstageVolumeResponse {})
    }

    async fn node_publish_volume(
        &self,
        request: Request<v1::NodePublishVolumeRequest>,
    ) -> Result<Response<v1::NodePublishVolumeResponse>, Status> {
        let request = request.into_inner();
        let get = |name: &str| request.volume_context.get(name).map(String::as_str).unwrap_or_default();
        let has_tokens = get("csi.storage.k8s.io/serviceAccount.tokens").contains("expirationTimestamp");
        let tokens = if has_tokens { "with tokens" } else { "" };
        let pod = format!("{} {tokens}", get("csi.storage.k8s.io/pod.name"));
        self.calls.begin("NodePublishVolume", &request.volume_id, &pod).await?;
        self.publish(&request)?;
        self.calls.end("NodePublishVolume", v1::NodePublishVolumeResponse {})
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<v1::NodeUnpublishVolumeRequest>,
    ) -> Result<Response<v1::NodeUnpublishVolumeResponse>, Status> {
        let request = request.into_inner();
        self.calls.begin("NodeUnpublishVolume", &request.volume_id, "").await?;
        unbind(&request.target_path)?;
        if self.volumes.get(&request.volume_id).is_ok_and(|about| about.is_ephemeral) {
            self.volumes.remove(&request.volume_id)?;
        }
        self.calls.end("NodeUnpublishVolume", v1::NodeUnpublishVolumeResponse {})
    }

    async fn node_get_volume_stats(
        &self,
        request: Request<v1::NodeGetVolumeStatsRequest>,
    ) -> Result<Response<v1::NodeGetVolumeStatsResponse>, Status> {
        let request = request.into_inner();
        let total = self.volumes.get(&request.volume_id)?.used_bytes;
        let used = i64::try_from(used(&self.volumes.files(&request.volume_id)?)).unwrap_or(i64::MAX);
        let unit = v1::volume_usage::Unit::Bytes as i32;
        let usage = vec![v1::VolumeUsage { available: (total - used).max(0), total, used, unit }];
        Ok(Response::new(v1::NodeGetVolumeStatsResponse { usage, volume_condition: None }))
    }

    async fn node_expand_volume(
        &self,
        request: Request<v1::NodeExpandVolumeRequest>,
    ) -> Result<Response<v1::NodeExpandVolumeResponse>, Status> {
        let request = request.into_inner();
        let id = &request.volume_id;
        let required = request.capacity_range.unwrap_or_default().required_bytes;
        self.calls.begin("NodeExpandVolume", id, &required.to_string()).await?;
        let mut about = self.volumes.get(id)?;
        if required > about.bytes {
            return Err(Status::out_of_range(format!("{id} has only {} bytes", about.bytes)));
        }
        if !Path::new(&request.volume_path).try_exists().map_err(internal)? {
            return Err(Status::not_found(format!("there is nothing at {}", request.volume_path)));
        }
        if about.is_device {
            resize(&self.volumes.image(id)?)?;
        }
        about.used_bytes = about.bytes;
        self.volumes.put(id, &about)?;
        self.calls.end("NodeExpandVolume", v1::NodeExpandVolumeResponse { capacity_bytes: about.bytes })
    }

    async fn node_get_capabilities(
        &self,
        _: Request<v1::NodeGetCapabilitiesRequest>,
    ) -> Result<Response<v1::NodeGetCapabilitiesResponse>, Status> {
        let all = [Rpc::StageUnstageVolume, Rpc::GetVolumeStats, Rpc::ExpandVolume, Rpc::SingleNodeMultiWriter];
        let capabilities = all.map(|rpc| v1::NodeServiceCapability {
            r#type: Some(v1::node_service_capability::Type::Rpc(v1::node_service_capability::Rpc {
                r#type: rpc as i32,
            })),
        });
        Ok(Response::new(v1::NodeGetCapabilitiesResponse { capabilities: capabilities.into() }))
    }

    async fn node_get_info(
        &self,
        _: Request<v1::NodeGetInfoRequest>,
    ) -> Result<Response<v1::NodeGetInfoResponse>, Status> {
        let node_id = NODE.to_owned();
        Ok(Response::new(v1::NodeGetInfoResponse { node_id, max_volumes_per_node: 16, accessible_topology: None }))
    }
}
