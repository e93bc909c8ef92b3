//! Selects the handler of a request by its parsed path; there is no route table.

use apimachinery::ApiResult;
use http::Method;

use crate::http::body::RequestBody;
use crate::http::respond::{self, Response};
use crate::nonresource::{discovery, health, joining, openapi, snapshots, tokens};
use crate::resource;
use crate::state::{Context, method_not_allowed};
use crate::stream::aggregated;

pub async fn serve(context: &Context<'_>, body: RequestBody) -> ApiResult<Response> {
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
        return joining::serve(context, path, body).await;
    }
    if snapshots::is_path(path) {
        return snapshots::serve(context, path, body).await;
    }
    if !matches!(context.parts.method, Method::GET | Method::HEAD) {
        return Err(method_not_allowed());
    }
    let path = if path.len() > 1 { path.trim_end_matches('/') } else { path };
    match path {
        "/version" => respond::document(&component_base::version::info()),
        "/healthz" | "/livez" | "/readyz" => health::serve(context, &path[1..]).await,
        "/metrics" => {
            context.server.fairness.observe();
            Ok(health::metrics(context))
        }
        "/metrics/slis" => Ok(health::slis(context).await),
        "/.well-known/openid-configuration" => Ok(tokens::openid_configuration(context)),
        "/openid/v1/jwks" => Ok(tokens::jwks(context)),
        "/" => discovery::root(context),
        _ if path.starts_with("/openapi/") => openapi::serve(context, path),
        _ if is_health_part(path) => health::serve(context, &path[1..]).await,
        _ => discovery::serve(context, path),
    }
}

/// Whether a path is about the servers themselves, and not about the objects that they store.
pub fn is_about_server(path: &str) -> bool {
    is_probe(path) || joining::is_path(path)
}

/// Whether a path is one of those that monitoring and load balancers ask.
pub fn is_probe(path: &str) -> bool {
    matches!(path, "/version" | "/healthz" | "/livez" | "/readyz" | "/metrics" | "/metrics/slis")
        || is_health_part(path)
}

/// Matches `/readyz/ping` and the like.
fn is_health_part(path: &str) -> bool {
    ["/healthz/", "/livez/", "/readyz/"].iter().any(|prefix| path.starts_with(prefix))
}
