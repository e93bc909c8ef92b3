//! Snapshots on the disk of this server. Only administrators have access; no role grants it.
//!
//! Saving a large cluster takes time. The response has a line of JSON per second, `{"progress": …}`, and then the
//! result: the snapshot, or a `Status` with the error. If the client disconnects, the snapshot is cancelled.

use std::sync::{Arc, LazyLock};

use admin_api::paths::{BACKUP_CHECK_PATH, SNAPSHOTS_PATH, snapshot_path};
use admin_api::snapshots::{DeletedSnapshots, SaveEvent};
use apimachinery::ApiResult;
use axum::Extension;
use axum::body::Body;
use axum::routing::{delete, get};
use bytes::Bytes;
use futures::StreamExt as _;
use http::Uri;

use super::admin_router::{AdminCall, AdminRouter, HandlerResult, NAME, name_in, read_message, reply};
use crate::http::body::{RequestBody, ResponseBody};
use crate::http::negotiate::WireFormat;
use crate::http::respond::{self, Response};
use crate::state::RequestContext;
use crate::state::snapshots::SnapshotService;

type SnapshotCall = Extension<AdminCall<Arc<dyn SnapshotService>>>;

static ROUTER: LazyLock<AdminRouter> = LazyLock::new(|| {
    AdminRouter::default()
        .route(SNAPSHOTS_PATH, get(async |call: SnapshotCall| reply(call.api.list().await?)).post(save).delete(prune))
        .route(&snapshot_path(NAME), delete(delete_one))
        // A snapshot may have this name, too.
        .route(BACKUP_CHECK_PATH, get(async |call: SnapshotCall| reply(call.api.check().await)).delete(delete_one))
});

/// Returns true for the paths of this module.
pub fn is_path(path: &str) -> bool {
    ROUTER.has(path)
}

pub async fn serve(context: &RequestContext<'_>, body: RequestBody) -> ApiResult<Response> {
    Box::pin(ROUTER.serve(context, context.server.config.snapshots.clone(), body)).await
}

/// Sends each event as a line, until the last one or shutdown.
async fn save(call: SnapshotCall, body: Body) -> HandlerResult {
    let request = read_message(body).await?;
    tracing::info!(user = call.user.name, "saving a snapshot");
    let events = call.api.save(request).await?;
    let line = |event: ApiResult<SaveEvent>| {
        let value = event.map_or_else(|error| Ok(error.to_status()), serde_json::to_value)?;
        Ok(Bytes::from(format!("{value}\n")))
    };
    let ended = call.server.shutdown.token().cancelled_owned();
    let body = ResponseBody::stream(events.map(line).take_until(ended));
    Ok(respond::stream(respond::content_type(WireFormat::Json), body))
}

async fn prune(call: SnapshotCall, body: Body) -> HandlerResult {
    let request = read_message(body).await?;
    tracing::info!(user = call.user.name, "deleting old snapshots");
    reply(call.api.prune(request).await?)
}

async fn delete_one(call: SnapshotCall, uri: Uri) -> HandlerResult {
    let name = name_in(&uri);
    tracing::info!(snapshot = name, user = call.user.name, "deleting a snapshot");
    call.api.delete(name).await?;
    reply(DeletedSnapshots { deleted: vec![name.to_owned()] })
}
