//! A [`Client`] for several API servers. It stays with one server until that fails, then switches to another.
//!
//! All servers have the same name in their certificates, so that a server may have any address. A connection ends when
//! its server dies (the kernel reports it at once), after about three seconds of network silence, after six seconds in
//! which a frozen server answers no HTTP/2 ping, or when the client switches to another server.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use component_base::http::{Client as Transport, body};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use http::header::{AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Request, Response, Uri};
use hyper::body::Incoming;
use hyper_util::client::legacy::connect::{CaptureConnection, Connected, Connection, capture_connection};
use hyper_util::rt::TokioIo;
use kube::Client;
use kube::client::Body;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tower::{BoxError, Service, ServiceBuilder};

use crate::connect::{HttpVersions, transport};
use crate::refusals::reporting_client;
use crate::servers::{HEAD_START, ServerList};

/// The name in every server's certificate.
const SERVER_NAME: &str = "kubernetes";
/// How long a server may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a server may stay silent after that. The port of a starting server is open before it serves requests.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);
/// The silence before an HTTP/2 ping, and the time for its answer. The kernel of a frozen server still answers TCP.
const PING_AFTER: Duration = Duration::from_secs(3);
/// TCP keepalive: the time before the first probe, and between probes.
const PROBE_EVERY: Duration = Duration::from_secs(1);
const PROBES: u32 = 2;
/// How long sent data may stay unacknowledged.
const UNCONFIRMED_MAX_MS: u32 = 2_500;
/// The time for hyper to report a closed connection itself, or to send the request on another one.
const ABANDONED_AFTER: Duration = Duration::from_secs(3);

/// Connections that several clients share. Cheap to clone.
#[derive(Clone)]
pub struct ServerBalancer {
    servers: ServerList,
    transport: Transport,
}

impl ServerBalancer {
    /// `tls` must trust the cluster's servers; it also has the client's own identity.
    pub fn new(servers: ServerList, tls: rustls::ClientConfig) -> Self {
        let transport = transport(tls, None, FailoverConnector(servers.clone()), PING_AFTER, HttpVersions::All);
        Self { servers, transport }
    }

    /// A client with the user agent `agent`.
    pub fn client(&self, agent: &'static str) -> Client {
        self.make(agent, None)
    }

    /// A client that authenticates with a token. The header is marked as sensitive, so the token is never logged.
    pub fn client_with_token(&self, agent: &'static str, token: &str) -> Option<Client> {
        let mut header = HeaderValue::from_bytes(format!("Bearer {token}").as_bytes()).ok()?;
        header.set_sensitive(true);
        Some(self.make(agent, Some(header)))
    }

    fn make(&self, agent: &'static str, token: Option<HeaderValue>) -> Client {
        let Self { servers, transport } = self.clone();
        let is_joining = token.is_some();
        let service = ServiceBuilder::new()
            .map_request(move |request: Request<Body>| prepare(request, agent, token.as_ref()))
            .service_fn(move |request| send(transport.clone(), servers.clone(), request));
        // A joining machine explains refusals to its user itself.
        if is_joining { Client::new(service, "default") } else { reporting_client(service, "default") }
    }
}

/// Sends the request, and tells `servers` how that went.
async fn send(
    transport: Transport,
    servers: ServerList,
    mut request: Request<Body>,
) -> Result<Response<Incoming>, BoxError> {
    let connection = capture_connection(&mut request);
    let result = tokio::select! {
        biased;
        result = transport.request(request.map(body)) => result,
        () = abandoned(connection) => return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the connection has closed").into()),
    };
    match &result {
        Ok(response) => servers.answered(response.status()),
        // TLS errors show their reason only in the Debug form.
        Err(error) if error.is_connect() => {
            let reasons = format!("{error:?}");
            servers.not_connected(reasons.contains("UnknownIssuer") || reasons.contains("BadSignature"));
        }
        Err(_) => {}
    }
    Ok(result?)
}

/// Completes a moment after the request's connection has closed. hyper may never complete a request that it takes while
/// the connection is closing.
async fn abandoned(mut connection: CaptureConnection) {
    let closed = |connected: &Option<Connected>| {
        let mut extras = http::Extensions::new();
        connected.iter().for_each(|connected| connected.get_extras(&mut extras));
        extras.remove::<CloseSignal>().unwrap_or_default().0
    };
    loop {
        let current = closed(&*connection.wait_for_connection_metadata().await);
        current.cancelled().await;
        tokio::time::sleep(ABANDONED_AFTER).await;
        if closed(&connection.connection_metadata()).is_cancelled() {
            return;
        }
    }
}

/// Triggered when a connection is dropped.
#[derive(Clone, Default)]
struct CloseSignal(CancellationToken);

