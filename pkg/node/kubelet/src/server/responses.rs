//! The kinds of response that several handlers send.

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http::{StatusCode, header};
use tokio::sync::mpsc;

pub fn text(status: StatusCode, message: &str) -> Response {
    (status, message.to_owned()).into_response()
}

pub fn json(value: &impl serde::Serialize) -> Response {
    axum::Json(value).into_response()
}

pub fn metrics(body: String) -> Response {
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], body).into_response()
}

/// A body that is sent in chunks as they arrive.
pub fn streamed(mut chunks: mpsc::Receiver<std::io::Result<Bytes>>) -> Body {
    Body::from_stream(futures::stream::poll_fn(move |context| chunks.poll_recv(context)))
}
