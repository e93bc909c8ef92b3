//! Serves this node's images to other nodes.

use axum::body::Body;
use axum::response::Response;
use http::{Method, Request, StatusCode};
use kubelet_images::peers::{self, PeerOffer};

use super::auth::User;
use super::query::QueryParameters;
use super::responses::{json, text};
use crate::kubelet::Kubelet;

/// Answers a client with a certificate. Only nodes and servers may ask; no role grants it.
pub async fn serve<B>(kubelet: &Kubelet, peer: Option<User>, request: Request<B>) -> Response {
    let Some(peer) = peer else { return text(StatusCode::UNAUTHORIZED, "Unauthorized") };
    if !peer.groups.iter().any(|group| group == "system:nodes" || group == "system:masters") {
        return text(StatusCode::FORBIDDEN, "only nodes fetch images from each other");
    }
    let (request, _) = request.into_parts();
    if request.method != Method::GET {
        return text(StatusCode::METHOD_NOT_ALLOWED, "only GET is supported");
    }
    let query = QueryParameters::parse(request.uri.query().unwrap_or_default());
    let proofs = request.headers.get(peers::PROOFS).and_then(|value| value.to_str().ok()).unwrap_or_default();
    match kubelet.images.offer(query.get("name").unwrap_or_default(), query.get("digest"), proofs).await {
        Ok(Some(PeerOffer::Image(image))) => json(&serde_json::json!(image)),
        Ok(Some(PeerOffer::Blob(chunks))) => Response::new(Body::from_stream(chunks)),
        // The same for a private image, whose name is nobody's business either.
        Ok(None) => text(StatusCode::NOT_FOUND, "this node offers no such image"),
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}