/// Adds the servers' common name and the headers to a request.
fn prepare(mut request: Request<Body>, agent: &'static str, token: Option<&HeaderValue>) -> Request<Body> {
    let mut parts = std::mem::take(request.uri_mut()).into_parts();
    parts.scheme = Some(http::uri::Scheme::HTTPS);
    parts.authority = Some(http::uri::Authority::from_static(SERVER_NAME));
    parts.path_and_query.get_or_insert_with(|| http::uri::PathAndQuery::from_static("/"));
    *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
    request.headers_mut().entry(USER_AGENT).or_insert(HeaderValue::from_static(agent));
    if let Some(token) = token {
        request.headers_mut().insert(AUTHORIZATION, token.clone());
    }
    request
}

/// Connects to the first server that answers.
#[derive(Clone)]
pub struct FailoverConnector(ServerList);

impl Service<Uri> for FailoverConnector {
    type Response = TokioIo<FailoverConnection>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<TokioIo<FailoverConnection>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let servers = self.0.clone();
        Box::pin(async move {
            let (server, stream) = first_that_answers(&servers).await?;
            let guard = servers.chosen(&server);
            let left = Box::pin(guard.token().cancelled_owned());
            let silent = Some(Box::pin(tokio::time::sleep(GREETING_TIMEOUT)));
            Ok(TokioIo::new(FailoverConnection {
                stream,
                server,
                servers,
                left,
                silent,
                heard: Instant::now(),
                closed: CloseSignal::default(),
            }))
        })
    }
}

/// Tries the servers in order, each with a head start before the next.
async fn first_that_answers(servers: &ServerList) -> io::Result<(String, TcpStream)> {
    let mut waiting = servers.order().into_iter();
    let mut running = FuturesUnordered::new();
    let mut failures = Vec::new();
    loop {
        match waiting.next() {
            Some(server) => running.push(dial(server)),
            None if running.is_empty() => return Err(io::Error::other(failures.join("; "))),
            None => {}
        }
        let more = waiting.len() > 0;
        let head_start =
            async { if more { tokio::time::sleep(HEAD_START).await } else { std::future::pending().await } };
        tokio::select! {
            Some((server, outcome)) = running.next() => match outcome {
                Ok(stream) => return Ok((server, stream)),
                Err(error) => {
                    servers.failed(&server, &error);
                    failures.push(format!("{server}: {error}"));
                }
            },
            () = head_start => {}
        }
    }
}

async fn dial(server: String) -> (String, io::Result<TcpStream>) {
    let connecting = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(server.clone()));
    let outcome = match connecting.await {
        Ok(outcome) => outcome.and_then(|stream| watch_over(&stream).map(|()| stream)),
        Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "no answer")),
    };
    (server, outcome)
}

/// Lets the kernel detect that the other end is gone.
fn watch_over(stream: &TcpStream) -> io::Result<()> {
    use rustix::net::sockopt;
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, PROBE_EVERY)?;
    sockopt::set_tcp_keepintvl(stream, PROBE_EVERY)?;
    sockopt::set_tcp_keepcnt(stream, PROBES)?;
    sockopt::set_tcp_user_timeout(stream, UNCONFIRMED_MAX_MS)?;
    Ok(())
}

/// A connection that closes when the client switches to another server.
pub struct FailoverConnection {
    stream: TcpStream,
    server: String,
    servers: ServerList,
    left: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Set until the server has sent something.
    silent: Option<Pin<Box<Sleep>>>,
    /// When the server last sent something.
    heard: Instant,
    closed: CloseSignal,
}

impl Drop for FailoverConnection {
    /// HTTP/2 drops a connection whose ping got no answer. The next one must not wait for the same server.
    fn drop(&mut self) {
        self.closed.0.cancel();
        if self.heard.elapsed() >= 2 * PING_AFTER {
            self.servers.failed(&self.server, &"the server does not answer pings");
        }
    }
}

impl FailoverConnection {
    /// Passes on what was read, or fails if the server has been silent from the start for too long.
    fn poll_greeting(&mut self, cx: &mut Context<'_>, read: Poll<io::Result<()>>) -> Poll<io::Result<()>> {
        match (&mut self.silent, &read) {
            (Some(silent), Poll::Pending) => {
                ready!(silent.as_mut().poll(cx));
                Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the server is silent")))
            }
            _ => {
                self.silent = None;
                read
            }
        }
    }

    fn poll_left(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        match self.left.as_mut().poll(cx) {
            Poll::Ready(()) => Err(io::Error::new(io::ErrorKind::ConnectionAborted, "switched to another server")),
            Poll::Pending => Ok(()),
        }
    }

