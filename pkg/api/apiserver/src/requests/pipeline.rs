//! The steps of every request: deadline, freshness, authentication, audit, impersonation, fairness, authorization,
//! isolation, dispatch, metrics.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use apimachinery::{ApiError, ApiResult, UserInfo};
use audit::Stage;
use auth::RequestAttributes;
use bytes::Bytes;
use fairness::{RequestTicket, SchemaWithLevel};
use futures::FutureExt as _;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode};
use hyper::upgrade::OnUpgrade;
use parking_lot::Mutex;
use registry::VersionedResource;

use super::auditing::{self, AuditedRequest};
use super::freshness::{self, FreshnessNeed};
use super::peer::ConnectionPeer;
use super::{dispatch, isolation, width};
use crate::http::body::RequestBody;
use crate::http::limits;
use crate::http::path::RequestInfo;
use crate::http::query::QueryParameters;
use crate::http::respond::{self, Response};
use crate::nonresource::{components, joining, tunnel};
use crate::state::{RequestContext, ServerState, attributes_of, metrics};

const FLOW_SCHEMA: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
const PRIORITY_LEVEL: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");

/// Marks responses that users read live and may pause: logs, consoles, forwarded streams.
#[derive(Clone, Copy)]
pub struct LongRunningResponse;

/// Marks a request that a strict audit log must not refuse. Only callers in this process can set an extension.
#[derive(Clone, Copy)]
pub struct RepairRequest;

/// Values that are set during a request and outlive its handler.
struct RequestGuards {
    started: Instant,
    /// See [`freshness::catch_up`].
    caught_up: ApiResult<bool>,
    audited: OnceLock<AuditedRequest>,
    flow: OnceLock<Arc<SchemaWithLevel>>,
    ticket: OnceLock<RequestTicket>,
}

/// Serves one request. Every error becomes a `Status`. The span leaves out the query, which can hold a command's secrets.
#[tracing::instrument(name = "request", level = "debug", skip_all, fields(method = %request.method(), path = request.uri().path()))]
pub async fn serve(server: Arc<ServerState>, request: Request<RequestBody>, peer: Arc<ConnectionPeer>) -> Response {
    let started = Instant::now();
    let (mut parts, body) = request.into_parts();
    let upgrade = parts.extensions.remove::<OnUpgrade>();
    let query = QueryParameters::parse(parts.uri.query().unwrap_or(""));
    let info = RequestInfo::parse(&parts.method, parts.uri.path(), &query);
    if !server.readiness.is_started()
        && let Err(error) = Box::pin(wait_for_start(&server, &parts, &peer)).await
    {
        return respond::error(&parts, &error);
    }
    let limit = if info.is_long_running() { Ok(None) } else { limits::deadline(&query).map(Some) };
    let deadline = limit.as_ref().ok().copied().flatten().map(|limit| tokio::time::Instant::now() + limit);
    let caught_up = if server.config.registry.is_alone() {
        Ok(false)
    } else {
        let need = FreshnessNeed::of(&info, &query, stated_user(&parts, &peer).is_some());
        Box::pin(freshness::catch_up(&server, need, deadline)).await
    };
    let catalogue;
    let mut found = server.config.registry.built_in().find(info.group, info.version, info.resource);
    if found.is_none() && info.is_resource {
        catalogue = server.catalogue();
        found = catalogue.find(info.group, info.version, info.resource);
    }
    let served = server.metrics.start(&info, found);
    let patient = info.is_long_running() && info.verb != "watch";
    let is_long_running = info.is_long_running();
    let mut admitted =
        RequestGuards { started, caught_up, audited: OnceLock::new(), flow: OnceLock::new(), ticket: OnceLock::new() };
    let outcome = match limit {
        Ok(limit) => {
            // Pinned here, or each wrapper would copy its kilobytes.
            let work = pin!(run(&server, &parts, info, found, query, body, upgrade, &peer, limit, &admitted));
            let work = AssertUnwindSafe(work).catch_unwind();
            match deadline {
                None => work.await,
                Some(deadline) => tokio::time::timeout_at(deadline, work).await.unwrap_or_else(|_| {
                    server.metrics.terminated(&served, 504);
                    Ok(Err(limits::overdue()))
                }),
            }
        }
        Err(error) => Ok(Err(error)),
    };
    let mut audited = admitted.audited.take();
    let outcome = outcome.unwrap_or_else(|_| {
        tracing::error!(path = parts.uri.path(), "request handler panicked");
        audited.iter_mut().for_each(AuditedRequest::panicked);
        Err(ApiError::internal("the server failed to handle this request"))
    });
    let (mut response, error) =
        outcome.map_or_else(|error| (respond::error(&parts, &error), Some(error)), |response| (response, None));
    if let Some(audited) = audited {
        Box::pin(audited.finish(&mut response, error.as_ref(), is_long_running)).await;
    }
    let mut response = respond::compress(&parts.headers, response);
    if let Some(flow) = admitted.flow.get() {
        response.headers_mut().insert(FLOW_SCHEMA, uid(&flow.schema_uid));
        response.headers_mut().insert(PRIORITY_LEVEL, uid(&flow.level_uid));
    }
    if response.status() == StatusCode::TOO_MANY_REQUESTS && admitted.ticket.get().is_none() {
        server.metrics.terminated(&served, 429);
    }
    if patient {
        response.extensions_mut().insert(LongRunningResponse);
    }
    server.metrics.done(&served, response.status().as_u16(), started.elapsed());
    response
}

