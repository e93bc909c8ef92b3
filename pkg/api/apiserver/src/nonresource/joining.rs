//! Endpoints for machines that join the cluster, and for administrators who manage its servers.
//!
//! `auth::bootstrap::joining` has the roles of joining machines. Everything else is for administrators.

use std::sync::{Arc, LazyLock};

use admin_api::paths::{
    AUTHORITY_PATH, CONFIG_PATH, JOIN_SETTINGS_PATH, KEYS_PATH, PROBLEMS_PATH, SERVERS_PATH, SETTINGS_PATH, STORE_PATH,
    server_path,
};
use admin_api::servers::ChangedServer;
use apimachinery::status::StatusDetails;
use apimachinery::{ApiError, ApiResult};
use auth::authn::join_token::SERVER_USER;
use axum::Extension;
use axum::body::Body;
use axum::routing::{get, post};
use http::request::Parts;
use http::{Method, StatusCode, Uri};
use serde_json::Value;

use super::admin_router::{AdminCall, AdminRouter, HandlerResult, NAME, name_in, read_message, reply};
use crate::http::body::RequestBody;
use crate::http::respond::{self, Response};
use crate::state::joining::ClusterAdminApi;
use crate::state::{RequestContext, ServerState};

type JoinCall = Extension<AdminCall<Arc<dyn ClusterAdminApi>>>;

static ROUTER: LazyLock<AdminRouter> = LazyLock::new(|| {
    AdminRouter::default()
        .route(AUTHORITY_PATH, get(authority))
        .route(CONFIG_PATH, get(async |call: JoinCall| reply(call.api.config())))
        .route(SERVERS_PATH, get(async |call: JoinCall| reply(call.api.servers().await?)).post(admit_server))
        .route(&server_path(NAME), post(add_server).delete(remove_server))
        .route(JOIN_SETTINGS_PATH, post(settings_to_join))
        .route(SETTINGS_PATH, get(async |call: JoinCall| reply(call.api.settings().await?)).post(change_settings))
        .route(STORE_PATH, get(async |call: JoinCall| reply(call.api.store().await?)))
        .route(PROBLEMS_PATH, get(async |call: JoinCall| reply(call.api.problems().await)))
        .route(KEYS_PATH, get(async |call: JoinCall| reply(call.api.keys().await?)).post(rotate_keys))
});

/// Returns true for the paths of this module.
pub fn is_path(path: &str) -> bool {
    ROUTER.has(path)
}

pub async fn serve(context: &RequestContext<'_>, body: RequestBody) -> ApiResult<Response> {
    Box::pin(ROUTER.serve(context, context.server.config.joining.clone(), body)).await
}

/// The response to joining machines while this server starts. Roles and tokens are not loaded yet, so authorization
/// would refuse them.
pub fn not_yet(server: &ServerState, parts: &Parts) -> Option<ApiError> {
    let path = parts.uri.path();
    let asks_for_servers = path.starts_with(SERVERS_PATH) && is_path(path);
    let of_joiners = matches!(path, AUTHORITY_PATH | CONFIG_PATH) || (asks_for_servers && parts.method == Method::POST);
    let joining = server.config.joining.as_ref().filter(|_| of_joiners)?;
    if server.readiness.is_started() && joining.has_started() {
        return None;
    }
    let again = StatusDetails { retry_after_seconds: 1, ..StatusDetails::default() };
    Some(ApiError::service_unavailable("the server is starting").with_details(again))
}

/// The servers' CA, or the answer to a challenge of a machine that has got it already.
async fn authority(call: JoinCall, parts: Parts) -> HandlerResult {
    let text = match parts.headers.get(pki::TokenChallenge::HEADER) {
        None => Some(call.api.authority()),
        Some(challenge) => challenge.to_str().ok().and_then(|challenge| call.api.answer_challenge(challenge)),
    };
    Ok(respond::text(StatusCode::OK, text.ok_or_else(|| ApiError::new(401, "Unauthorized", "unknown token"))?))
}

/// Compares settings, and returns the keys that all servers share.
async fn admit_server(call: JoinCall, parts: Parts, body: Body) -> HandlerResult {
    let request = joiner(&call.server, &parts, body).await?;
    let keys = call.api.admit(&request);
    let refused = keys.as_ref().err().map(|error| error.message().to_owned());
    // Every request for the cluster's keys is logged, whether it succeeds or not.
    tracing::info!(joiner = request["name"].as_str(), refused, "server requested the keys of the cluster");
    reply(keys?)
}

/// Adds a server that is ready to receive the state.
async fn add_server(call: JoinCall, parts: Parts, body: Body) -> HandlerResult {
    let request = joiner(&call.server, &parts, body).await?;
    let name = name_in(&parts.uri);
    tracing::info!(joiner = name, "server requests to join the cluster");
    call.api.add(name, &request).await?;
    reply(ChangedServer { name: name.to_owned() })
}

async fn remove_server(call: JoinCall, uri: Uri) -> HandlerResult {
    let name = name_in(&uri);
    tracing::info!(server = name, user = call.user.name, "removing a server");
    call.api.remove(name).await?;
    reply(ChangedServer { name: name.to_owned() })
}

async fn rotate_keys(call: JoinCall, body: Body) -> HandlerResult {
    let request: Value = read_message(body).await?;
    call.api.rotate(&request)?;
    tracing::info!(%request, user = call.user.name, "replacing keys of the cluster");
    reply(request)
}

async fn settings_to_join(call: JoinCall, parts: Parts, body: Body) -> HandlerResult {
    joiner(&call.server, &parts, body).await?;
    reply(call.api.settings_to_join())
}

async fn change_settings(call: JoinCall, body: Body) -> HandlerResult {
    let revision = call.api.change_settings(&read_message(body).await?).await?;
    tracing::info!(user = call.user.name, revision, "changed the cluster's settings");
    reply(revision)
}

/// Reads the request of a joining server. It must have the server token itself: roles and impersonation are not enough.
async fn joiner(server: &ServerState, parts: &Parts, body: Body) -> ApiResult<Value> {
    let token = auth::authn::bearer_of(parts);
    let verified = token.and_then(|token| server.config.tokens.review(&token, &[]).ok().flatten());
    if verified.is_none_or(|verified| verified.user.name != SERVER_USER) {
        let why =
            "servers need the server token to join: see server/token in the data directory of a server".to_owned();
        return Err(ApiError::new(403, "Forbidden", why));
    }
    read_message(body).await
}
