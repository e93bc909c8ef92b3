//! The one HTTP server, for all ports but those where speed counts: the API's, the store's and the gateway's.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::net::TcpListener;
use tower::ServiceExt as _;

use super::{Body, BoxError, BoxStream, body};

/// The pause after a failure to accept, such as a lack of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_secs(1);

type Answering = BoxFuture<'static, Result<Response<Body>, Infallible>>;

/// Answers requests.
#[derive(Clone)]
pub struct Handler(Arc<dyn Fn(Request<Incoming>) -> Answering + Send + Sync>);

impl Handler {
    pub fn new<F>(answer: impl Fn(Request<Incoming>) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        Self(Arc::new(move |request| Box::pin(answer(request).map(Ok))))
    }

    /// For a router of axum or a server of tonic.
    pub fn of_service<S, B>(service: S) -> Self
    where
        S: tower::Service<Request<Incoming>, Response = Response<B>, Error = Infallible, Future: Send>,
        S: Clone + Send + Sync + 'static,
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        Self(Arc::new(move |request| Box::pin(service.clone().oneshot(request).map_ok(|answer| answer.map(body)))))
    }
}

impl hyper::service::Service<Request<Incoming>> for Handler {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Answering;

    fn call(&self, request: Request<Incoming>) -> Answering {
        (self.0)(request)
    }
}

/// The versions, limits and timeouts of a server.
pub type ServerSettings = auto::Builder<TokioExecutor>;

/// hyper's defaults, with HTTP/1 and HTTP/2.
pub fn server_settings() -> ServerSettings {
    auto::Builder::new(TokioExecutor::new())
}

/// Serves a connection that cannot be upgraded.
pub fn serve(
    settings: ServerSettings,
    stream: BoxStream,
    handler: Handler,
) -> BoxFuture<'static, Result<(), BoxError>> {
    Box::pin(settings.serve_connection(TokioIo::new(stream), handler).into_owned())
}

/// Serves a connection with hyper's defaults, in the version that the client speaks.
pub fn serve_with_upgrades(stream: BoxStream, handler: Handler) -> ServedConnection {
    ServedConnection(Box::pin(
        server_settings().serve_connection_with_upgrades(TokioIo::new(stream), handler).into_owned(),
    ))
}

/// Serves each connection of `listener` in a task of its own, as [`serve_with_upgrades`] does.
pub fn serve_all(listener: TcpListener, handler: Handler) -> BoxFuture<'static, Infallible> {
    Box::pin(async move {
        loop {
            match listener.accept().await {
                // The errors of a connection concern only its client.
                Ok((stream, _)) => {
                    drop(crate::task::spawn(serve_with_upgrades(Box::new(stream), handler.clone()).map(drop)))
                }
                Err(error) if matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset) => {}
                Err(_) => tokio::time::sleep(ACCEPT_RETRY).await,
            }
        }
    })
}

/// A connection, which is served while this is polled.
#[must_use]
pub struct ServedConnection(Pin<Box<dyn Closing>>);

impl ServedConnection {
    /// Lets the running requests end, and takes no more.
    pub fn graceful_shutdown(mut self: Pin<&mut Self>) {
        self.0.as_mut().close();
    }
}

impl Future for ServedConnection {
    type Output = Result<(), BoxError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(context)
    }
}

trait Closing: Future<Output = Result<(), BoxError>> + Send {
    fn close(self: Pin<&mut Self>);
}

impl Closing for auto::UpgradeableConnection<'static, TokioIo<BoxStream>, Handler, TokioExecutor> {
    fn close(self: Pin<&mut Self>) {
        self.graceful_shutdown();
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::super::{full_body, handshake_http2, open_http1};
    use super::*;

    #[tokio::test]
    async fn the_client_and_the_server_speak_both_versions() {
        let connect = || -> BoxStream {
            let (client, server) = tokio::io::duplex(1024);
            let echo = Handler::new(async |request: Request<Incoming>| Response::new(body(request.into_body())));
            crate::task::spawn(serve_with_upgrades(Box::new(server), echo).map(drop));
            Box::new(client)
        };
        let request = || Request::post("http://test/").body(full_body("text".into())).unwrap();

        let mut http1 = open_http1(connect()).await.unwrap();
        let (mut http2, connection) = handshake_http2(connect()).await.unwrap();
        crate::task::spawn(connection.map(drop));

        for response in [http1.send_request(request()).await, http2.send_request(request()).await] {
            assert_eq!(response.unwrap().into_body().collect().await.unwrap().to_bytes(), "text");
        }
    }
}