/// Holds a request back until the server has started. Only administrators, who need no roles, may ask how it is doing.
async fn wait_for_start(server: &ServerState, parts: &Parts, peer: &ConnectionPeer) -> ApiResult<()> {
    if let Some(starting) = joining::not_yet(server, parts) {
        return Err(starting);
    }
    let is_admin = |user: Arc<UserInfo>| user.groups.iter().any(|group| group == "system:masters");
    if dispatch::is_about_server(parts.uri.path()) && authenticate(server, parts, peer).await.is_ok_and(is_admin) {
        return Ok(());
    }
    server.readiness.started().await
}

fn uid(text: &Bytes) -> HeaderValue {
    HeaderValue::from_maybe_shared(text.clone()).unwrap_or(HeaderValue::from_static(""))
}

async fn run<'a>(
    server: &'a Arc<ServerState>,
    parts: &'a Parts,
    info: RequestInfo<'a>,
    found: Option<VersionedResource<'a>>,
    query: QueryParameters<'a>,
    body: RequestBody,
    upgrade: Option<OnUpgrade>,
    peer: &ConnectionPeer,
    limit: Option<Duration>,
    admitted: &RequestGuards,
) -> ApiResult<Response> {
    if let Some(starting) = joining::not_yet(server, parts) {
        return Err(starting);
    }
    let user = authenticate(server, parts, peer).await;
    let name = selected_name(&info, &query);
    let trail = server.config.auditor.as_ref().and_then(|auditor| {
        let nobody = UserInfo::default();
        let attributes = attributes_of(user.as_deref().unwrap_or(&nobody), &info, &query, name.as_deref());
        let audited = AuditedRequest::begin(auditor, parts, peer, &attributes, admitted.started)?;
        Some(admitted.audited.get_or_init(|| audited).trail.clone())
    });
    let user = user?;
    if let Some(trail) = &trail
        && !Box::pin(trail.record(Stage::RequestReceived)).await
        && parts.extensions.get::<RepairRequest>().is_none()
    {
        return Err(ApiError::internal("failed to store audit event"));
    }
    server.feeds.apply(&server.config)?;
    let user = match auth::impersonation::impersonate(&parts.headers, &user, &*server.config.authorizer)? {
        Some(other) => {
            trail.iter().for_each(|trail| trail.impersonates(&other));
            Arc::new(other)
        }
        None => user,
    };
    let is_in_process = peer.is_in_process();
    let is_caught_up = matches!(admitted.caught_up, Ok(true));
    let context = RequestContext {
        server,
        parts,
        info,
        found,
        query,
        user,
        is_in_process,
        is_caught_up,
        trail,
        upgrade: Mutex::new(upgrade),
    };
    let attributes = context.attributes(name.as_deref());
    // Like upstream, streams to kubelets need no seat, and watches only need one while they start.
    if !context.info.is_long_running() || context.info.verb == "watch" {
        let patience = limits::patience(limit);
        enter(&context, &attributes, if is_in_process { None } else { Some(patience) }, admitted).await?;
    }
    let decision = server.config.authorizer.authorize(&attributes);
    context.trail.iter().for_each(|trail| auditing::note_decision(trail, &decision));
    decision.require(&attributes)?;
    // Only now, because the error names servers. Aggregated APIs do not need the store.
    if found.is_some() {
        admitted.caught_up.clone()?;
    }
    match peer.component() {
        Some(component) => Box::pin(components::serve(&context, component)).await,
        None if tunnel::is_path(context.info.path) => {
            Box::pin(tunnel::serve(&context, peer.address(), peer.certificates())).await
        }
        None => isolation::serve(&context, body).await,
    }
}

