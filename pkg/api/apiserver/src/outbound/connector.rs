//! Connects to webhooks, aggregated servers and token issuers.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use apimachinery::ApiError;
use apimachinery::meta::ObjectExt as _;
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use rand::seq::SliceRandom as _;
use rustls::pki_types::{InvalidDnsNameError, ServerName};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::dial::LenientTlsStream;
use super::dial::{self, BoxStream};
use super::pods::{self, PodDialer};
use super::{HttpsDestination, ServiceDialer, trust};
use crate::http::body::BoxError;

/// Why a server cannot be reached, in Go's words. No variant has a source: [`super::go_text`] shows only the deepest one.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("{0}")]
    Trust(pki::Error),
    #[error("{0}")]
    Proxy(io::Error),
    #[error("dial tcp: lookup {0}: no such host")]
    NoHost(String),
    #[error("dial tcp {address}: {}", dial::go_text(.error))]
    Dial { address: SocketAddr, error: io::Error },
    #[error("service {0:?} not found")]
    NoService(String),
    #[error("unsupported service type \"ExternalName\"")]
    ExternalName,
    #[error("no service port {0} found for service {1:?}")]
    NoPort(u16, String),
    #[error("no endpoints available for service {0:?}")]
    NoEndpoints(String),
    #[error("{}", bare(.0))]
    Endpoint(ApiError),
    #[error("{0}")]
    ServerName(InvalidDnsNameError),
    #[error("{}", trust::go_text(.0))]
    Handshake(io::Error),
    #[error("net/http: TLS handshake timeout")]
    HandshakeTimeout,
}

/// Timeout of the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of endpoints to try for a Service, because one may have just disappeared.
const TRIES: usize = 3;

/// Connects to a fixed server, regardless of the URL of the request.
#[derive(Clone)]
pub struct OutboundConnector(Arc<ConnectorState>);

struct ConnectorState {
    service_dialer: Arc<ServiceDialer>,
    place: HttpsDestination,
    tls: Arc<rustls::ClientConfig>,
}

impl OutboundConnector {
    pub fn new(service_dialer: Arc<ServiceDialer>, place: HttpsDestination, tls: Arc<rustls::ClientConfig>) -> Self {
        Self(Arc::new(ConnectorState { service_dialer, place, tls }))
    }

    /// Connects and verifies the server's certificate.
    pub async fn connect(&self) -> Result<TlsStream<BoxStream>, ConnectError> {
        let ConnectorState { service_dialer, place, tls } = &*self.0;
        let stream = match place {
            HttpsDestination::Service { namespace, name, port } => {
                service_dialer.to_service(namespace, name, *port).await?
            }
            HttpsDestination::Host { name, port } => to_host(name, *port).await?,
        };
        let name = ServerName::try_from(place.server_name()).map_err(ConnectError::ServerName)?;
        let handshake = TlsConnector::from(tls.clone()).connect(name, stream);
        let done = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
        done.map_err(|_| ConnectError::HandshakeTimeout)?.map_err(ConnectError::Handshake)
    }
}

/// Uses the proxy, or resolves the name and tries each of its addresses.
async fn to_host(name: &str, port: u16) -> Result<BoxStream, ConnectError> {
    if let Some(stream) = component_base::proxy::tunnel(name, port).await {
        return Ok(Box::new(stream.map_err(ConnectError::Proxy)?));
    }
    let found = tokio::net::lookup_host((name, port)).await.map_err(|_| ConnectError::NoHost(name.to_owned()))?;
    let mut failed = ConnectError::NoHost(name.to_owned());
    for address in found.take(TRIES) {
        match dial::connect(&address.ip().to_string(), port).await {
            Ok(stream) => return Ok(Box::new(stream)),
            Err(error) => failed = ConnectError::Dial { address, error },
        }
    }
    Err(failed)
}

impl ServiceDialer {
    async fn to_service(&self, namespace: &str, name: &str, port: u16) -> Result<BoxStream, ConnectError> {
        let service = self.registry.read("", "services", namespace, name);
        let service = service.ok_or_else(|| ConnectError::NoService(name.to_owned()))?;
        if service.str_at("spec/type") == "ExternalName" {
            return Err(ConnectError::ExternalName);
        }
        let ports = service.array_at("spec/ports");
        let found = ports.iter().find(|one| one.i64_at("port") == Some(port.into()));
        let port_name = found.ok_or_else(|| ConnectError::NoPort(port, name.to_owned()))?.str_at("name");
        let mut endpoints = pods::endpoints(&self.registry, namespace, name, port_name);
        endpoints.shuffle(&mut rand::rng());
        let pods =
            PodDialer { registry: &self.registry, kubelets: &self.kubelets, on_their_network: self.on_pod_network };
        let mut failed = ConnectError::NoEndpoints(name.to_owned());
        for endpoint in endpoints.iter().take(TRIES) {
            match pods.connect(endpoint).await {
                Ok(stream) => return Ok(stream),
                Err(error) => failed = ConnectError::Endpoint(error),
            }
        }
        Err(failed)
    }
}

/// Removes the prefix that is meant for clients of the proxy endpoints.
fn bare(error: &ApiError) -> &str {
    let message = error.message();
    message.strip_prefix("error trying to reach service: ").unwrap_or(message)
}

impl tower::Service<Uri> for OutboundConnector {
    type Response = TlsConnection;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<TlsConnection, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { Ok(TlsConnection(TokioIo::new(LenientTlsStream(connector.connect().await?)))) })
    }
}

/// A TLS connection that reports the negotiated HTTP version.
pub struct TlsConnection(TokioIo<LenientTlsStream<TlsStream<BoxStream>>>);

impl Connection for TlsConnection {
    fn connected(&self) -> Connected {
        let (_, session) = self.0.inner().0.get_ref();
        let connected = Connected::new();
        if session.alpn_protocol() == Some(b"h2") { connected.negotiated_h2() } else { connected }
    }
}

impl Read for TlsConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl Write for TlsConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, buffers)
    }
}
