//! Watches over HTTP. Each event is a line of JSON or a frame of protobuf; events that are ready are sent together.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as Poller, Poll, Waker};
use std::time::Duration;

use apimachinery::watch::{EventType, StoreStart};
use apimachinery::{ApiError, ApiResult};
use bytes::Bytes;
use futures::Stream;
use http::HeaderValue;
use model::Resource;
use rand::RngExt as _;
use registry::{StoredObject, VersionedResource, WatchEvent};
use schema::Type;
use schema::protobuf::{self, ProtobufEnvelope, WatchFrame};
use serde_json::{Value, json};
use tokio::time::Sleep;
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::pace::WatchPace;
use super::partial::partial;
use super::render::{self, api_version, needed_tree};
use super::{options, table};
use crate::http::body::{BoxError, ResponseBody};
use crate::http::negotiate::{NegotiatedMedia, Representation, WireFormat};
use crate::http::respond::{self, Response};
use crate::state::RequestContext;

/// Watches without a timeout end after a random time between this and twice as long.
const TIMEOUT_MIN: Duration = Duration::from_secs(1800);
/// Ready events are combined into writes of up to this size. The allocator reuses such small buffers, while larger ones
/// need new pages each time.
const BATCH: usize = 8 * 1024;

pub async fn serve(context: &RequestContext<'_>, found: VersionedResource<'_>) -> ApiResult<Response> {
    let media = render::negotiate(context, found, true)?;
    let tables = table::TableOptions::from_query(context, media.version)?;
    let query = options::watch(context, found)?;
    let timeout = context.query.number("timeoutSeconds")?.and_then(|n| u64::try_from(n).ok()).filter(|n| *n > 0);
    let timeout = timeout.map_or_else(random_timeout, Duration::from_secs);
    let encoder = WatchEncoder {
        resource: found.resource.clone(),
        version: found.version.name,
        api_version: api_version(found),
        media,
        tables,
    };
    // Callers in this process have no other server to turn to.
    let end = match context.is_in_process {
        true => context.server.shutdown.clone(),
        false => context.server.readiness.end_of_watch()?,
    };
    let registry = context.registry();
    let reached = registry.reach_watch(&query).await;
    let start = registry.store_start(&query);
    let events = match reached.and_then(|()| registry.watch(found.resource, context.scope(found), query)) {
        Ok(watch) => Some(watch),
        // Errors about a revision that is too old or too new are sent in the stream, where clients expect them.
        Err(error) if matches!(error.code(), 410 | 504) => {
            let mut out = Vec::new();
            encoder.put_error(&error, &mut out);
            return Ok(respond::stream(stream_type(media), ResponseBody::full(out)));
        }
        Err(error) => return Err(error),
    };
    let frames = WatchFrames {
        encoder,
        events,
        pace: WatchPace::default(),
        timeout: Box::pin(tokio::time::sleep(timeout)),
        shutdown: Box::pin(end.token().cancelled_owned()),
    };
    let mut response = respond::stream(stream_type(media), ResponseBody::stream(frames));
    response.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    // Digits and a space are always valid.
    if let Ok(start) = HeaderValue::try_from(start.to_string()) {
        response.headers_mut().insert(StoreStart::HEADER, start);
    }
    Ok(response)
}

/// The media type of events.
fn stream_type(media: NegotiatedMedia) -> HeaderValue {
    match media.format {
        WireFormat::Protobuf => HeaderValue::from_static("application/vnd.kubernetes.protobuf;stream=watch"),
        _ => respond::content_type(WireFormat::Json),
    }
}

fn random_timeout() -> Duration {
    TIMEOUT_MIN.mul_f64(1.0 + rand::rng().random::<f64>())
}

struct WatchFrames {
    encoder: WatchEncoder,
    events: Option<registry::Watch>,
    pace: WatchPace,
    timeout: Pin<Box<Sleep>>,
    shutdown: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Stream for WatchFrames {
    type Item = Result<Bytes, BoxError>;

    fn poll_next(self: Pin<&mut Self>, poller: &mut Poller<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.pace.poll(poller).is_pending() {
            return Poll::Pending;
        }
        let mut batch = Vec::new();
        // The stream is always polled again after a batch, so more events need not wake it.
        let mut again = Poller::from_waker(Waker::noop());
        while let Some(events) = &mut this.events {
            match Pin::new(events).poll_next(if batch.is_empty() { &mut *poller } else { &mut again }) {
                Poll::Ready(Some(Ok(event))) => this.encoder.put(&event, &mut batch),
                Poll::Ready(Some(Err(error))) => {
                    this.encoder.put_error(&error, &mut batch);
                    this.events = None;
                }
                Poll::Ready(None) => this.events = None,
                Poll::Pending => {
                    if !batch.is_empty() {
                        this.pace.sent();
                    }
                    break;
                }
            }
            if batch.len() >= BATCH {
                break;
            }
        }
        if !batch.is_empty() {
            return Poll::Ready(Some(Ok(batch.into())));
        }
        if this.events.is_some() && this.timeout.as_mut().poll(poller).is_ready() {
            // The next watch can resume from here.
            let bookmark = this.events.take().and_then(|mut events| events.closing_bookmark());
            return Poll::Ready(bookmark.map(|event| {
                this.encoder.put(&event, &mut batch);
                Ok(batch.into())
            }));
        }
        let over = this.events.is_none() || this.shutdown.as_mut().poll(poller).is_ready();
        if over { Poll::Ready(None) } else { Poll::Pending }
    }
}

/// Encodes events in the client's format.
struct WatchEncoder {
    resource: Arc<Resource>,
    version: &'static str,
    api_version: String,
    media: NegotiatedMedia,
    tables: table::TableOptions,
}

impl WatchEncoder {
    fn put(&mut self, event: &WatchEvent, out: &mut Vec<u8>) {
        // The resource never changes, so it still has the version.
        let resource = self.resource.clone();
        if let Some(version) = resource.version(self.version) {
            self.put_event(VersionedResource { resource: &resource, version }, event, out);
        }
    }

