//! Creates and removes directories on nodes, through the API server's proxy to the node's kubelet.

use std::time::Duration;

use client::{Client, percent_encode};
use http::{Method, Request};
use volume_api::stamp::DataStamp;

use crate::skeleton::message;

/// How long a node may take.
const PATIENCE: Duration = Duration::from_secs(30);

/// Why a node refused.
#[derive(Debug)]
pub struct NodeRefusal {
    pub text: String,
    /// No node would do it; otherwise another one may.
    pub is_final: bool,
}

/// `PUT` creates the directory, `DELETE` removes it with its contents. Both are idempotent. `stamp` tells the node what
/// this cluster knows of the volume. Returns the node's answer.
pub async fn ask(
    client: &Client,
    method: Method,
    node: &str,
    parent: &str,
    directory: &str,
    stamp: Option<&DataStamp>,
) -> Result<String, NodeRefusal> {
    let mut path = format!("/api/v1/nodes/{node}/proxy/localVolumes/{directory}?path=");
    percent_encode(parent, &mut path);
    let failed = |text: String, is_final| NodeRefusal { text, is_final };
    if let Some(stamp) = stamp {
        path.push_str("&stamp=");
        percent_encode(&serde_json::to_string(stamp).map_err(|error| failed(error.to_string(), true))?, &mut path);
    }

    let request = Request::builder().method(method).uri(path).body(Vec::new());
    let request = request.map_err(|error| failed(error.to_string(), true))?;
    match tokio::time::timeout(PATIENCE, client::request::<()>(client, request).text()).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => {
            let is_final = matches!(&error, kube::Error::Api(status) if status.code == 400);
            Err(failed(message(&error), is_final))
        }
        Err(_) => Err(failed(format!("node {node} did not answer within {} s", PATIENCE.as_secs()), false)),
    }
}
