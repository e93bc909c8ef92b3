//! The one type of stream and of body, for the client and the server.

use bytes::Bytes;
use http_body_util::BodyExt as _;
use http_body_util::combinators::UnsyncBoxBody;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

use super::BoxError;

/// The body of a request that is sent, or of a response that is served. The default is empty.
pub type Body = UnsyncBoxBody<Bytes, BoxError>;

pub fn body(body: impl http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static) -> Body {
    body.map_err(Into::into).boxed_unsync()
}

pub fn full_body(bytes: Bytes) -> Body {
    body(http_body_util::Full::new(bytes))
}

/// A byte stream, with or without TLS.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

pub type BoxStream = Box<dyn ByteStream>;

impl Connection for BoxStream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// A stream as hyper's client needs it.
pub(super) trait Link: hyper::rt::Read + hyper::rt::Write + Connection + Send + Unpin {}
impl<S: hyper::rt::Read + hyper::rt::Write + Connection + Send + Unpin> Link for S {}

pub(super) type BoxLink = Box<dyn Link>;

impl Connection for BoxLink {
    fn connected(&self) -> Connected {
        (**self).connected()
    }
}

pub(super) fn link(stream: BoxStream) -> BoxLink {
    Box::new(TokioIo::new(stream))
}
