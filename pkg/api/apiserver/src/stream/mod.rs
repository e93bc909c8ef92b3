//! Requests that are forwarded: to kubelets (logs, exec, attach, port-forward), to pods, Services and nodes (the
//! `proxy` endpoints), and to aggregated API servers. Upgrades to other protocols are supported.

pub mod aggregated;
mod connect;
mod errors;
mod exit_status;
mod forward;
mod html_links;
mod pods;
mod proxy;
mod rewrite;
mod usage;
pub mod websocket;

use apimachinery::{ApiError, ApiResult};
use auth::RequestAttributes;
use http::Method;
use registry::VersionedResource;

use crate::http::body::RequestBody;
use crate::http::respond::Response;
use crate::state::{RequestContext, method_not_allowed};

/// Handles `log`, `exec`, `attach`, `portforward` and `proxy`.
pub async fn serve(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    body: RequestBody,
) -> ApiResult<Response> {
    let info = &context.info;
    let sub = found.version.subresource(info.subresource).ok_or_else(ApiError::page_not_found)?;
    // OPTIONS has no verb, but applications may use it.
    let is_options = sub.name == "proxy" && context.parts.method == Method::OPTIONS;
    if !is_options && !sub.verbs.contains(info.verb) {
        return Err(method_not_allowed());
    }
    if sub.name != "log" {
        require_create(context)?;
        connect::admit(context, found, sub).await?;
    }
    match (found.resource.plural, sub.name) {
        ("pods", "log") => pods::log(context, found, body).await,
        ("pods", "exec" | "attach") => pods::exec(context, found, body, sub.name).await,
        ("pods", "portforward") => pods::port_forward(context, found, body).await,
        ("pods", "proxy") => proxy::pod(context, found, body).await,
        ("services", "proxy") => proxy::service(context, body).await,
        ("nodes", "proxy") => proxy::node(context, found, body).await,
        _ => Err(ApiError::page_not_found()),
    }
}

/// A WebSocket starts with GET but has the effect of POST, so the user needs both permissions.
fn require_create(context: &RequestContext<'_>) -> ApiResult<()> {
    let info = &context.info;
    if context.parts.method != Method::GET || !matches!(info.subresource, "exec" | "attach" | "portforward") {
        return Ok(());
    }
    let attributes = RequestAttributes {
        namespace: &info.namespace,
        subresource: info.subresource,
        name: &info.name,
        api_version: info.version,
        ..RequestAttributes::resource(&context.user, "create", info.group, info.resource)
    };
    auth::authz::require(&*context.server.config.authorizer, &attributes)
}
