//! A socket of the gateway: connections, their protocol and their limits.

use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use component_base::Shutdown;
use component_base::http::{ConnectionActivity, ConnectionSlot, ConnectionSlots, TrackedBody, WriteTimeoutSocket};
use component_base::task::when_woken;
use http::{Request, StatusCode};
use http_body::Body as _;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Notify;
use tokio_rustls::TlsAcceptor;

use crate::connection::{CONNECTION_WINDOW, HEADER_LINES_MAX, HEADERS_MAX, STREAM_WINDOW, watch_over};
use crate::from_agents::GreetingError;
use crate::origin::ClientConnection;
use crate::proxy::Proxy;
use crate::rule::Rule;
use crate::site::{ListenerHandle, ListenerHandles};
use crate::{passthrough, proxy_protocol, ranges};

const STREAMS_MAX: u32 = 250;
/// Connections that wait to be accepted.
const BACKLOG: u32 = 4096;
/// Each needs two of the process's open files, of which the API server has its part.
const CONNECTIONS_MAX: usize = 10_000;
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// Time for the head of an HTTP/1 request, which is also how long a connection may be idle. Load balancers in front
/// close theirs after 60 s.
pub(crate) const HEAD_LIMIT: Duration = Duration::from_secs(75);
/// How long a client may stop reading a response.
const STALL_LIMIT: Duration = Duration::from_secs(60);
/// How long open requests may take after shutdown is requested.
pub const DRAIN_LIMIT: Duration = Duration::from_secs(8);
/// At a shutdown, the time for clients that are just connecting to send their request.
pub const LAST_REQUESTS: Duration = Duration::from_millis(500);

pub struct Listener(pub TcpListener);

impl Listener {
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        Self::bind_socket(Self::socket(address)?, address)
    }

    /// Listens on an address that this machine may get later.
    pub fn bind_early(address: SocketAddr) -> io::Result<Self> {
        let socket = Self::socket(address)?;
        match address {
            SocketAddr::V4(_) => sockopt::set_ip_freebind(&socket, true),
            SocketAddr::V6(_) => sockopt::set_ipv6_freebind(&socket, true),
        }?;
        Self::bind_socket(socket, address)
    }

    /// Listens on a free port for the connections that the kernel's rules divert there. They keep their own addresses.
    pub fn bind_transparent(address: IpAddr) -> io::Result<Self> {
        let address = SocketAddr::new(address, 0);
        let socket = Self::socket(address)?;
        // The option of IPv4 counts for both families.
        socket2::SockRef::from(&socket).set_ip_transparent_v4(true)?;
        Self::bind_socket(socket, address)
    }

    fn socket(address: SocketAddr) -> io::Result<TcpSocket> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        // A restart does not wait until the kernel has forgotten the old connections.
        socket.set_reuseaddr(true)?;
        if address.is_ipv6() {
            sockopt::set_ipv6_v6only(&socket, false)?;
        }
        Ok(socket)
    }

    fn bind_socket(socket: TcpSocket, address: SocketAddr) -> io::Result<Self> {
        socket.bind(address)?;
        Ok(Self(socket.listen(BACKLOG)?))
    }

    /// `0.0.0.0` stands for all addresses, those of IPv6 included where the machine has it.
    pub fn bind_all(address: SocketAddr) -> io::Result<Self> {
        if address.ip() != Ipv4Addr::UNSPECIFIED {
            return Self::bind(address);
        }
        match Self::bind((Ipv6Addr::UNSPECIFIED, address.port()).into()) {
            Err(error) if !matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied) => {
                Self::bind(address)
            }
            bound => bound,
        }
    }

    /// Accepts connections until `stop`. Their doors end them, and open requests go on for a while.
    pub async fn serve(self, proxy: Arc<Proxy>, listener_handles: Arc<ArcSwap<ListenerHandles>>, stop: Shutdown) {
        let server = Arc::new(ListenerState { proxy, listener_handles, http1: http1(), http2: http2() });
        self.accept(&stop, |stream, client, slot| {
            let server = server.clone();
            stop.spawn(async move { slot.hold(server.run(stream, client, &slot.activity)).await });
        })
        .await;
    }

    pub(crate) async fn accept(self, stop: &Shutdown, start: impl Fn(TcpStream, SocketAddr, ConnectionSlot)) {
        let slots = ConnectionSlots::new(CONNECTIONS_MAX);
        while let Some(accepted) = stop.race(self.0.accept()).await {
            match accepted.map(|(stream, client)| (stream, client, slots.take(STALL_LIMIT))) {
                Ok((stream, client, Some(slot))) => start(stream, client, slot),
                Ok((_, client, None)) => tracing::warn!(%client, "too many connections; refusing another"),
                // Too many open files: the listener recovers when some are closed.
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        }
    }
}

