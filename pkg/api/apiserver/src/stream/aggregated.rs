//! Forwards requests to aggregated API servers. They trust this server's statement about the user because of its
//! certificate.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::{ApiError, ApiResult};
use http::header::{HOST, HeaderName, LOCATION, UPGRADE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use http_body_util::BodyExt as _;
use model::Resource;

use super::forward::{self, ForwardTarget, passed_on, strip_hop};
use super::usage;
use crate::catalogue::aggregation::RemoteApi;
use crate::http::body::{RequestBody, ResponseBody};
use crate::http::respond::{self, Response};
use crate::outbound::go_text;
use crate::outbound::identity::identify;
use crate::state::RequestContext;

/// Clients query all group versions in sequence, so none may delay them for long.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request waits for the check of a server that others have reached.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the other server that serves the requested group version, if any. Built-in kinds take precedence over
/// aggregated ones, and these over custom kinds.
pub fn find(context: &RequestContext<'_>) -> Option<Arc<RemoteApi>> {
    if context.found.is_some_and(|found| found.resource.form.is_none()) {
        return None;
    }
    let remotes = context.server.aggregation.remotes();
    if remotes.is_empty() {
        return None;
    }
    let (group, version) = group_version(context.info.path)?;
    let found = remotes.iter().find(|remote| remote.group == group && remote.version == version)?;
    let is_own = |resource: &Arc<Resource>| resource.group == group && resource.version(version).is_some();
    (!context.registry().built_in().all().iter().any(is_own)).then(|| found.clone())
}

fn group_version(path: &str) -> Option<(&str, &str)> {
    let mut parts = path.strip_prefix("/openapi/v3").unwrap_or(path).strip_prefix("/apis/")?.split('/');
    Some((parts.next()?, parts.next()?))
}

/// If another API server has reported the requested group version as available, waits for the check of this one.
pub async fn await_own_check(context: &RequestContext<'_>) {
    let Some((group, version)) = group_version(context.info.path) else { return };
    if find(context).is_some_and(|remote| remote.available) {
        return;
    }
    let name = format!("{version}.{group}");
    let registered = context.registry().read("apiregistration.k8s.io", "apiservices", "", &name);
    if registered.as_ref().is_some_and(RemoteApi::is_reached_by_any) {
        // After that, the client gets this server's own result.
        let _ = tokio::time::timeout(CHECK_TIMEOUT, context.server.aggregation.reached(&name)).await;
    }
}

/// Forwards the request.
pub async fn forward(context: &RequestContext<'_>, remote: &RemoteApi, body: RequestBody) -> ApiResult<Response> {
    if remote.is_own() {
        return usage::serve(context).await;
    }
    if !remote.available {
        return Ok(failed(StatusCode::SERVICE_UNAVAILABLE, "service unavailable"));
    }
    let outbound = &context.server.aggregation.outbound;
    let place = remote.place();
    let uri = &context.parts.uri;
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let answer = if context.headers().contains_key(UPGRADE) && context.upgrade.lock().is_some() {
        let stream = match outbound.connect(&place, &remote.trust).await {
            Ok(stream) => stream,
            Err(why) => return Ok(unreachable(&why.to_string())),
        };
        let mut identity = HeaderMap::new();
        identify(&mut identity, &context.user)?;
        let host = place.to_string();
        let forward_target = ForwardTarget { stream, host: &host, path, upgrades: true, headers: identity };
        forward::forward(context, forward_target, body).await?
    } else {
        let client = outbound.client(&place, &remote.trust).map_err(ApiError::internal)?;
        let mut request = Request::new(body.boxed_unsync());
        *request.method_mut() = context.parts.method.clone();
        *request.uri_mut() = format!("https://{place}{path}").parse().map_err(ApiError::internal)?;
        *request.headers_mut() = headers(context)?;
        let asked = client.request(request);
        let answer = if context.info.is_resource {
            asked.await
        } else {
            match tokio::time::timeout(DISCOVERY_TIMEOUT, asked).await {
                Ok(answer) => answer,
                Err(_) => return Ok(unreachable("context deadline exceeded")),
            }
        };
        match answer {
            Ok(answer) => answer.map(ResponseBody::foreign),
            Err(error) => return Ok(unreachable(&go_text(&error))),
        }
    };
    if answer.status().is_redirection() && answer.headers().contains_key(LOCATION) {
        // Clients would follow it with their credentials for this server.
        let why = "the backend attempted to redirect this request, which is not permitted";
        return Ok(failed(StatusCode::BAD_GATEWAY, why));
    }
    let (mut parts, body) = answer.into_parts();
    if parts.status != StatusCode::SWITCHING_PROTOCOLS {
        strip_hop(&mut parts.headers);
    }
    Ok(Response::from_parts(parts, body))
}

fn unreachable(why: &str) -> Response {
    failed(StatusCode::SERVICE_UNAVAILABLE, &format!("error trying to reach service: {why}"))
}

/// An error in the form of upstream's aggregator: plain text instead of a Status.
fn failed(code: StatusCode, why: &str) -> Response {
    let mut response = respond::text(code, format!("{why}\n"));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// The client's headers with its identity instead of its credentials.
fn headers(context: &RequestContext<'_>) -> ApiResult<HeaderMap> {
    let asked = context.headers();
    let mut headers = passed_on(asked, false);
    for (name, value) in
        [("x-forwarded-host", asked.get(HOST).cloned()), ("x-forwarded-proto", Some(HeaderValue::from_static("https")))]
    {
        if let Some(value) = value {
            headers.insert(HeaderName::from_static(name), value);
        }
    }
    let uri = HeaderValue::from_bytes(context.parts.uri.path().as_bytes()).map_err(ApiError::internal)?;
    headers.insert(HeaderName::from_static("x-forwarded-uri"), uri);
    identify(&mut headers, &context.user)?;
    Ok(headers)
}
