//! Keeps expensive requests away from the threads that Raft, Leases and health checks need.
//!
//! A request is heavy if its body and its stored object are large as trees. Heavy requests share a budget of memory, and
//! run in the slow lane: a few threads with a low priority. A small request can be slow too, because of a schema or an
//! expression. That shows only when it runs, so later requests of its kind take the slow lane for a while.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use apimachinery::size::{VALUE, WEIGHT_MAX, weight_of_json};
use apimachinery::{ApiError, ApiResult};
use bytes::Bytes;
use http_body::Body as _;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::SemaphorePermit;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument as _;

use super::dispatch;
use crate::http::body::{REQUEST_BODY_MAX, RequestBody};
use crate::http::limits;
use crate::http::path::RequestInfo;
use crate::http::query::QueryParameters;
use crate::http::respond::Response;
use crate::lanes::{RequestKind, SLOW_LANE};
use crate::state::RequestContext;

/// From this weight on, a request takes milliseconds.
const HEAVY: usize = 1 << 20;
/// About so many copies of its object does a write make.
const COPIES: usize = 6;
/// Larger bodies count against the limit for buffers.
const LARGE_BODY: usize = 64 << 10;
/// A request that keeps its thread for this long is slow.
const SLOW: Duration = Duration::from_millis(100);

pub async fn serve(context: &RequestContext<'_>, body: RequestBody) -> ApiResult<Response> {
    let info = &context.info;
    if context.found.is_none() || info.is_long_running() {
        return dispatch::serve(context, body).await;
    }
    let lanes = &context.server.lanes;
    let (body, weight, _buffer) = match info.verb {
        "get" | "list" => (body, 0, None),
        _ => weigh(context, body).await?,
    };
    // Leases are small and simple; if one seemed slow, the machine was.
    let is_slow = || info.resource != "leases" && lanes.is_slow(|| kind_of(context));
    if weight < HEAVY && !is_slow() {
        return timed(context, body).await;
    }
    let share = match weight {
        ..HEAVY => 0,
        _ if context.server.memory.make_room(weight * COPIES) => weight.min(WEIGHT_MAX),
        // Near the limit of memory, heavy requests run one at a time.
        _ => WEIGHT_MAX,
    };
    let share = u32::try_from(share).unwrap_or(u32::MAX);
    let trees = lanes.trees.clone().acquire_many_owned(share).await.map_err(ApiError::internal)?;
    Box::pin(in_slow_lane(context, body, trees)).await
}

fn kind_of(context: &RequestContext<'_>) -> RequestKind {
    (context.user.name.clone(), context.info.verb, context.info.resource.to_owned())
}

/// Reads the body of a write. Returns it with the weight of the request, and its share of the buffers.
async fn weigh<'a>(
    context: &RequestContext<'a>,
    body: RequestBody,
) -> ApiResult<(RequestBody, usize, Option<SemaphorePermit<'a>>)> {
    let announced = body.size_hint().exact().and_then(|length| u32::try_from(length).ok());
    let buffers = &context.server.lanes.buffers;
    let mut buffer = None;
    // No waiting here: an unread body takes the window of its HTTP/2 connection from those that have a share.
    let reserve = |length| {
        if length > LARGE_BODY && buffer.is_none() {
            let share = buffers.try_acquire_many(announced.unwrap_or(REQUEST_BODY_MAX as u32));
            buffer = Some(share.map_err(|_| limits::too_many())?);
        }
        Ok(())
    };
    let bytes = body.read_with(reserve).await?;
    let info = &context.info;
    let named = context.found.filter(|_| !info.name.is_empty());
    let stored = named.and_then(|found| context.registry().stored_text(found.resource, &info.namespace, &info.name));
    let weight = weight_of_body(&bytes) + stored.map_or(0, |text| weight_of_json(&text));
    Ok((RequestBody::Whole(bytes), weight, buffer))
}

/// Protobuf and YAML cannot be weighed without parsing them, so each byte counts as a value or two.
fn weight_of_body(bytes: &Bytes) -> usize {
    if matches!(bytes.first(), Some(b'{' | b'[')) { weight_of_json(bytes) } else { bytes.len() * 2 * VALUE }
}

/// Serves a request on this thread, and notes its kind if it is slow.
async fn timed(context: &RequestContext<'_>, body: RequestBody) -> ApiResult<Response> {
    let mut work = pin!(dispatch::serve(context, body));
    let poll = std::future::poll_fn(|waker| {
        let started = Instant::now();
        let polled = work.as_mut().poll(waker);
        if started.elapsed() >= SLOW {
            context.server.lanes.note_slow(kind_of(context));
        }
        polled
    });
    poll.await
}

/// `share` is released when the work ends, which can be after the client has left.
async fn in_slow_lane(
    context: &RequestContext<'_>,
    body: RequestBody,
    share: impl Send + 'static,
) -> ApiResult<Response> {
    let Some(lane) = &*SLOW_LANE else { return timed(context, body).await };
    let server = Arc::clone(context.server);
    let parts = context.parts.clone();
    let user = context.user.clone();
    let is_in_process = context.is_in_process;
    let trail = context.trail.clone();
    let is_caught_up = context.is_caught_up;
    let home = Handle::current();
    let work = async move {
        let _share = share;
        let query = QueryParameters::parse(parts.uri.query().unwrap_or(""));
        let info = RequestInfo::parse(&parts.method, parts.uri.path(), &query);
        let catalogue = server.catalogue();
        let found = catalogue.find(info.group, info.version, info.resource);
        let context = RequestContext {
            server: &server,
            parts: &parts,
            info,
            found,
            query,
            user,
            is_in_process,
            is_caught_up,
            trail,
            upgrade: Mutex::default(),
        };
        let mut work = pin!(timed(&context, body));
        // Timers and tasks, such as connections to webhooks, stay on the threads that all requests share.
        let poll = std::future::poll_fn(|waker| {
            let _home = home.enter();
            work.as_mut().poll(waker)
        });
        poll.await
    };
    match AbortOnDropHandle::new(lane.spawn(work.in_current_span())).await {
        Ok(outcome) => outcome,
        Err(error) => error
            .try_into_panic()
            .map_or_else(|error| Err(ApiError::internal(error)), |panic| std::panic::resume_unwind(panic)),
    }
}
