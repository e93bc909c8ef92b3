//! HTTP/2 connections to endpoints. Requests share them, up to the number of streams that any endpoint accepts.
//! See <https://www.rfc-editor.org/rfc/rfc9113>.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;

use crate::connection::{CONNECTION_WINDOW, HEADERS_MAX, STREAM_WINDOW};
use crate::dialer::{Dialer, with_tls};
use crate::request_body::RequestBody;

/// Streams per connection. Servers should accept at least this many (RFC 9113, section 6.5.2).
const STREAMS_MAX: usize = 100;

/// A place among the streams of a connection.
pub type Stream = Arc<()>;

struct PooledConnection {
    sender: SendRequest<RequestBody>,
    /// Each open stream has a clone.
    streams: Stream,
}

impl PooledConnection {
    fn has_place(&self) -> bool {
        // The connection itself holds one.
        Arc::strong_count(&self.streams) <= STREAMS_MAX
    }
}

/// The lock is held while connecting, so that simultaneous requests do not each open a connection.
type Connections = Arc<tokio::sync::Mutex<Vec<PooledConnection>>>;

pub struct Http2Pool {
    dialer: Dialer,
    /// By address, and whether they have TLS.
    all: Mutex<HashMap<(SocketAddr, bool), Connections>>,
}

impl Http2Pool {
    pub fn new(dialer: Dialer) -> Self {
        Self { dialer, all: Mutex::default() }
    }

    /// Returns a connection with a free stream, which is occupied as long as the caller keeps the [`Stream`].
    pub async fn open(
        &self,
        address: SocketAddr,
        is_tls: bool,
        limit: Duration,
    ) -> io::Result<(SendRequest<RequestBody>, Stream)> {
        let connections = self.all.lock().entry((address, is_tls)).or_default().clone();
        let mut connections = connections.lock().await;
        connections.retain(|connection| !connection.sender.is_closed());
        if let Some(connection) = connections.iter().find(|connection| connection.has_place()) {
            return Ok((connection.sender.clone(), connection.streams.clone()));
        }
        self.forget_closed();
        let stream = self.dialer.connect(address, limit).await?;
        let sender = if is_tls {
            handshake(with_tls(stream, address, b"h2").await?, address).await
        } else {
            handshake(stream, address).await
        }?;
        let streams = Stream::default();
        connections.push(PooledConnection { sender: sender.clone(), streams: streams.clone() });
        Ok((sender, streams))
    }

    /// Removes endpoints without connections, such as pods that are gone.
    fn forget_closed(&self) {
        self.all.lock().retain(|_, connections| {
            let is_open = |list: &Vec<PooledConnection>| list.iter().any(|connection| !connection.sender.is_closed());
            Arc::strong_count(connections) > 1 || connections.try_lock().is_ok_and(|list| is_open(&list))
        });
    }
}

async fn handshake<S>(stream: S, address: SocketAddr) -> io::Result<SendRequest<RequestBody>>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin + 'static,
{
    // No pings: gRPC servers close connections that send them often.
    let (sender, connection) = Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(HEADERS_MAX)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;
    #[expect(clippy::disallowed_methods, reason = "every request passes through this task")]
    tokio::spawn(async move {
        if let Err(error) = connection.await {
            tracing::debug!(%address, %error, "connection to an endpoint failed");
        }
    });
    Ok(sender)
}
