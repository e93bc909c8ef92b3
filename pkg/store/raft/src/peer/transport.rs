//! The byte stream to a peer, and the HTTP/2 connection on it.

use std::io;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use hyper::client::conn::http2::SendRequest;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tonic::body::Body;

/// A bidirectional byte stream.
pub(crate) trait PeerStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> PeerStream for T {}

/// Opens connections to members. Tests use it to inject faults.
pub(crate) trait PeerDialer: Send + Sync + 'static {
    fn dial(&self, to: u64, address: &str) -> BoxFuture<'static, io::Result<Box<dyn PeerStream>>>;
}

/// TCP.
pub(crate) struct TcpDialer;

impl PeerDialer for TcpDialer {
    fn dial(&self, _: u64, address: &str) -> BoxFuture<'static, io::Result<Box<dyn PeerStream>>> {
        let address = address.to_owned();
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            // Messages are small, and somebody waits for each.
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn PeerStream>)
        })
    }
}

/// An HTTP/2 connection with the interface that generated clients expect.
#[derive(Clone)]
pub(crate) struct GrpcChannel(pub(super) SendRequest<Body>);

impl tower::Service<http::Request<Body>> for GrpcChannel {
    type Response = http::Response<hyper::body::Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, Result<Self::Response, hyper::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), hyper::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}
