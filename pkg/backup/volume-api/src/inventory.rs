//! A node's report of the volumes' data on its disks. The node reads its disks for each request.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use serde::{Deserialize, Serialize};

use crate::location::VolumeLocation;
use crate::stamp::DataStamp;

/// The kubelet's path. It takes a POST with an [`InventoryRequest`].
pub const PATH: &str = "/volumeInventory";
/// A kubelet changes this annotation of its Node when its disks may have changed without a job.
pub const CHANGED: &str = "coracle.io/volume-data";
const PATIENCE: Duration = Duration::from_secs(15);

/// The value of [`CHANGED`]. `run` is new at each start of the kubelet, because its disk may have been restored meanwhile.
pub fn announcement(cluster: &str, changes: u32, run: &str) -> String {
    format!("{cluster}/{changes:08x}/{run}")
}

/// Empty until the kubelet has announced its run.
pub fn run_of(node: &Node) -> &str {
    let announcement = node.metadata.annotations.as_ref().and_then(|all| all.get(CHANGED));
    announcement.and_then(|text| text.split('/').nth(2)).unwrap_or_default()
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct InventoryRequest {
    /// The node reports the data of these volumes even if it has no stamp.
    pub volumes: Vec<VolumeLocation>,
    /// Also asks for the data of all other volumes.
    pub with_others: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeInventory {
    /// The cluster that the node follows. `None` if its server has not named one.
    pub cluster: Option<String>,
    pub held: Vec<HeldData>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HeldData {
    pub location: VolumeLocation,
    pub role: DataRole,
    /// `None` until the controller has stamped a directory that it has not made.
    pub stamp: Option<DataStamp>,
    pub is_empty: bool,
    /// When the directory of a hand-written volume was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub born: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DataRole {
    /// The directory has the volume's path.
    Live,
    /// The last copy that the node has unpacked completely, and can unpack again. Its stamp is that of its original.
    Copy { time: Timestamp },
    /// `time` is the moment at which the directory lost the volume's path.
    SetAside { id: String, time: Timestamp },
}

/// The body of a DELETE of [`PATH`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RemovalRequest {
    pub cluster: String,
    pub held: HeldData,
}

/// The kubelet's answer when it has created a directory with the provisioner's stamp.
pub const STAMPED: &str = "stamped";
/// Its answer when it keeps a directory that the provisioner wants to delete, because the data may be somebody else's.
pub const KEPT: &str = "kept";

#[derive(Debug, thiserror::Error)]
pub enum InventoryError {
    #[error("its kubelet is not Coracle's, and reports no volumes")]
    Unsupported,
    #[error("it did not answer within {} s", PATIENCE.as_secs())]
    Timeout,
    /// The words of the kubelet or of the API server.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Client(#[from] kube::Error),
}

/// Asks a node through the API server's proxy.
pub async fn read(
    client: &kube::Client,
    node: &str,
    request: &InventoryRequest,
) -> Result<NodeInventory, InventoryError> {
    let answer = ask(client, http::Method::POST, node, serde_json::to_vec(request)).await?;
    Ok(apimachinery::json::from_str(&answer).map_err(kube::Error::SerdeError)?)
}

/// Deletes data that the node has reported. The node refuses if it follows another cluster, or if the data is mounted or
/// has changed since the report. A directory that another volume uses too only loses this volume's stamp.
pub async fn remove(client: &kube::Client, node: &str, cluster: &str, held: &HeldData) -> Result<(), InventoryError> {
    let request = RemovalRequest { cluster: cluster.to_owned(), held: held.clone() };
    ask(client, http::Method::DELETE, node, serde_json::to_vec(&request)).await.map(drop)
}

async fn ask(
    client: &kube::Client,
    method: http::Method,
    node: &str,
    body: serde_json::Result<Vec<u8>>,
) -> Result<String, InventoryError> {
    let request = http::Request::builder().method(method).uri(format!("/api/v1/nodes/{node}/proxy{PATH}"));
    let request = request.body(body.map_err(kube::Error::SerdeError)?).map_err(kube::Error::HttpError)?;
    let asking = client::request::<()>(client, request).text();

    match tokio::time::timeout(PATIENCE, asking).await.map_err(|_| InventoryError::Timeout)? {
        // The API server's 404 for a missing Node has other words.
        Err(kube::Error::Api(status)) if status.code == 404 && status.message.contains("404 page not found") => {
            Err(InventoryError::Unsupported)
        }
        Err(kube::Error::Api(status)) => Err(InventoryError::Refused(status.message)),
        answer => Ok(answer?),
    }
}
