//! Request bodies on a connection that carries several requests in sequence. A handler may leave a part of the body
//! unread, which precedes the next request. A short rest is skipped; otherwise the response announces that the
//! connection closes.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use component_base::task::spawn;
use http::header::{CONNECTION, EXPECT};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use parking_lot::Mutex;

/// Upstream skips as much.
const REST_MAX: usize = 256 << 10;
const REST_TIMEOUT: Duration = Duration::from_secs(1);
/// The same for a body that is refused for its size. Many clients read no response until they have sent everything.
const REFUSED_MAX: usize = 256 << 20;
const REFUSED_TIMEOUT: Duration = Duration::from_secs(30);

/// A body that returns its unread rest to the connection when it is dropped.
pub struct ReceivedBody {
    body: Option<Incoming>,
    ended: bool,
    begun: bool,
    unread: UnreadBodySlot,
}

/// Receives the rest of a body; empty while the handler owns the body.
#[derive(Clone, Default)]
pub struct UnreadBodySlot(Arc<Mutex<Option<BodyRemainder>>>);

struct BodyRemainder {
    body: Incoming,
    /// The handler began to read. A client that waits for `100 Continue` has received it by then.
    begun: bool,
}

impl UnreadBodySlot {
    /// Skips the rest of the body, or announces in the response that the connection closes.
    pub async fn settle<B>(self, response: &mut Response<B>) {
        let rest = self.0.lock().take();
        let Some(rest) = rest.filter(|_| response.status() != StatusCode::SWITCHING_PROTOCOLS) else { return };
        let size = rest.body.size_hint();
        let is_refused = matches!(response.status(), StatusCode::PAYLOAD_TOO_LARGE | StatusCode::TOO_MANY_REQUESTS);
        let is_skipped = if !rest.begun {
            false
        } else if is_refused && size.upper().is_none_or(|size| size > REST_MAX as u64) {
            // The response does not wait for that.
            spawn(async move { _ = tokio::time::timeout(REFUSED_TIMEOUT, skip(rest.body, REFUSED_MAX)).await });
            false
        } else {
            size.lower() <= REST_MAX as u64
                && tokio::time::timeout(REST_TIMEOUT, skip(rest.body, REST_MAX)).await.unwrap_or(false)
        };
        if !is_skipped {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

/// Returns true if the body ended within the limit.
async fn skip(mut body: Incoming, limit: usize) -> bool {
    let mut length = 0;
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else { return false };
        length += frame.data_ref().map_or(0, Bytes::len);
        if length > limit {
            return false;
        }
    }
    true
}

impl ReceivedBody {
    pub fn new(body: Incoming, headers: &HeaderMap) -> (Self, UnreadBodySlot) {
        let unread = UnreadBodySlot::default();
        let begun = !headers.contains_key(EXPECT);
        (Self { body: Some(body), ended: false, begun, unread: unread.clone() }, unread)
    }

    pub fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        self.begun = true;
        let Some(body) = self.body.as_mut().filter(|_| !self.ended) else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(context));
        self.ended = !matches!(frame, Some(Ok(_)));
        Poll::Ready(frame)
    }

    pub fn is_end_stream(&self) -> bool {
        self.ended || self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    pub fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}

impl Drop for ReceivedBody {
    fn drop(&mut self) {
        if !self.is_end_stream()
            && let Some(body) = self.body.take()
        {
            *self.unread.0.lock() = Some(BodyRemainder { body, begun: self.begun });
        }
    }
}
