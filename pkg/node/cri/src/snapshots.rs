//! containerd's snapshots: the unpacked layers of images, and the writable layers of containers above them.

use futures::TryStreamExt as _;
use tonic::Code;

use crate::containerd::{Containerd, in_namespace};
use crate::containerd_proto::snapshots::snapshots_client::SnapshotsClient;
use crate::containerd_proto::snapshots::{Info, Kind, ListSnapshotsRequest, RemoveSnapshotRequest};
use crate::error::Result;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub name: String,
    /// Empty for the lowest layer.
    pub parent: String,
    /// Whether it is a finished layer of an image. Otherwise a container or an unpack is using it.
    pub is_committed: bool,
    /// Nanoseconds since 1970. A layer that is unpacked again has the same name, but another time.
    pub created: i64,
}

impl From<Info> for Snapshot {
    fn from(info: Info) -> Self {
        let time = info.created_at.unwrap_or_default();
        let created = time.seconds.saturating_mul(1_000_000_000).saturating_add(time.nanos.into());
        Self { is_committed: info.kind() == Kind::Committed, name: info.name, parent: info.parent, created }
    }
}

impl Containerd {
    pub async fn snapshots(&self, snapshotter: &str) -> Result<Vec<Snapshot>> {
        let request = in_namespace(ListSnapshotsRequest { snapshotter: snapshotter.to_owned() }, None)?;
        let pages = SnapshotsClient::new(self.channel.clone()).list(request).await?.into_inner();
        let all: Vec<Info> = pages.map_ok(|page| page.info).try_concat().await?;
        Ok(all.into_iter().map(Snapshot::from).collect())
    }

    /// Removes a snapshot whatever refers to it, but leaves one that has a child. containerd still counts the children that
    /// its garbage collection has removed, so only that can remove their parent.
    pub async fn remove_childless_snapshot(&self, snapshotter: &str, name: &str) -> Result<()> {
        let request = RemoveSnapshotRequest { snapshotter: snapshotter.to_owned(), key: name.to_owned() };
        match SnapshotsClient::new(self.channel.clone()).remove(in_namespace(request, None)?).await {
            Err(status) if !matches!(status.code(), Code::NotFound | Code::FailedPrecondition) => Err(status.into()),
            _ => Ok(()),
        }
    }
}
