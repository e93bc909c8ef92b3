//! Request bodies, from the network or this process, and response bodies, complete or streamed.

use std::pin::Pin;
use std::task::{Context, Poll};

use apimachinery::{ApiError, ApiResult};
use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt as _};
use http::Request;
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt as _;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;

use super::received::{ReceivedBody, UnreadBodySlot};

pub use component_base::http::BoxError;

/// The maximum size of a request body.
pub const REQUEST_BODY_MAX: usize = 3 * 1024 * 1024;

/// The body of a request.
pub enum RequestBody {
    Network(Incoming),
    /// From a network connection that may carry further requests.
    Received(ReceivedBody),
    InProcess(UnsyncBoxBody<Bytes, BoxError>),
    /// Read already.
    Whole(Bytes),
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        match self.get_mut() {
            Self::Network(body) => Pin::new(body).poll_frame(context).map_err(Into::into),
            Self::Received(body) => body.poll_frame(context).map_err(Into::into),
            Self::InProcess(body) => Pin::new(body).poll_frame(context),
            Self::Whole(bytes) => Poll::Ready((!bytes.is_empty()).then(|| Ok(Frame::data(std::mem::take(bytes))))),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Network(body) => body.is_end_stream(),
            Self::Received(body) => body.is_end_stream(),
            Self::InProcess(body) => body.is_end_stream(),
            Self::Whole(bytes) => bytes.is_empty(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Network(body) => body.size_hint(),
            Self::Received(body) => body.size_hint(),
            Self::InProcess(body) => body.size_hint(),
            Self::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
        }
    }
}

impl RequestBody {
    /// Reads the whole body, up to `REQUEST_BODY_MAX`.
    pub async fn read(self) -> ApiResult<Bytes> {
        self.read_with(|_| Ok(())).await
    }

    /// The same, but `grows` gets the length so far before each part is kept, and may refuse it.
    pub async fn read_with(mut self, mut grows: impl FnMut(usize) -> ApiResult<()>) -> ApiResult<Bytes> {
        let too_large =
            || ApiError::request_too_large(format!("Request entity too large: limit is {REQUEST_BODY_MAX}"));
        let hint = http_body::Body::size_hint(&self).lower();
        if hint > REQUEST_BODY_MAX as u64 {
            return Err(too_large());
        }
        let mut first = Bytes::new();
        let mut rest = BytesMut::new();
        while let Some(frame) = self.frame().await {
            let frame = frame.map_err(|e| ApiError::bad_request(format!("unable to read the body: {e}")))?;
            let Ok(data) = frame.into_data() else { continue };
            if first.len() + rest.len() + data.len() > REQUEST_BODY_MAX {
                return Err(too_large());
            }
            grows(first.len() + rest.len() + data.len())?;
            // Small bodies arrive in one frame, which needs no copy.
            if first.is_empty() && rest.is_empty() {
                first = data;
                continue;
            }
            if rest.is_empty() {
                rest.extend_from_slice(&first);
                first.clear();
            }
            rest.extend_from_slice(&data);
        }
        Ok(if rest.is_empty() { first } else { rest.freeze() })
    }
}

type BoxStream = Pin<Box<dyn Stream<Item = Result<Bytes, BoxError>> + Send>>;

/// The body of a response.
pub struct ResponseBody(BodyKind);

enum BodyKind {
    Full(Bytes),
    Stream(BoxStream),
    /// The response of another server.
    Foreign(UnsyncBoxBody<Bytes, BoxError>),
}

impl ResponseBody {
    pub fn empty() -> Self {
        Self(BodyKind::Full(Bytes::new()))
    }

    pub fn full(bytes: impl Into<Bytes>) -> Self {
        Self(BodyKind::Full(bytes.into()))
    }

    pub fn stream(stream: impl Stream<Item = Result<Bytes, BoxError>> + Send + 'static) -> Self {
        Self(BodyKind::Stream(Box::pin(stream)))
    }

    /// Makes each chunk when the client has room for it, and lets other tasks run in between.
    pub fn chunks(chunks: impl Iterator<Item = Result<Bytes, BoxError>> + Send + 'static) -> Self {
        Self::stream(futures::stream::iter(chunks).then(|chunk| async move {
            tokio::task::yield_now().await;
            chunk
        }))
    }

    pub fn foreign<B>(body: B) -> Self
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        Self(BodyKind::Foreign(body.map_err(Into::into).boxed_unsync()))
    }

    /// The bytes, if the body is complete.
    pub fn as_full(&self) -> Option<&Bytes> {
        match &self.0 {
            BodyKind::Full(bytes) => Some(bytes),
            _ => None,
        }
    }
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        match &mut self.get_mut().0 {
            BodyKind::Full(bytes) if bytes.is_empty() => Poll::Ready(None),
            BodyKind::Full(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            BodyKind::Stream(stream) => stream.as_mut().poll_next(context).map_ok(Frame::data),
            BodyKind::Foreign(body) => Pin::new(body).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            BodyKind::Full(bytes) => bytes.is_empty(),
            BodyKind::Stream(_) => false,
            BodyKind::Foreign(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            BodyKind::Full(bytes) => SizeHint::with_exact(bytes.len() as u64),
            BodyKind::Stream(_) => SizeHint::default(),
            BodyKind::Foreign(body) => body.size_hint(),
        }
    }
}

/// Wraps the request's body; `None` if it is empty.
pub fn receive(request: Request<Incoming>) -> (Request<RequestBody>, Option<UnreadBodySlot>) {
    if http_body::Body::is_end_stream(request.body()) {
        return (request.map(RequestBody::Network), None);
    }
    let (parts, body) = request.into_parts();
    let (body, unread) = ReceivedBody::new(body, &parts.headers);
    (Request::from_parts(parts, RequestBody::Received(body)), Some(unread))
}
