//! Handles requests for resources. Follows `k8s.io/apiserver/pkg/endpoints/handlers`.
//! See <https://kubernetes.io/docs/reference/using-api/api-concepts/>.

mod components;
mod decode;
mod escalation;
mod expected;
mod go;
mod items;
mod list;
mod options;
mod pace;
mod partial;
mod patch;
mod render;
mod reviews;
mod splice;
mod subresource;
mod table;
mod untyped;
mod watch;
mod write;

use apimachinery::{ApiError, ApiResult};
use http::StatusCode;
use registry::VersionedResource;

use crate::http::body::RequestBody;
use crate::http::respond::{self, Response};
use crate::http::warnings;
use crate::state::{RequestContext, method_not_allowed, metrics};
use crate::stream::websocket;

pub use go::not_registered;
pub use list::list;

/// Deprecated resources, with the warning for every request.
const DEPRECATED: [(&str, &str); 2] = [
    ("endpoints", "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice"),
    ("componentstatuses", "v1 ComponentStatus is deprecated in v1.19+"),
];

pub async fn serve(context: &RequestContext<'_>, body: RequestBody) -> ApiResult<Response> {
    let answer = answer(context, body).await;
    let deprecated =
        DEPRECATED.iter().find(|(plural, _)| context.info.group.is_empty() && context.info.resource == *plural);
    let own = context.found.and_then(|found| found.version.deprecation.as_deref());
    let Some(warning) = own.or(deprecated.map(|(_, warning)| *warning)) else { return answer };
    if let Some(found) = context.found {
        metrics::note_deprecated(found, context.info.subresource);
    }

    // Errors carry the warning too.
    let mut response = answer.unwrap_or_else(|error| respond::error(context.parts, &error));
    warnings::add(response.headers_mut(), &[warning.to_owned()]);
    Ok(response)
}

async fn answer(context: &RequestContext<'_>, body: RequestBody) -> ApiResult<Response> {
    let info = &context.info;
    let Some(found) = context.found else {
        let known = info.group.is_empty() || context.registry().catalogue().has_group(info.group);
        return if known { Err(ApiError::page_not_found()) } else { Ok(respond::no_page()) };
    };
    check_scope(context, found)?;
    if !info.subresource.is_empty() {
        return Box::pin(subresource::serve(context, found, body)).await;
    }
    // Objects are created through the collection, and updated through their own path.
    let misplaced = match info.verb {
        "create" => !info.name.is_empty(),
        "update" | "patch" => info.name.is_empty(),
        _ => false,
    };
    if misplaced || !found.resource.verbs.contains(info.verb) {
        return Err(method_not_allowed());
    }
    options::check_write(context)?;
    // The futures of writes are boxed, so that the far more frequent reads do not carry their size.
    match info.verb {
        "get" | "list" if found.resource.plural == "componentstatuses" => {
            Box::pin(components::serve(context, found)).await
        }
        "get" => get(context, found).await,
        "list" => list(context, found).await,
        "watch" => websocket::watch(context, watch::serve(context, found).await?),
        "create" if found.resource.virtual_resource => Box::pin(reviews::serve(context, found, body)).await,
        "create" => Box::pin(write::create(context, found, body)).await,
        "update" => Box::pin(write::update(context, found, body, "")).await,
        "patch" => Box::pin(write::patch(context, found, body, "")).await,
        "delete" => Box::pin(write::delete(context, found, body)).await,
        "deletecollection" => Box::pin(write::delete_collection(context, found, body)).await,
        _ => Err(method_not_allowed()),
    }
}

/// Checks that name and namespace match the scope of the resource.
fn check_scope(context: &RequestContext<'_>, found: VersionedResource<'_>) -> ApiResult<()> {
    let info = &context.info;
    let namespaced = found.resource.namespaced;
    if !namespaced && !info.namespace.is_empty() && info.resource != "namespaces" {
        return Err(ApiError::page_not_found());
    }
    if namespaced && info.namespace.is_empty() {
        if !info.name.is_empty() {
            return Err(ApiError::page_not_found());
        }
        if !matches!(info.verb, "list" | "watch") {
            return Err(method_not_allowed());
        }
    }
    Ok(())
}

async fn get(context: &RequestContext<'_>, found: VersionedResource<'_>) -> ApiResult<Response> {
    let media = render::negotiate(context, found, false)?;
    reach_version(context).await?;
    let stored = context.registry().get(found.resource, &context.info.namespace, &context.info.name)?;
    render::stored(context, found, &stored, StatusCode::OK, media)
}

/// Waits until the state is as new as a GET request requires.
async fn reach_version(context: &RequestContext<'_>) -> ApiResult<()> {
    let version = context.query.get("resourceVersion");
    let registry = context.registry();
    // Boxed, because a single server never waits unless the client asks for a revision.
    if version.is_empty() && (context.is_caught_up || registry.is_alone()) {
        Ok(())
    } else {
        Box::pin(registry.reach_version(version)).await
    }
}