fn http1() -> http1::Builder {
    let mut builder = http1::Builder::new();
    // hyper would set a timer for each request. The limit for idle connections also ends a slow head, except the first.
    builder.header_read_timeout(None).max_headers(HEADER_LINES_MAX);
    builder.preserve_header_case(true).allow_multiple_spaces_in_request_line_delimiters(true);
    builder
}

fn http2() -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADERS_MAX);
    builder
}

/// Shared by the connections of a socket.
struct ListenerState {
    proxy: Arc<Proxy>,
    listener_handles: Arc<ArcSwap<ListenerHandles>>,
    http1: http1::Builder,
    http2: http2::Builder<TokioExecutor>,
}

impl ListenerState {
    async fn run(&self, mut stream: TcpStream, client: SocketAddr, activity: &Arc<ConnectionActivity>) {
        let Ok(local) = stream.local_addr() else { return };
        let Some((site, listener_handle)) = self.listener_handles.load().find(local) else { return };
        watch_over(&stream);
        let mut origin = ClientConnection::new(client.ip(), site, listener_handle.tls.is_some());
        origin.local = Some(local.ip().to_canonical());
        if self.find_client(&mut stream, &mut origin, &listener_handle.stop).await.is_none() {
            return;
        }
        if let Some(hosts) = listener_handle.tls.as_ref().and_then(|_| self.proxy.passthrough_hosts(&site)) {
            let peeking = tokio::time::timeout(HANDSHAKE_LIMIT, passthrough::peek_server_name(&stream));
            let Some(Ok(Ok(name))) = listener_handle.stop.race(peeking).await else { return };
            // Only the requests of a trusted proxy tell who its visitors are.
            let is_proxy = ranges::contains(&self.proxy.trusted_proxies.by_headers, origin.client);
            let can_judge = |rule: &&Arc<Rule>| !is_proxy || !rule.judges_addresses();
            if let Some(rule) = name.and_then(|name| hosts.get(&name)).filter(can_judge) {
                let _running = activity.begin();
                listener_handle.stop.race(Box::pin(self.proxy.pass_through(stream, rule, &origin))).await;
                return;
            }
        }
        let ended = match &listener_handle.tls {
            Some((_, config)) => {
                let acceptor = TlsAcceptor::from(config.clone());
                let handshake = tokio::time::timeout(
                    HANDSHAKE_LIMIT,
                    acceptor.accept(WriteTimeoutSocket::new(stream, activity.clone())),
                );
                let Some(Ok(Ok(stream))) = listener_handle.stop.race(handshake).await else { return };
                let session = stream.get_ref().1;
                let is_http2 = session.alpn_protocol() == Some(b"h2");
                origin.server_name = session.server_name().map(|name| name.to_ascii_lowercase().into());
                self.serve(stream, is_http2, origin, &listener_handle, activity).await
            }
            None => {
                let start = tokio::time::timeout(HEAD_LIMIT, starts_with_http2(&stream));
                let Some(Ok(Ok(is_http2))) = listener_handle.stop.race(start).await else { return };
                self.serve(
                    WriteTimeoutSocket::new(stream, activity.clone()),
                    is_http2,
                    origin,
                    &listener_handle,
                    activity,
                )
                .await
            }
        };
        if let Err(error) = ended {
            tracing::debug!(%client, %error, "connection failed");
        }
    }

    /// Reads what an agent, and then a proxy in front of it, say about the client. `None` ends the connection.
    async fn find_client(&self, stream: &mut TcpStream, origin: &mut ClientConnection, stop: &Shutdown) -> Option<()> {
        if let Some(agents) = &self.proxy.agents {
            let reading = tokio::time::timeout(HEAD_LIMIT, agents.admit(stream, origin));
            if let Err(error) = stop.race(reading).await?.ok()? {
                if !matches!(error, GreetingError::Io(_)) && client::should_log("greeting of an agent") {
                    tracing::warn!(from = %origin.client, %error, "refusing a connection that claims to come from an agent");
                }
                return None;
            }
        }
        if ranges::contains(&self.proxy.trusted_proxies.by_protocol, origin.client) {
            let reading = tokio::time::timeout(HANDSHAKE_LIMIT, proxy_protocol::read(stream, origin));
            if let Err(error) = stop.race(reading).await?.ok()? {
                // Health checks connect and leave.
                if error.kind() == ErrorKind::Other && client::should_log("PROXY protocol") {
                    tracing::warn!(proxy = %origin.client, %error, "refusing a connection from an address in --proxy-protocol-from");
                }
                return None;
            }
        }
        Some(())
    }

