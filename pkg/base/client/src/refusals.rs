//! Reports writes that the server refuses as invalid or forbidden. A retry does not mend them, so a loop that only
//! retries would hide a bug or a policy that blocks it.

use apimachinery::json;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Either, Full, Limited};
use kube::Client;
use kube::client::Body;
use kube::core::Status;
use tower::{BoxError, Service, ServiceExt as _};

use crate::metrics;
use crate::repeats::should_log;

/// The text of the warning. The end-to-end tests look for it.
pub const WARNING: &str = "the API server refused a write";
/// A `Status` can quote parts of an object several times.
const STATUS_BYTES_MAX: usize = 16 << 20;
const MESSAGE_CHARS_MAX: usize = 1000;

/// A client for `service` that reports refused writes.
pub(crate) fn reporting_client<S, B>(service: S, default_namespace: &str) -> Client
where
    S: Service<Request<Body>, Response = Response<B>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Into<BoxError>,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let reporting = tower::service_fn(move |request: Request<Body>| {
        let write = (!request.method().is_safe()).then(|| (request.method().clone(), request.uri().clone()));
        let method = request.method().clone();
        let begun = std::time::Instant::now();
        let response = service.clone().oneshot(request);
        async move {
            let response = response.await.map_err(Into::<BoxError>::into);
            metrics::request(&method, response.as_ref().ok().map(Response::status), begun.elapsed());
            let response = response?;
            let is_refused = matches!(response.status(), StatusCode::FORBIDDEN | StatusCode::UNPROCESSABLE_ENTITY);
            let Some((method, uri)) = write.filter(|_| is_refused) else {
                return Ok::<_, BoxError>(response.map(Either::Left));
            };
            let (parts, body) = response.into_parts();
            let body = Limited::new(body, STATUS_BYTES_MAX).collect().await?.to_bytes();
            report(&method, uri.path(), parts.status.as_u16(), &body);
            Ok(Response::from_parts(parts, Either::Right(Full::new(body))))
        }
    });
    Client::new(reporting, default_namespace)
}

fn report(method: &Method, path: &str, code: u16, body: &[u8]) {
    let status: Status = json::from_slice(body).unwrap_or_default();
    if lost_race_with_deletion(&status) {
        return;
    }
    metrics::refused_write(method.as_str(), code);
    if should_log((method, path, code)) {
        let reason: String = status.message.chars().take(MESSAGE_CHARS_MAX).collect();
        tracing::warn!(%method, path, code, reason, "{WARNING}");
    }
}

/// Whether the namespace is being deleted, or another object has taken the name. The loop will soon see that.
fn lost_race_with_deletion(status: &Status) -> bool {
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    causes.any(|cause| cause.reason == "NamespaceTerminating" || cause.field == "metadata.uid")
}
