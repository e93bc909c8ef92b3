//! The fixed routes of the API's port, and the way from an authorized request into an axum router.
//!
//! The authorizer sees a path as the client wrote it. So handlers read the URI, and never axum's `Path`, which decodes it.

use std::sync::LazyLock;

use apimachinery::{ApiError, ApiResult};
use axum::body::Body;
use axum::routing::get;
use axum::{Extension, Router};
use http::header::CONTENT_LENGTH;
use http::{Request, Uri};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use tower::ServiceExt as _;

use super::{health, tokens};
use crate::http::body::ResponseBody;
use crate::http::respond::{self, Response};
use crate::state::RequestContext;

static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    Router::new()
        .route("/version", get(async || respond::document(&component_base::version::info()).map_err(Extension)))
        .route("/healthz", get(health::serve))
        .route("/healthz/{*check}", get(health::serve))
        .route("/livez", get(health::serve))
        .route("/livez/{*check}", get(health::serve))
        .route("/readyz", get(health::serve))
        .route("/readyz/{*check}", get(health::serve))
        .route("/metrics", get(health::metrics))
        .route("/metrics/slis", get(health::slis))
        .route("/.well-known/openid-configuration", get(tokens::openid_configuration))
        .route("/openid/v1/jwks", get(tokens::jwks))
        .fallback(async || respond::no_page())
});

/// Serves a GET or HEAD request. `path` has no trailing slash.
pub async fn serve(context: &RequestContext<'_>, path: &str) -> ApiResult<Response> {
    let target = context.parts.uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    get_from(&ROUTER, context, target.parse().map_err(ApiError::internal)?).await
}

/// Calls a router with GET, also for HEAD: the connection removes that body. Handlers get the server as an extension.
pub async fn get_from(router: &Router, context: &RequestContext<'_>, uri: Uri) -> ApiResult<Response> {
    let mut request = Request::new(Body::empty());
    *request.uri_mut() = uri;
    *request.headers_mut() = context.headers().clone();
    request.extensions_mut().insert(context.server.clone());
    call(router, request).await
}

/// Handlers fail with an `Extension<ApiError>`, which the pipeline then audits and encodes like any other error.
pub async fn call(router: &Router, request: Request<Body>) -> ApiResult<Response> {
    let Ok(response) = router.clone().oneshot(request).await;
    let (mut parts, body) = response.into_parts();
    if let Some(error) = parts.extensions.remove::<ApiError>() {
        return Err(error);
    }
    // Compression comes later. It needs the complete body, and changes its length.
    parts.headers.remove(CONTENT_LENGTH);
    let body = match body.size_hint().exact() {
        Some(_) => ResponseBody::full(body.collect().await.map_err(ApiError::internal)?.to_bytes()),
        None => ResponseBody::foreign(body),
    };
    Ok(Response::from_parts(parts, body))
}