    async fn serve<S>(
        &self,
        stream: S,
        is_http2: bool,
        origin: ClientConnection,
        listener_handle: &ListenerHandle,
        activity: &Arc<ConnectionActivity>,
    ) -> hyper::Result<()>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let agent = origin.agent_departure.clone();
        // All threads would contend for the proxy's own reference count.
        let shared = Arc::new((self.proxy.clone(), origin));
        let has_head = Notify::new();
        let service = hyper::service::service_fn(|request: Request<Incoming>| {
            has_head.notify_one();
            let shared = shared.clone();
            let mut running = activity.begin();
            async move {
                let (proxy, origin) = &*shared;
                let response = proxy.handle(request, origin).await;
                // The applications at both ends decide how long these streams may pause.
                let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
                if is_upgrade || crate::headers::is_grpc(response.headers()) {
                    running.be_patient(is_upgrade);
                }
                // With HTTP/1, a client that stops reading stalls the socket, which has its own limit.
                let is_whole = !is_http2 || response.body().is_end_stream();
                Ok::<_, Infallible>(response.map(|body| TrackedBody::new(body, is_whole, running)))
            }
        });
        let stream = TokioIo::new(stream);
        if is_http2 {
            let connection = pin!(self.http2.serve_connection(stream, service));
            listener_handle.drive(connection, http2::Connection::graceful_shutdown, activity, agent).await
        } else {
            let connection = pin!(self.http1.serve_connection(stream, service).with_upgrades());
            let finish = http1::UpgradeableConnection::graceful_shutdown;
            tokio::select! {
                biased;
                ended = listener_handle.drive(connection, finish, activity, agent) => ended,
                Err(_) = tokio::time::timeout(HEAD_LIMIT, has_head.notified()) => Ok(()),
            }
        }
    }
}

impl ListenerHandle {
    /// Serves requests until the client disconnects or is idle, or the door closes or its agent stops, after which running requests may finish.
    async fn drive<C: Future<Output = hyper::Result<()>> + Send>(
        &self,
        connection: Pin<&mut C>,
        finish: impl Fn(Pin<&mut C>),
        activity: &ConnectionActivity,
        agent_departure: Option<Shutdown>,
    ) -> hyper::Result<()> {
        // Each poll takes the lock of its signal, so connections do not share one.
        let stop = self.stop.child();
        let drained = async {
            stop.triggered().await;
            tokio::time::sleep(DRAIN_LIMIT).await;
        };
        let end = async {
            let Some(departure) = agent_departure.map(|signal| signal.child()) else { return stop.triggered().await };
            if stop.race(departure.triggered()).await.is_some() {
                tokio::time::sleep(LAST_REQUESTS).await;
            }
        };
        tokio::select! {
            biased;
            ended = activity.drive(connection, finish, HEAD_LIMIT, end) => ended.unwrap_or(Ok(())),
            () = when_woken(drained) => Ok(()),
        }
    }
}

/// Whether a connection without TLS begins with HTTP/2, as that of a gRPC client. No other method begins like this.
async fn starts_with_http2(stream: &TcpStream) -> io::Result<bool> {
    let mut start = [0; 3];
    let length = stream.peek(&mut start).await?;
    Ok(&start[..length] == b"PRI")
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::time::Instant;

    use super::*;
    use crate::site::ListenerAddress;

    /// Returns the responses to a client that sends this and then waits, and how long its connection lasts.
    async fn exchange(sent: &str) -> (usize, Duration) {
        let server = ListenerState {
            proxy: Arc::new(Proxy::new(Default::default(), Arc::default(), Default::default(), Shutdown::new())),
            listener_handles: Arc::new(ArcSwap::from_pointee(ListenerHandles::new(Default::default()))),
            http1: http1(),
            http2: http2(),
        };
        let handle = ListenerHandle::new(false, Shutdown::new()).unwrap();
        let origin = ClientConnection::new(Ipv4Addr::LOCALHOST.into(), ListenerAddress::shared(80), false);
        let (mut client, stream) = tokio::io::duplex(4096);
        client.write_all(sent.as_bytes()).await.unwrap();

        let started = Instant::now();
        server.serve(stream, false, origin, &handle, &ConnectionActivity::new(STALL_LIMIT)).await.unwrap();
        let mut received = String::new();
        client.read_to_string(&mut received).await.unwrap();
        (received.matches("HTTP/1.1 404").count(), started.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_ends_if_a_head_does_not_arrive_in_time() {
        for requests in [0, 1, 2] {
            for rest in ["", "GET / HTTP/1.1\r\nHo"] {
                let sent = "GET / HTTP/1.1\r\nHost: a\r\n\r\n".repeat(requests) + rest;
                assert_eq!(exchange(&sent).await, (requests, HEAD_LIMIT), "{sent}");
            }
        }
    }
}
