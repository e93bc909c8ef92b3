//! Snapshots on the disk of this server. Only administrators have access; no role grants it.
//!
//! | Method and path | Purpose |
//! |---|---|
//! | `GET /v1-coracle/snapshots` | lists all snapshots |
//! | `GET /v1-coracle/snapshots/check` | checks the backups in the bucket |
//! | `POST /v1-coracle/snapshots` | saves one: `{"name": …}`, while the client waits |
//! | `DELETE /v1-coracle/snapshots` | deletes the oldest of a name: `{"name": …, "retention": …}` |
//! | `DELETE /v1-coracle/snapshots/NAME` | deletes one |
//!
//! Saving a large cluster takes time. The response has a line of JSON per second, `{"progress": …}`, and then the
//! result: the snapshot, or a `Status` with the error. If the client disconnects, the snapshot is cancelled.

use apimachinery::{ApiError, ApiResult};
use bytes::Bytes;
use futures::StreamExt as _;
use http::{Method, StatusCode};
use serde_json::Value;

use crate::http::body::{RequestBody, ResponseBody};
use crate::http::negotiate::Format;
use crate::http::respond::{self, Response};
use crate::state::snapshots::{CHECK, PATH, Saving};
use crate::state::{Context, method_not_allowed};

/// Returns true for the paths of this module.
pub fn is_path(path: &str) -> bool {
    path == PATH || name_in(path).is_some()
}

fn name_in(path: &str) -> Option<&str> {
    path.strip_prefix(PATH)?.strip_prefix('/').filter(|name| !name.is_empty() && !name.contains('/'))
}

pub async fn serve(context: &Context<'_>, path: &str, body: RequestBody) -> ApiResult<Response> {
    let Some(snapshots) = &context.server.config.snapshots else { return Err(ApiError::page_not_found()) };
    let answer = match (&context.parts.method, name_in(path)) {
        (&Method::GET, None) => snapshots.list().await?,
        (&Method::GET, Some(CHECK)) => snapshots.check().await,
        (&Method::POST, None) => {
            let request = request(body).await?;
            tracing::info!(user = context.user.name, "saving a snapshot");
            return Ok(lines(context, snapshots.save(&request).await?));
        }
        (&Method::DELETE, None) => {
            let request = request(body).await?;
            tracing::info!(user = context.user.name, "deleting old snapshots");
            snapshots.prune(&request).await?
        }
        (&Method::DELETE, Some(name)) => {
            tracing::info!(snapshot = name, user = context.user.name, "deleting a snapshot");
            snapshots.delete(name).await?
        }
        _ => return Err(method_not_allowed()),
    };
    Ok(respond::json(StatusCode::OK, &answer))
}

/// Sends each value as a line, until the last one or shutdown.
fn lines(context: &Context<'_>, saving: Saving) -> Response {
    let line = |outcome: ApiResult<Value>| {
        let value = outcome.unwrap_or_else(|error| error.to_status());
        Ok(Bytes::from(format!("{value}\n")))
    };
    let ended = context.server.shutdown.token().cancelled_owned();
    let body = ResponseBody::stream(saving.map(line).take_until(ended));
    respond::stream(respond::content_type(Format::Json), body)
}

async fn request(body: RequestBody) -> ApiResult<Value> {
    let bytes = body.read().await?;
    serde_json::from_slice(&bytes).map_err(|error| ApiError::bad_request(format!("not JSON: {error}")))
}
