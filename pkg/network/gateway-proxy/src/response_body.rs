//! The body of a response on its way through the proxy, frame by frame.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::Full;
use hyper::body::Incoming;

use crate::client_limits::RequestPermit;
use crate::http1_pool::Http1Lease;
use crate::http2_pool::Stream;
use crate::refusal::RequestRefusal;
use crate::request_body::{BodyIdleTimer, BoxError};

/// The part of a pool that a response occupies.
pub enum PoolShare {
    None,
    Connection { _lease: Http1Lease },
    Stream { _place: Stream },
}

/// The body of a response.
pub enum ResponseBody {
    Own(Full<Bytes>),
    /// From a backend. The share is released with the body.
    Backend {
        body: Incoming,
        _share: PoolShare,
    },
    /// One that ends with an error if the backend is silent for too long.
    Watched(Box<Self>, BodyIdleTimer),
    /// One that counts among the running requests of its client.
    Counted {
        body: Box<Self>,
        _permit: RequestPermit,
    },
}

impl From<Bytes> for ResponseBody {
    fn from(bytes: Bytes) -> Self {
        Self::Own(Full::new(bytes))
    }
}

impl Default for ResponseBody {
    fn default() -> Self {
        Self::Own(Full::default())
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match self.get_mut() {
            Self::Own(body) => Pin::new(body).poll_frame(cx).map_err(|never| match never {}),
            Self::Backend { body, .. } => Pin::new(body).poll_frame(cx).map_err(Into::into),
            Self::Counted { body, .. } => Pin::new(&mut **body).poll_frame(cx),
            Self::Watched(body, silence) => {
                let polled = Pin::new(&mut **body).poll_frame(cx);
                if silence.is_too_long(&polled, cx) {
                    Poll::Ready(Some(Err(RequestRefusal::SLOW.1.into())))
                } else {
                    polled
                }
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Own(body) => body.is_end_stream(),
            Self::Backend { body, .. } => body.is_end_stream(),
            Self::Watched(body, _) | Self::Counted { body, .. } => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Own(body) => body.size_hint(),
            Self::Backend { body, .. } => body.size_hint(),
            Self::Watched(body, _) | Self::Counted { body, .. } => body.size_hint(),
        }
    }
}
