//! Network connections and their limits: number, memory and time.

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use component_base::http::{ConnectionActivity, ConnectionSlots, HeadTimeoutStream, TrackedBody, WriteTimeoutSocket};
use component_base::task::spawn;
use futures::FutureExt as _;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::task::TaskTracker;

use crate::http::body::{RequestBody, receive};
use crate::requests::peer::ConnectionPeer;
use crate::requests::pipeline::{self, LongRunningResponse};
use crate::state::{MetricsComponent, ServerState};

/// HTTP/2 flow control: room for a large list on a fast link, without letting one stream take all memory.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;
/// How much of a response is buffered before the client reads it.
const SEND_BUFFER: usize = 128 << 10;
const STREAMS_MAX: u32 = 1000;
/// The total size of a request's headers. Tokens with many groups are long.
const HEADERS_MAX: u32 = 64 << 10;
/// Streams that a client opened and reset before they were processed; more close the connection (CVE-2023-44487).
const PENDING_RESETS_MAX: usize = 20;
/// Streams that this server reset because of protocol errors.
const OWN_RESETS_MAX: usize = 100;
const KEEP_ALIVE: Duration = Duration::from_secs(30);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the requests of a client may go on after its certificate is no longer trusted. One of them may be the cause.
const REVOKED_GRACE: Duration = Duration::from_secs(5);
/// How long shutdown waits for open requests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The limits of connections.
#[derive(Clone, Debug)]
pub struct ConnectionLimits {
    /// Maximum number of connections. A further one replaces an idle one, or is closed at once.
    pub connections_max: usize,
    /// Timeout of the TLS handshake.
    pub handshake: Duration,
    /// Timeout for the head of an HTTP/1 request, from its first byte.
    pub head: Duration,
    /// How long a connection may be open without a request.
    pub idle: Duration,
    /// How long a client may stop reading a pending response.
    pub stall: Duration,
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        Self {
            connections_max: 20_000,
            handshake: Duration::from_secs(10),
            head: Duration::from_secs(32),
            idle: Duration::from_secs(90),
            stall: Duration::from_secs(60),
        }
    }
}

/// Shared by all connections.
struct ListenerState {
    server: Arc<ServerState>,
    acceptor: TlsAcceptor,
    http1: http1::Builder,
    http2: http2::Builder<TokioExecutor>,
    bounds: ConnectionLimits,
    component: Option<MetricsComponent>,
}

/// Serves HTTPS on `listener` until shutdown, then waits for open requests.
pub async fn serve(
    server: Arc<ServerState>,
    listener: TcpListener,
    bounds: ConnectionLimits,
    component: Option<MetricsComponent>,
) {
    let slots = ConnectionSlots::new(bounds.connections_max);
    let shared = Arc::new(ListenerState {
        acceptor: TlsAcceptor::from(server.config.tls.clone()),
        http1: http1(),
        http2: http2(),
        server: server.clone(),
        bounds,
        component,
    });
    let connections = TaskTracker::new();
    loop {
        let Some(accepted) = server.shutdown.race(listener.accept()).await else { break };
        match accepted.map(|(stream, from)| (stream, from, slots.take(shared.bounds.stall))) {
            Ok((stream, from, Some(slot))) => {
                let shared = shared.clone();
                let serving = async move { slot.hold(shared.run(stream, from.ip(), &slot.activity)).await };
                spawn(connections.track_future(serving));
            }
            // Closed at once: a queue of waiting connections would block everyone else.
            Ok((_, from, None)) => tracing::warn!(%from, "too many connections; refusing another"),
            // Too many open files: the listener recovers when some are closed.
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
    drop(listener);
    connections.close();
    if tokio::time::timeout(DRAIN_TIMEOUT, connections.wait()).await.is_err() {
        tracing::warn!("requests still running after the shutdown timeout");
    }
    if let Some(auditor) = &server.config.auditor {
        auditor.flush().await;
    }
}

fn http1() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder.header_read_timeout(None);
    builder
}

fn http2() -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(SEND_BUFFER)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADERS_MAX)
        .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
        .max_local_error_reset_streams(OWN_RESETS_MAX)
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT);
    builder
}

impl ListenerState {
    async fn run(&self, stream: TcpStream, from: IpAddr, activity: &Arc<ConnectionActivity>) {
        // Send small responses without delay.
        let _ = stream.set_nodelay(true);
        let handshake = self.acceptor.accept(WriteTimeoutSocket::new(stream, activity.clone()));
        let Ok(Ok(stream)) = tokio::time::timeout(self.bounds.handshake, handshake).await else { return };
        let session = stream.get_ref().1;
        let certificates = session.peer_certificates().map(<[_]>::to_vec).unwrap_or_default();
        let peer = Arc::new(ConnectionPeer::network(from.to_canonical(), certificates).at(self.component));
        let is_http2 = session.alpn_protocol() == Some(b"h2");
        let server = self.server.clone();
        let active = activity.clone();
        let client = peer.clone();
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let server = server.clone();
            let peer = client.clone();
            let mut running = active.begin();
            async move {
                let is_head = component_base::http::needs_empty_body(&request);
                let (request, unread) =
                    if is_http2 { (request.map(RequestBody::Network), None) } else { receive(request) };
                let mut response = pipeline::serve(server, request, peer).await;
                if is_head {
                    *response.body_mut() = crate::http::body::ResponseBody::empty();
                }
                if let Some(unread) = unread {
                    unread.settle(&mut response).await;
                }
                let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
                if is_upgrade || response.extensions().get::<LongRunningResponse>().is_some() {
                    running.be_patient(is_upgrade);
                }
                let is_whole = response.body().as_full().is_some();
                Ok::<_, Infallible>(response.map(|body| TrackedBody::new(body, is_whole, running)))
            }
        });
        // The handshake has determined the protocol, so there is no need to wait for the client's first bytes.
        let ended = if is_http2 {
            let connection = pin!(self.http2.serve_connection(TokioIo::new(stream), service));
            self.drive(connection, http2::Connection::graceful_shutdown, activity, &peer).await
        } else {
            let stream = HeadTimeoutStream::new(stream, activity.clone(), self.bounds.head);
            let connection = pin!(self.http1.serve_connection(TokioIo::new(stream), service).with_upgrades());
            self.drive(connection, http1::UpgradeableConnection::graceful_shutdown, activity, &peer).await
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "connection failed");
        }
    }

    /// Serves requests until the client disconnects, or until shutdown or the idle timeout, after which running
    /// requests may finish. The watches of a client whose certificate is revoked do not.
    async fn drive<C: Future<Output = hyper::Result<()>>>(
        &self,
        connection: Pin<&mut C>,
        finish: impl Fn(Pin<&mut C>),
        activity: &ConnectionActivity,
        peer: &ConnectionPeer,
    ) -> hyper::Result<()> {
        // Every wake-up of the connection would poll a revocation that cannot come.
        if peer.certificates().is_empty() {
            let end = self.server.shutdown.triggered();
            return activity.drive(connection, finish, self.bounds.idle, end).await.unwrap_or(Ok(()));
        }

        let revoked = self.server.config.client_authorities.clients.until_refused(peer.certificates()).shared();
        let end = async {
            tokio::select! {
                () = self.server.shutdown.triggered() => {}
                () = revoked.clone() => peer.forget(),
            }
        };
        tokio::select! {
            ended = activity.drive(connection, finish, self.bounds.idle, end) => ended.unwrap_or(Ok(())),
            () = revoked.clone().then(|()| tokio::time::sleep(REVOKED_GRACE)) => Ok(()),
        }
    }
}
