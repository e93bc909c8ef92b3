//! Endpoints for machines that join the cluster, and for administrators who manage its servers.
//!
//! | Method and path | Allowed for | Purpose |
//! |---|---|---|
//! | `GET /cacerts` | anyone | the certificate of the servers' authority, PEM |
//! | `GET /v1-coracle/config` | holders of a token, nodes | the settings that an agent needs |
//! | `GET /v1-coracle/servers` | administrators | the servers of the cluster |
//! | `POST /v1-coracle/servers` | the server token | compares settings; returns the keys that all servers share |
//! | `POST /v1-coracle/servers/NAME` | the server token | adds a server that is ready to receive the state |
//! | `DELETE /v1-coracle/servers/NAME` | administrators | removes a server |
//! | `GET /v1-coracle/store` | administrators | statistics of the store on all servers |
//! | `GET /v1-coracle/keys` | administrators | the state of certificates and keys on all servers |
//! | `POST /v1-coracle/keys` | administrators | begins to replace some of them |

use apimachinery::status::Details;
use apimachinery::{ApiError, ApiResult};
use auth::authn::join_token::SERVER_USER;
use auth::bootstrap::joining::{AUTHORITY_PATH, CONFIG_PATH, KEYS_PATH, SERVERS_PATH, STORE_PATH};
use http::request::Parts;
use http::{Method, StatusCode};
use serde_json::Value;

use crate::http::body::RequestBody;
use crate::http::respond::{self, Response};
use crate::state::{Context, State, method_not_allowed};

/// Returns true for the paths of this module.
pub fn is_path(path: &str) -> bool {
    path == AUTHORITY_PATH
        || path == CONFIG_PATH
        || path == SERVERS_PATH
        || path == STORE_PATH
        || path == KEYS_PATH
        || server_name(path).is_some()
}

/// The response to joining machines while this server starts. Roles and tokens are not loaded yet, so authorization
/// would refuse them.
pub fn not_yet(server: &State, parts: &Parts) -> Option<ApiError> {
    let path = parts.uri.path();
    let asks_for_servers = path == SERVERS_PATH || server_name(path).is_some();
    let of_joiners = matches!(path, AUTHORITY_PATH | CONFIG_PATH) || (asks_for_servers && parts.method == Method::POST);
    let joining = server.config.joining.as_ref().filter(|_| of_joiners)?;
    if server.readiness.is_started() && joining.has_started() {
        return None;
    }
    let again = Details { retry_after_seconds: 1, ..Details::default() };
    Some(ApiError::service_unavailable("the server is starting").with_details(again))
}

fn server_name(path: &str) -> Option<&str> {
    path.strip_prefix(SERVERS_PATH)?.strip_prefix('/').filter(|name| !name.is_empty() && !name.contains('/'))
}

pub async fn serve(context: &Context<'_>, path: &str, body: RequestBody) -> ApiResult<Response> {
    let Some(joining) = &context.server.config.joining else { return Err(ApiError::page_not_found()) };
    let method = &context.parts.method;
    let answer = match (method, path, server_name(path)) {
        (&Method::GET, AUTHORITY_PATH, _) => return Ok(respond::text(StatusCode::OK, joining.authority())),
        (&Method::GET, CONFIG_PATH, _) => joining.config(),
        (&Method::GET, SERVERS_PATH, _) => joining.servers().await?,
        (&Method::GET, STORE_PATH, _) => joining.store().await?,
        (&Method::GET, KEYS_PATH, _) => joining.keys().await?,
        (&Method::POST, KEYS_PATH, _) => {
            let request = json_of(body).await?;
            joining.rotate(&request)?;
            tracing::info!(%request, user = context.user.name, "replacing keys of the cluster");
            request
        }
        (&Method::POST, SERVERS_PATH, _) => {
            let request = joiner(context, body).await?;
            let answer = joining.admit(&request);
            let refused = answer.as_ref().err().map(|error| error.message().to_owned());
            // Every request for the cluster's keys is logged, whether it succeeds or not.
            tracing::info!(joiner = request["name"].as_str(), refused, "server requested the keys of the cluster");
            answer?
        }
        (&Method::POST, _, Some(name)) => {
            let request = joiner(context, body).await?;
            tracing::info!(joiner = name, "server requests to join the cluster");
            joining.add(name, &request).await?
        }
        (&Method::DELETE, _, Some(name)) => {
            tracing::info!(server = name, user = context.user.name, "removing a server");
            joining.remove(name).await?
        }
        _ => return Err(method_not_allowed()),
    };
    Ok(respond::json(StatusCode::OK, &answer))
}

/// Reads the request of a joining server. It must have the server token itself: roles and impersonation are not enough.
async fn joiner(context: &Context<'_>, body: RequestBody) -> ApiResult<Value> {
    let token = auth::authn::bearer_of(context.parts);
    let verified = token.and_then(|token| context.server.config.tokens.review(&token, &[]).ok().flatten());
    if verified.is_none_or(|verified| verified.user.name != SERVER_USER) {
        let why = "servers need the server token to join: see server/token in the data folder of a server".to_owned();
        return Err(ApiError::new(403, "Forbidden", why));
    }
    json_of(body).await
}

async fn json_of(body: RequestBody) -> ApiResult<Value> {
    let bytes = body.read().await?;
    serde_json::from_slice(&bytes).map_err(|error| ApiError::bad_request(format!("not JSON: {error}")))
}