/// Waits for a seat. Callers in this process have no `patience` and wait as long as necessary.
async fn enter(
    context: &RequestContext<'_>,
    attributes: &RequestAttributes<'_>,
    patience: Option<Duration>,
    admitted: &RequestGuards,
) -> ApiResult<()> {
    let count = || context.found.map_or(0, |found| context.registry().count(found.resource, context.scope(found)));
    let width = width::width(&context.info, &context.query, count);
    let (flow, outcome) = context.server.fairness.enter(attributes, patience, width).await;
    if let Some(flow) = flow {
        let _ = admitted.flow.set(flow);
    }
    if let Some(ticket) = outcome.map_err(|_| limits::too_many())? {
        let _ = admitted.ticket.set(ticket);
    }
    Ok(())
}

/// The user that a loop of this process stated.
fn stated_user(parts: &Parts, peer: &ConnectionPeer) -> Option<Arc<UserInfo>> {
    if !peer.is_in_process() {
        return None;
    }
    let shared = parts.extensions.get::<Arc<UserInfo>>().cloned();
    shared.or_else(|| parts.extensions.get::<UserInfo>().cloned().map(Arc::new))
}

/// The user that an in-process caller stated, or that of the credentials.
async fn authenticate(server: &ServerState, parts: &Parts, peer: &ConnectionPeer) -> ApiResult<Arc<UserInfo>> {
    if let Some(user) = stated_user(parts, peer) {
        return Ok(user);
    }
    let bare = !has_token(&parts.headers);
    if let Some(user) = peer.known_user().filter(|_| bare) {
        return Ok(user);
    }
    let mut user = server.config.authenticator.authenticate(parts, peer.certificates());
    if user.is_err() && server.config.tokens.learn_of(parts).await {
        user = server.config.authenticator.authenticate(parts, peer.certificates());
    }
    let user = user?.ok_or_else(auth::authn::unauthorized)?;
    if bare && user.name != "system:anonymous" {
        peer.remember(user.clone());
        peer.certificates().iter().take(1).for_each(|certificate| metrics::count_certificate(certificate));
    }
    Ok(user)
}

/// Returns true if the request has credentials besides the connection's certificate.
fn has_token(headers: &HeaderMap) -> bool {
    headers.contains_key(http::header::AUTHORIZATION) || headers.contains_key(http::header::SEC_WEBSOCKET_PROTOCOL)
}

/// A list with `metadata.name=x` is authorized like a request for that object.
fn selected_name(info: &RequestInfo<'_>, query: &QueryParameters<'_>) -> Option<String> {
    if !matches!(info.verb, "list" | "watch") || !info.name.is_empty() {
        return None;
    }
    let text = query.get("fieldSelector");
    if !text.contains("metadata.name") {
        return None;
    }
    let selector = apimachinery::fields::FieldSelector::parse(text).ok()?;
    selector.exact("metadata.name").map(str::to_owned)
}
