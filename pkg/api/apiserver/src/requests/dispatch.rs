//! Selects the handler of a request by its parsed path. Only fixed paths have a route table: CRDs and APIServices
//! change those of resources, discovery and OpenAPI.

use apimachinery::ApiResult;
use http::Method;

use crate::http::body::RequestBody;
use crate::http::respond::{self, Response};
use crate::nonresource::{discovery, joining, openapi, routes, snapshots};
use crate::resource;
use crate::state::{RequestContext, method_not_allowed};
use crate::stream::aggregated;

pub async fn serve(context: &RequestContext<'_>, body: RequestBody) -> ApiResult<Response> {
    if context.is_caught_up && context.found.is_none() {
        Box::pin(aggregated::await_own_check(context)).await;
    }
    if let Some(remote) = aggregated::find(context) {
        return Box::pin(aggregated::forward(context, &remote, body)).await;
    }
    if context.info.is_resource {
        return resource::serve(context, body).await;
    }
    let path = context.info.path;
    if joining::is_path(path) {
        return joining::serve(context, body).await;
    }
    if snapshots::is_path(path) {
        return snapshots::serve(context, body).await;
    }
    if !matches!(context.parts.method, Method::GET | Method::HEAD) {
        return Err(method_not_allowed());
    }
    let path = if path.len() > 1 { path.trim_end_matches('/') } else { path };
    match path {
        "/" => discovery::root(context),
        _ if path.starts_with("/openapi/") => Box::pin(openapi::serve(context, path)).await,
        _ if path.starts_with("/api") => discovery::serve(context, path),
        _ if path.starts_with('/') => Box::pin(routes::serve(context, path)).await,
        _ => Ok(respond::no_page()),
    }
}

/// Whether a path is about the servers themselves, and not about the objects that they store.
pub fn is_about_server(path: &str) -> bool {
    is_probe(path) || joining::is_path(path)
}

/// Whether a path is one of those that monitoring and load balancers ask.
pub fn is_probe(path: &str) -> bool {
    matches!(path, "/version" | "/healthz" | "/livez" | "/readyz" | "/metrics" | "/metrics/slis")
        || ["/healthz/", "/livez/", "/readyz/"].iter().any(|prefix| path.starts_with(prefix))
}
