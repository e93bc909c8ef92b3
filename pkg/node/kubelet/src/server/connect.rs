//! HTTP CONNECT to the pods of this node, for API servers that are not on the pod network.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use component_base::task;
use http::StatusCode;
use hyper_util::rt::TokioIo;
use kubelet_base::pod::PodExt as _;
use tokio::net::TcpStream;

use super::context::ServerContext;
use super::responses::text;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Forwards the connection if the address belongs to a pod of this node; no other address can be reached.
pub async fn serve(context: &ServerContext, mut request: Request) -> Response {
    let target = request.uri().authority().and_then(|authority| authority.as_str().parse::<SocketAddr>().ok());
    let Some(target) = target else {
        return text(StatusCode::BAD_REQUEST, "CONNECT requires ADDRESS:PORT");
    };
    if !is_of_a_pod(context, target.ip()) {
        return text(StatusCode::NOT_FOUND, &format!("no pod on this node has the address {}", target.ip()));
    }
    let connecting = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await;
    let mut pod = match connecting {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return text(StatusCode::BAD_GATEWAY, &format!("dial tcp {target}: {error}")),
        Err(_) => return text(StatusCode::GATEWAY_TIMEOUT, &format!("dial tcp {target}: i/o timeout")),
    };
    let client = hyper::upgrade::on(&mut request);
    let stop = context.kubelet.shutdown.clone();
    task::spawn(async move {
        let Ok(client) = client.await else { return };
        let mut client = TokioIo::new(client);
        let copied = tokio::io::copy_bidirectional(&mut client, &mut pod);
        if let Some(Err(error)) = stop.race(copied).await {
            tracing::debug!(%error, "a connection to a pod ended");
        }
    });
    Response::default()
}

/// Uses the last reported status. Pods on the host network have the node's address.
fn is_of_a_pod(context: &ServerContext, address: IpAddr) -> bool {
    let kubelet = &context.kubelet;
    let has = |uid: &str| {
        let status = kubelet.statuses.get(uid);
        status.is_some_and(|s| s.pod_ips.iter().flatten().any(|ip| ip.ip.parse() == Ok(address)))
    };
    kubelet.pods().iter().any(|pod| has(pod.uid()))
}
