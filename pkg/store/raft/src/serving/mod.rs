//! Listens for other members.

mod service;

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use component_base::task::{spawn, spawn_in};
use hyper::server::conn::http2::Builder;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use crate::peer::proto::peer_server::PeerServer;
use crate::peer::{CONNECTION_WINDOW, MESSAGE_BYTES_MAX, PeerConfig, STREAM_WINDOW};
pub(crate) use service::PeerService;

/// Limit of concurrent connections: a group is small, and each member has only a few.
const CONNECTIONS_MAX: usize = 128;
/// Limit of concurrent calls per connection.
const STREAMS_MAX: u32 = 4096;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Detects callers that vanished silently; calls in progress have their own, shorter timeouts.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed accept, most likely for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Serves until it is closed.
pub(crate) struct PeerListener(Mutex<Option<JoinHandle<()>>>);

impl PeerListener {
    pub(crate) fn start(config: &PeerConfig, service: PeerService) -> Self {
        let mut tls = (*config.server).clone();
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let acceptor = TlsAcceptor::from(Arc::new(tls));
        Self(Mutex::new(Some(spawn(accept(config.listener.clone(), acceptor, service)))))
    }

    /// Ends all connections, and returns when no request is being processed any more.
    pub(crate) async fn close(&self) {
        let task = self.0.lock().take();
        if let Some(task) = task {
            task.abort();
            // The task was aborted, so an error is expected.
            let _ = task.await;
        }
    }
}

async fn accept(listener: Arc<TcpListener>, acceptor: TlsAcceptor, service: PeerService) {
    let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    // Aborted together with this task.
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        // The semaphore is never closed.
        let Ok(permit) = room.clone().acquire_owned().await else { return };
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection from another server");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let acceptor = acceptor.clone();
        let service = service.for_connection();
        spawn_in(&mut connections, async move {
            let _permit = permit;
            serve(stream, acceptor, service).await;
        });
    }
}

async fn serve(stream: TcpStream, acceptor: TlsAcceptor, service: PeerService) {
    let from = stream.peer_addr().map(|address| address.to_string()).unwrap_or_default();
    // Messages are small, and somebody waits for each. If this fails they are only slower.
    let _ = stream.set_nodelay(true);
    let stream = match timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        // Somebody only checked whether the port is open.
        Ok(Err(error)) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => return,
        Ok(Err(error)) => return tracing::warn!(%error, from, "refused a connection to the store"),
        Err(_) => return tracing::warn!(from, "a connection to the store did not finish its TLS handshake in time"),
    };
    // Never serves a client without a certificate, whatever the TLS configuration requires.
    if stream.get_ref().1.peer_certificates().is_none_or(<[_]>::is_empty) {
        return tracing::warn!(from, "refused a connection to the store without a client certificate");
    }
    let service = PeerServer::new(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    let served = builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(service)).await;
    if let Err(error) = served {
        tracing::debug!(%error, from, "a connection to the store broke");
    }
}
