//! HTTP/1 connections to endpoints. Each serves one request at a time, and is kept for the next.
//!
//! hyper's own pool finds connections by URL, which took a tenth of the time of a request.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use component_base::task;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

use crate::connection::HEADER_LINES_MAX;
use crate::dialer::{Dialer, with_tls};
use crate::lenient_stream::LenientResponseStream;
use crate::request_body::RequestBody;

/// How long an unused connection is kept. Few servers close them earlier.
pub const IDLE_LIMIT: Duration = Duration::from_secs(4);
/// For each endpoint.
const IDLE_MAX: usize = 256;

/// An address, and whether it has TLS.
type Endpoint = (SocketAddr, bool);

#[derive(Default)]
struct IdleConnections {
    /// The most recent is the last.
    by_endpoint: HashMap<Endpoint, Vec<(SendRequest<RequestBody>, Instant)>>,
    has_sweeper: bool,
}

pub struct Http1Pool {
    dialer: Dialer,
    idle: Arc<Mutex<IdleConnections>>,
}

/// A connection that has a request. It returns to the pool when this is dropped.
pub struct Http1Lease {
    sender: Option<SendRequest<RequestBody>>,
    endpoint: Endpoint,
    idle: Arc<Mutex<IdleConnections>>,
}

impl Http1Pool {
    pub fn new(dialer: Dialer) -> Self {
        Self { dialer, idle: Arc::default() }
    }

    pub fn take_idle(&self, endpoint: Endpoint) -> Option<SendRequest<RequestBody>> {
        let mut idle = self.idle.lock();
        let all = idle.by_endpoint.get_mut(&endpoint)?;
        let is_usable = |(sender, since): &(SendRequest<_>, Instant)| sender.is_ready() && since.elapsed() < IDLE_LIMIT;
        std::iter::from_fn(|| all.pop()).find(is_usable).map(|(sender, _)| sender)
    }

    pub async fn connect(&self, (address, is_tls): Endpoint, limit: Duration) -> io::Result<SendRequest<RequestBody>> {
        let stream = self.dialer.connect(address, limit).await?;
        if is_tls { handshake(with_tls(stream, address, b"http/1.1").await?).await } else { handshake(stream).await }
    }

    pub fn lease(&self, endpoint: Endpoint, sender: SendRequest<RequestBody>) -> Http1Lease {
        Http1Lease { sender: Some(sender), endpoint, idle: self.idle.clone() }
    }
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> io::Result<SendRequest<RequestBody>> {
    let mut builder = Builder::new();
    builder
        .max_headers(HEADER_LINES_MAX)
        // Old devices know `Content-Length` and `SOAPAction` only in this spelling.
        .preserve_header_case(true)
        .title_case_headers(true)
        .allow_spaces_after_header_name_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .ignore_invalid_headers_in_responses(true);
    let stream = TokioIo::new(LenientResponseStream::new(stream));
    let (mut sender, connection) = builder.handshake(stream).await.map_err(io::Error::other)?;
    // Its errors reach the request that they concern.
    #[expect(clippy::disallowed_methods, reason = "every request passes through this task")]
    tokio::spawn(connection.with_upgrades());
    sender.ready().await.map_err(io::Error::other)?;
    Ok(sender)
}

impl Drop for Http1Lease {
    fn drop(&mut self) {
        let Some(mut sender) = self.sender.take().filter(|sender| !sender.is_closed()) else { return };
        if sender.is_ready() {
            return keep(&self.idle, self.endpoint, sender);
        }
        let endpoint = self.endpoint;
        let idle = self.idle.clone();
        // The endpoint may have answered before it had the whole request.
        task::spawn(async move {
            if sender.ready().await.is_ok() {
                keep(&idle, endpoint, sender);
            }
        });
    }
}

fn keep(shared: &Arc<Mutex<IdleConnections>>, endpoint: Endpoint, sender: SendRequest<RequestBody>) {
    let mut idle = shared.lock();
    let all = idle.by_endpoint.entry(endpoint).or_default();
    if all.len() < IDLE_MAX {
        all.push((sender, Instant::now()));
    }
    if !std::mem::replace(&mut idle.has_sweeper, true) {
        drop(idle);
        task::spawn(sweep(shared.clone()));
    }
}

/// Closes old connections until none is left.
async fn sweep(shared: Arc<Mutex<IdleConnections>>) {
    loop {
        tokio::time::sleep(IDLE_LIMIT).await;
        let mut idle = shared.lock();
        idle.by_endpoint.retain(|_, all| {
            all.retain(|(_, since)| since.elapsed() < IDLE_LIMIT);
            !all.is_empty()
        });
        if idle.by_endpoint.is_empty() {
            idle.has_sweeper = false;
            return;
        }
    }
}
