//! The one HTTP client. hyper is compiled anew for each type of stream and body, so both are trait objects here.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use http::{Request, Uri};
use hyper::client::conn::{http1, http2};
use hyper_util::client::legacy::connect::Connection;
use hyper_util::client::legacy::{self, ResponseFuture};
use hyper_util::rt::TokioExecutor;
use tower::{Service, ServiceExt as _};

use super::stream::{BoxLink, link};
use super::{Body, BoxError, BoxStream};

/// Reads and writes a connection until it ends or is upgraded. Requests get no answer unless it is polled.
pub type ClientConnection = BoxFuture<'static, hyper::Result<()>>;

/// A client with a pool of connections. Clones share the pool.
#[derive(Clone)]
pub struct Client(Arc<dyn Fn(Request<Body>) -> ResponseFuture + Send + Sync>);

impl Client {
    /// A client with the limits and timeouts of `settings`, on the connections that `connector` opens.
    pub fn new<C>(settings: &legacy::Builder, connector: C) -> Self
    where
        C: Service<Uri, Future: Send + 'static, Error: Into<BoxError>> + Clone + Send + Sync + 'static,
        C::Response: Connection + hyper::rt::Read + hyper::rt::Write + Send + Unpin + 'static,
    {
        let connect = move |url| -> Connecting {
            Box::pin(
                connector.clone().oneshot(url).map_ok_or_else(|error| Err(error.into()), |io| Ok(Box::new(io) as _)),
            )
        };
        Self::with(settings, Connector(Arc::new(connect)))
    }

    fn with(settings: &legacy::Builder, connector: Connector) -> Self {
        let client = settings.build(connector);
        Self(Arc::new(move |request| client.request(request)))
    }

    pub fn request(&self, request: Request<Body>) -> ResponseFuture {
        (self.0)(request)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Client")
    }
}

type Connecting = BoxFuture<'static, Result<BoxLink, BoxError>>;

#[derive(Clone)]
struct Connector(Arc<dyn Fn(Uri) -> Connecting + Send + Sync>);

impl Service<Uri> for Connector {
    type Response = BoxLink;
    type Error = BoxError;
    type Future = Connecting;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Connecting {
        (self.0)(url)
    }
}

/// Starts HTTP/1.1 on a stream. The connection can be upgraded.
pub fn handshake_http1(
    settings: http1::Builder,
    stream: BoxStream,
) -> BoxFuture<'static, hyper::Result<(http1::SendRequest<Body>, ClientConnection)>> {
    Box::pin(async move {
        let (sender, connection) = settings.handshake(link(stream)).await?;
        Ok((sender, Box::pin(connection.with_upgrades()) as ClientConnection))
    })
}

/// Speaks HTTP/1.1 on a stream, in a task that ends with an upgrade, or when the sender and its response are dropped.
pub fn open_http1(stream: BoxStream) -> BoxFuture<'static, hyper::Result<http1::SendRequest<Body>>> {
    Box::pin(async move {
        let (sender, connection) = handshake_http1(http1::Builder::new(), stream).await?;
        // The request gets the same error.
        crate::task::spawn(async move { drop(connection.await) });
        Ok(sender)
    })
}

/// Starts HTTP/2 on a stream.
pub fn handshake_http2(
    stream: BoxStream,
) -> BoxFuture<'static, hyper::Result<(http2::SendRequest<Body>, ClientConnection)>> {
    Box::pin(async move {
        let (sender, connection) = http2::handshake(TokioExecutor::new(), link(stream)).await?;
        Ok((sender, Box::pin(connection) as ClientConnection))
    })
}
