//! The client of a driver's node service.

use std::path::Path;
use std::time::Duration;

use tonic::transport::Channel;

use crate::v1::node_client::NodeClient;
use crate::v1::node_service_capability::Type;
use crate::v1::node_service_capability::rpc::Type as Rpc;
use crate::{Error, call, connect, v1};

/// Upstream's timeout for mounting and unmounting.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
const QUESTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The optional features of a driver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capabilities {
    pub stages: bool,
    pub has_stats: bool,
    pub expands: bool,
    /// Distinguishes access modes with a single writer from those with several.
    pub counts_writers: bool,
    /// Applies the pod's `fsGroup` itself.
    pub mounts_for_group: bool,
}

impl Capabilities {
    fn of(answer: &v1::NodeGetCapabilitiesResponse) -> Self {
        let mut known = Self::default();
        for capability in &answer.capabilities {
            let Some(Type::Rpc(rpc)) = &capability.r#type else { continue };
            match rpc.r#type() {
                Rpc::StageUnstageVolume => known.stages = true,
                Rpc::GetVolumeStats => known.has_stats = true,
                Rpc::ExpandVolume => known.expands = true,
                Rpc::SingleNodeMultiWriter => known.counts_writers = true,
                Rpc::VolumeMountGroup => known.mounts_for_group = true,
                Rpc::VolumeCondition | Rpc::Unknown => {}
            }
        }
        known
    }
}

/// A client; clones share one connection.
#[derive(Clone, Debug)]
pub struct NodeServiceClient(NodeClient<Channel>);

impl NodeServiceClient {
    pub fn new(socket: &Path) -> Self {
        Self(NodeClient::new(connect(socket)))
    }

    fn client(&self) -> NodeClient<Channel> {
        self.0.clone()
    }

    pub async fn info(&self) -> Result<v1::NodeGetInfoResponse, Error> {
        call(QUESTION_TIMEOUT, self.client().node_get_info(v1::NodeGetInfoRequest {})).await
    }

    pub async fn capabilities(&self) -> Result<Capabilities, Error> {
        let request = v1::NodeGetCapabilitiesRequest {};
        Ok(Capabilities::of(&call(QUESTION_TIMEOUT, self.client().node_get_capabilities(request)).await?))
    }

    pub async fn stage(&self, request: v1::NodeStageVolumeRequest) -> Result<(), Error> {
        call(CALL_TIMEOUT, self.client().node_stage_volume(request)).await.map(drop)
    }

    pub async fn unstage(&self, request: v1::NodeUnstageVolumeRequest) -> Result<(), Error> {
        call(CALL_TIMEOUT, self.client().node_unstage_volume(request)).await.map(drop)
    }

    pub async fn publish(&self, request: v1::NodePublishVolumeRequest) -> Result<(), Error> {
        call(CALL_TIMEOUT, self.client().node_publish_volume(request)).await.map(drop)
    }

    pub async fn unpublish(&self, request: v1::NodeUnpublishVolumeRequest) -> Result<(), Error> {
        call(CALL_TIMEOUT, self.client().node_unpublish_volume(request)).await.map(drop)
    }

    pub async fn expand(&self, request: v1::NodeExpandVolumeRequest) -> Result<v1::NodeExpandVolumeResponse, Error> {
        call(CALL_TIMEOUT, self.client().node_expand_volume(request)).await
    }

    pub async fn stats(&self, request: v1::NodeGetVolumeStatsRequest) -> Result<v1::NodeGetVolumeStatsResponse, Error> {
        call(QUESTION_TIMEOUT, self.client().node_get_volume_stats(request)).await
    }
}
