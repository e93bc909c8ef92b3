//! Accepts the connection of a job on volumes.

use axum::extract::Request;
use axum::response::Response;
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderValue, StatusCode};
use hyper_util::rt::TokioIo;
use volume_api::job::PROTOCOL;
use volume_api::job_thread;

use super::auth::User;
use super::context::ServerContext;
use super::responses::text;
use super::upgrade::switching;

/// Only a certificate of a server or an administrator may ask. No role of the kubelet's API grants it.
pub fn serve(context: &ServerContext, peer: Option<User>, mut request: Request) -> Response {
    let Some(peer) = peer else { return text(StatusCode::UNAUTHORIZED, "Unauthorized") };
    if !peer.groups.iter().any(|group| group == "system:masters") {
        return text(StatusCode::FORBIDDEN, "only servers start jobs on volumes");
    }
    if request.headers().get(UPGRADE).is_none_or(|protocol| protocol != PROTOCOL) {
        return text(StatusCode::BAD_REQUEST, &format!("expected an upgrade to {PROTOCOL}"));
    }
    let server = hyper::upgrade::on(&mut request);
    let jobs = context.volume_jobs.clone();
    context.kubelet.shutdown.spawn(async move {
        let Ok(server) = server.await else { return };
        if let Err(error) = job_thread::run(async move { jobs.run(TokioIo::new(server)).await }).await {
            tracing::error!(%error, "cannot run a job on volumes");
        }
    });
    let headers = [(CONNECTION, HeaderValue::from_static("Upgrade")), (UPGRADE, HeaderValue::from_static(PROTOCOL))];
    switching(headers.into_iter().collect())
}