    /// Marks the server as failed if the connection broke, so that the next connection tries others first.
    fn note<T>(&self, outcome: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if let Poll::Ready(Err(error)) = &outcome
            && error.kind() != io::ErrorKind::ConnectionAborted
        {
            self.servers.failed(&self.server, error);
        }
        outcome
    }
}

impl AsyncRead for FailoverConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.poll_left(cx)?;
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if read.is_ready() {
            self.heard = Instant::now();
        }
        let outcome = self.poll_greeting(cx, read);
        self.note(outcome)
    }
}

impl AsyncWrite for FailoverConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.note(outcome)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl Connection for FailoverConnection {
    fn connected(&self) -> Connected {
        Connected::new().extra(self.closed.clone())
    }
}

/// Why a text is not the URL of a server.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error("it must begin with https://")]
    Scheme,
    #[error("it must be https://HOST or https://HOST:PORT")]
    Form,
    #[error(transparent)]
    Uri(#[from] http::uri::InvalidUri),
}

/// Returns `host:port` of a server's URL. The default port is 6443.
pub fn server_address(url: &str) -> Result<String, AddressError> {
    let rest = url.strip_prefix("https://").ok_or(AddressError::Scheme)?;
    let authority = rest.trim_end_matches('/');
    if authority.is_empty() || authority.contains('/') {
        return Err(AddressError::Form);
    }
    let uri: Uri = url.parse()?;
    let host = uri.host().ok_or(AddressError::Form)?;
    Ok(format!("{host}:{}", uri.port_u16().unwrap_or(6443)))
}

/// Keeps `servers` up to date with the cluster's `kubernetes` EndpointSlice.
pub fn follow(
    servers: ServerList,
    informers: crate::Informers,
) -> BoxFuture<'static, Result<(), std::convert::Infallible>> {
    use k8s_openapi::api::discovery::v1::EndpointSlice;
    Box::pin(async move {
        let slices = informers.get::<EndpointSlice>(crate::WatchScope::object("default", "kubernetes"));
        let mut changes = slices.subscribe();
        while let Some(change) = changes.next().await {
            if let Some(slice) = change.new {
                servers.learn(addresses(&slice));
            }
        }
        Ok(())
    })
}

fn addresses(slice: &k8s_openapi::api::discovery::v1::EndpointSlice) -> Vec<String> {
    let port = slice.ports.iter().flatten().find_map(|port| port.port).unwrap_or(6443);
    let endpoints = slice.endpoints.iter().flatten().flat_map(|endpoint| &endpoint.addresses);
    let bracketed = |ip: &String| if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") };
    endpoints.map(bracketed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_client_leaves_a_server_that_stays_silent() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = silent.local_addr().expect("bound").to_string();
        let other = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let servers = ServerList::new(&address, None);
        let connection = FailoverConnector(servers.clone()).call(Uri::from_static("https://kubernetes")).await;
        servers.learn(vec![address.clone(), other.local_addr().expect("bound").to_string()]);
        let mut connection = connection.expect("the kernel answers").into_inner();
        let read = tokio::io::AsyncReadExt::read(&mut connection, &mut [0; 8]).await;
        assert_eq!(read.map_err(|error| error.kind()), Err(io::ErrorKind::TimedOut));
        assert_ne!(servers.order().first(), Some(&address), "the next connection goes elsewhere");
    }

    #[tokio::test]
    async fn the_client_leaves_a_server_that_freezes() {
        let frozen = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = frozen.local_addr().expect("bound").to_string();
        let servers = ServerList::new(&address, None);
        let connect = || FailoverConnector(servers.clone()).call(Uri::from_static("https://kubernetes"));
        drop(connect().await.expect("the kernel answers"));
        assert_eq!(servers.current(), Some(address), "an ordinary close is no failure");
        let connection = connect().await.expect("the kernel answers");
        tokio::time::pause();
        tokio::time::advance(2 * PING_AFTER).await;
        drop(connection);
        assert_eq!(servers.current(), None);
    }

    #[test]
    fn addresses_of_servers() {
        for (url, want) in [
            ("https://a.example", Ok("a.example:6443")),
            ("https://10.0.0.1:7443/", Ok("10.0.0.1:7443")),
            ("https://[fd00::1]:6443", Ok("[fd00::1]:6443")),
            ("http://a.example", Err("it must begin with https://")),
            ("a.example", Err("it must begin with https://")),
            ("https://", Err("it must be https://HOST or https://HOST:PORT")),
            ("https://a/b", Err("it must be https://HOST or https://HOST:PORT")),
        ] {
            assert_eq!(
                server_address(url).map_err(|error| error.to_string()),
                want.map(str::to_owned).map_err(str::to_owned),
                "{url}"
            );
        }
    }
}