    fn put_event(&mut self, found: VersionedResource<'_>, event: &WatchEvent, out: &mut Vec<u8>) {
        match event {
            WatchEvent::Change { kind, object } => {
                if let Err(error) = self.put_change(found, *kind, object, out) {
                    self.put_error(&error, out);
                }
            }
            WatchEvent::Bookmark { revision, initial_end } => {
                let object = self.bookmark(found, *revision, *initial_end);
                self.put_tree(EventType::Bookmark, &object, out);
            }
        }
    }

    fn put_change(
        &mut self,
        found: VersionedResource<'_>,
        kind: EventType,
        object: &StoredObject,
        out: &mut Vec<u8>,
    ) -> ApiResult<()> {
        if render::is_stored_json(found, self.media) {
            match self.media.form {
                Representation::Whole => put_line(out, kind, object.body()),
                Representation::Partial | Representation::PartialList => {
                    put_line(out, kind, &render::cut(object.body(), self.media.version)?)
                }
                Representation::Table => {
                    put_line(out, kind, &table::of_stored(found, self.tables, object)?);
                    self.tables.no_headers = true;
                }
            }
        } else if render::is_message(self.media) {
            let envelope = ProtobufEnvelope { api_version: &self.api_version, kind: found.resource.kind };
            WatchFrame { event: kind.as_str(), envelope }.put(&render::message(found, object)?, out);
        } else if render::is_partial_message(found, self.media) {
            let envelope =
                ProtobufEnvelope { api_version: self.media.version.api_version(), kind: "PartialObjectMetadata" };
            WatchFrame { event: kind.as_str(), envelope }.put(&render::partial_message(object.body())?, out);
        } else {
            let tree = self.shaped(found, needed_tree(found, object.body(), self.media)?);
            self.put_tree(kind, &tree, out);
        }
        Ok(())
    }

    /// Encodes a tree that is already in the requested form.
    fn put_tree(&self, kind: EventType, object: &Value, out: &mut Vec<u8>) {
        let text = |field: &str| object.get(field).and_then(Value::as_str).unwrap_or_default();
        if self.media.format != WireFormat::Protobuf {
            return put_line(out, kind, object.to_string().as_bytes());
        }
        let envelope = ProtobufEnvelope { api_version: text("apiVersion"), kind: text("kind") };
        let (group, version) = envelope.api_version.split_once('/').unwrap_or(("", envelope.api_version));
        // Negotiation only allows protobuf for known types.
        if let Some(type_) = Type::lookup(group, version, envelope.kind) {
            WatchFrame { event: kind.as_str(), envelope }.put(&protobuf::message(type_, object), out);
        }
    }

    fn put_error(&self, error: &ApiError, out: &mut Vec<u8>) {
        self.put_tree(EventType::Error, &error.to_status(), out);
    }

    fn shaped(&mut self, found: VersionedResource<'_>, tree: Value) -> Value {
        match self.media.form {
            Representation::Whole => tree,
            Representation::Partial | Representation::PartialList => partial(&tree, self.media.version),
            Representation::Table => {
                let table = table::of(found, self.tables, std::slice::from_ref(&tree), &tree);
                self.tables.no_headers = true;
                table
            }
        }
    }

    fn bookmark(&mut self, found: VersionedResource<'_>, revision: u64, initial_end: bool) -> Value {
        let mut metadata = json!({ "resourceVersion": revision.to_string() });
        if initial_end {
            metadata["annotations"] = json!({ "k8s.io/initial-events-end": "true" });
        }
        let mut object = json!({
            "kind": found.resource.kind, "apiVersion": self.api_version, "metadata": metadata,
        });
        if let Some(type_) = render::type_of(found) {
            schema::complete(type_, &mut object);
        }
        if self.media.form != Representation::Table {
            return self.shaped(found, object);
        }
        let mut table = table::of(found, self.tables, &[], &object);
        self.tables.no_headers = true;
        table["rows"] = json!([{ "cells": [], "object": partial(&object, self.media.version) }]);
        table
    }
}

fn put_line(out: &mut Vec<u8>, kind: EventType, object: &[u8]) {
    let kind = kind.as_str();
    out.reserve(object.len() + kind.len() + 24);
    out.extend_from_slice(b"{\"type\":\"");
    out.extend_from_slice(kind.as_bytes());
    out.extend_from_slice(b"\",\"object\":");
    out.extend_from_slice(object);
    out.extend_from_slice(b"}\n");
}
