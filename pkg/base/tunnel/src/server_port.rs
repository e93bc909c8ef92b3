//! Requests to the API port of one server, each on a connection of its own.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use component_base::http::{Body, BoxStream, open_http1};
use http::header::{CONNECTION, HOST, UPGRADE};
use http::{Request, Response, StatusCode, request};
use hyper::body::Incoming;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::wire::{self, Error, PROTOCOL};

/// The name in every server's certificate.
const SERVER_NAME: &str = "kubernetes";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The kernel ends a connection whose data stays unacknowledged for this long.
const UNCONFIRMED_MAX_MS: u32 = 10_000;

/// Connects to servers, given as `host:port`.
#[derive(Clone)]
pub struct ServerConnector(TlsConnector);

impl ServerConnector {
    pub fn new(mut tls: rustls::ClientConfig) -> Self {
        // Upgrades need HTTP/1.1.
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        Self(Arc::new(tls).into())
    }

    /// Returns the address at which a server of this cluster has answered.
    pub async fn probe(&self, server: &str) -> Result<SocketAddr, Error> {
        let tcp = connect(server).await?;
        let address = tcp.peer_addr()?;
        self.handshake(tcp).await.map(|_| address)
    }

    /// Opens the connection of an agent's tunnel.
    pub async fn open_tunnel(&self, server: &str) -> Result<BoxStream, Error> {
        let tcp = connect(server).await?;
        rustix::net::sockopt::set_tcp_user_timeout(&tcp, UNCONFIRMED_MAX_MS).map_err(io::Error::from)?;
        self.upgrade(tcp, admin_api::paths::TUNNEL_PATH).await
    }

    pub(crate) async fn upgrade(&self, tcp: TcpStream, path: &str) -> Result<BoxStream, Error> {
        let request = Request::get(path).header(CONNECTION, "Upgrade").header(UPGRADE, PROTOCOL);
        wire::upgraded(wire::require(StatusCode::SWITCHING_PROTOCOLS, self.send(tcp, request).await?)?).await
    }

    pub(crate) async fn send(&self, tcp: TcpStream, request: request::Builder) -> Result<Response<Incoming>, Error> {
        let request = request.header(HOST, SERVER_NAME).body(Body::default())?;
        let mut sender = open_http1(self.handshake(tcp).await?).await?;
        Ok(timeout(ANSWER_TIMEOUT, sender.send_request(request)).await??)
    }

    async fn handshake(&self, tcp: TcpStream) -> Result<BoxStream, Error> {
        let name = ServerName::try_from(SERVER_NAME).map_err(io::Error::other)?;
        Ok(Box::new(timeout(ANSWER_TIMEOUT, self.0.connect(name, tcp)).await??))
    }
}

pub(crate) async fn connect(server: &str) -> Result<TcpStream, Error> {
    let tcp = timeout(CONNECT_TIMEOUT, TcpStream::connect(server)).await??;
    tcp.set_nodelay(true)?;
    Ok(tcp)
}
