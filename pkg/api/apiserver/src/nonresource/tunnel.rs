//! The endpoints of the agents' tunnels. Only a client certificate counts here: a token, a role or an impersonation must not
//! let anyone take the place of a node or a server.

use std::net::IpAddr;

use admin_api::paths::{TUNNEL_MACHINES_PATH, TUNNEL_PATH, TUNNEL_STREAM_PATH};
use apimachinery::{ApiError, ApiResult};
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderValue, Method, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use pki::CertificateDer;
use serde_json::json;
use tunnel::{PROTOCOL, TunnelOwner};

use crate::http::body::ResponseBody;
use crate::http::respond::{self, Response};
use crate::state::{RequestContext, method_not_allowed};

const SERVER_USER: &str = "system:kube-apiserver";

pub fn is_path(path: &str) -> bool {
    matches!(path, TUNNEL_PATH | TUNNEL_STREAM_PATH | TUNNEL_MACHINES_PATH)
}

/// `source` and `chain` are those of the connection.
pub async fn serve(
    context: &RequestContext<'_>,
    source: IpAddr,
    chain: &[CertificateDer<'static>],
) -> ApiResult<Response> {
    let config = &context.server.config;
    let forbidden = || {
        ApiError::new(403, "Forbidden", "only nodes open tunnels and only servers use them, with their certificates")
    };
    let subject = config.client_authorities.clients.verify(chain).map_err(|_| forbidden())?;

    if context.info.path == TUNNEL_PATH {
        return match subject.common_name.strip_prefix("system:node:") {
            Some(node) if subject.organizations == ["system:nodes"] => {
                hold(context, node.to_owned(), source, chain.to_vec())
            }
            _ => Err(forbidden()),
        };
    }
    if subject.common_name != SERVER_USER {
        return Err(forbidden());
    }

    let node = context.query.get("node");
    match (&context.parts.method, context.info.path) {
        (&Method::GET, TUNNEL_STREAM_PATH) => pass_stream(context, node).await,
        (&Method::GET, TUNNEL_MACHINES_PATH) => {
            let machines = config.kubelets.tunnels.machines_here((!node.is_empty()).then_some(node)).await;
            Ok(respond::json(StatusCode::OK, &serde_json::to_value(machines).map_err(ApiError::internal)?))
        }
        (&Method::POST, TUNNEL_MACHINES_PATH) => {
            let kubelets = config.kubelets.clone();
            let node = node.to_owned();
            context.server.shutdown.spawn_until_triggered(async move { kubelets.tunnels.compare_here(&node).await });
            Ok(respond::json(StatusCode::OK, &json!([])))
        }
        _ => Err(method_not_allowed()),
    }
}

/// The tunnel ends with the trust in its certificate.
fn hold(
    context: &RequestContext<'_>,
    node: String,
    source: IpAddr,
    chain: Vec<CertificateDer<'static>>,
) -> ApiResult<Response> {
    let agent = take_connection(context)?;
    let facts = chain.first().and_then(|leaf| pki::inspect::certificate_facts(leaf));
    let owner =
        TunnelOwner { node: node.clone(), source, public_key: facts.map(|facts| facts.public_key).unwrap_or_default() };

    let server = context.server.clone();
    context.server.shutdown.spawn_until_triggered(async move {
        let Ok(agent) = agent.await else { return };
        let held = server.config.kubelets.tunnels.hold(owner, Box::new(TokioIo::new(agent)));
        tokio::select! {
            outcome = held => tracing::debug!(node, ?outcome, "a tunnel has ended"),
            () = server.config.client_authorities.clients.until_refused(&chain) => {}
        }
    });
    Ok(switching())
}

/// This server asks no third one, so a stream cannot circle.
async fn pass_stream(context: &RequestContext<'_>, node: &str) -> ApiResult<Response> {
    let other = take_connection(context)?;
    let kubelet = context.server.config.kubelets.tunnels.open_here(node).await;
    let mut kubelet = kubelet.map_err(|error| ApiError::new(404, "NotFound", error.to_string()))?;

    context.server.shutdown.spawn_until_triggered(async move {
        let Ok(other) = other.await else { return };
        if let Err(error) = tokio::io::copy_bidirectional(&mut TokioIo::new(other), &mut kubelet).await {
            tracing::debug!(%error, "a stream of another server has ended");
        }
    });
    Ok(switching())
}

fn take_connection(context: &RequestContext<'_>) -> ApiResult<OnUpgrade> {
    match (context.headers().get(UPGRADE), context.upgrade.lock().take()) {
        (Some(protocol), Some(connection)) if protocol == PROTOCOL => Ok(connection),
        _ => Err(ApiError::bad_request(format!("expected an upgrade to {PROTOCOL}"))),
    }
}

fn switching() -> Response {
    let mut response = Response::new(ResponseBody::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    response.headers_mut().insert(UPGRADE, HeaderValue::from_static(PROTOCOL));
    response
}
