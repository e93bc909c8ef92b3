//! Connections to other servers: webhooks for admission and conversion, aggregated API servers, token issuers, and
//! kubelets. All use HTTPS, to a Service of the cluster or a configured URL.
//!
//! Connections are reused, with HTTP/2 if the server supports it. Only issuers may redirect. Start reading at
//! [`OutboundClient`]; `place` identifies a server, `trust` verifies it, and `webhook` sends a request.

mod connector;
mod conversion;
pub mod dial;
mod documents;
pub mod identity;
mod kubelets;
mod place;
pub mod pods;
mod trust;
pub mod usage;
mod webhook;

use std::collections::HashMap;
use std::error::Error as _;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use connector::{ConnectError, OutboundConnector};
use dial::BoxStream;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use registry::Registry;

pub use component_base::http::Client;
pub use conversion::ConversionWebhookClient;
pub use kubelets::KubeletDialer;
pub use pki::ServerTrust;
pub use place::{HttpsDestination, webhook_path};

/// The number of cached clients. A cluster has a few dozen.
const CLIENTS_MAX: usize = 512;
/// The defaults of Go's client: lifetime of idle connections, and interval and timeout of health checks.
const IDLE: Duration = Duration::from_secs(90);
const SILENT: Duration = Duration::from_secs(30);
const PING: Duration = Duration::from_secs(15);

/// Sends requests to other servers.
pub struct OutboundClient {
    service_dialer: Arc<ServiceDialer>,
    /// The client certificate for aggregated servers; webhooks do not get one.
    identity: OnceLock<pki::TlsIdentity>,
    clients: Mutex<HashMap<(HttpsDestination, ServerTrust), Client>>,
}

/// The data needed to reach a Service.
pub struct ServiceDialer {
    registry: Arc<Registry>,
    kubelets: Arc<KubeletDialer>,
    on_pod_network: bool,
}

impl OutboundClient {
    /// `kubelets` and `on_pod_network` are those of [`crate::Config`].
    pub fn new(registry: Arc<Registry>, kubelets: Arc<KubeletDialer>, on_pod_network: bool) -> Arc<Self> {
        let service_dialer = ServiceDialer { registry, kubelets, on_pod_network };
        Arc::new(Self {
            service_dialer: Arc::new(service_dialer),
            identity: OnceLock::new(),
            clients: Mutex::default(),
        })
    }

    /// Sets the client certificate. Only the first call has an effect.
    pub fn identify(&self, identity: pki::TlsIdentity) {
        let _ = self.identity.set(identity);
    }

    /// Opens a dedicated HTTP/1.1 connection, which can be upgraded to another protocol.
    ///
    /// # Errors
    ///
    /// Says why the connection failed.
    pub(crate) async fn connect(
        &self,
        place: &HttpsDestination,
        trust: &ServerTrust,
    ) -> Result<BoxStream, ConnectError> {
        Ok(Box::new(self.connector(place, trust, &[b"http/1.1"]).map_err(ConnectError::Trust)?.connect().await?))
    }

    fn connector(
        &self,
        place: &HttpsDestination,
        trust: &ServerTrust,
        protocols: &[&[u8]],
    ) -> Result<OutboundConnector, pki::Error> {
        let mut tls = match self.identity.get() {
            Some(identity) => trust.client()?.with_client_cert_resolver(Arc::new(identity.clone())),
            None => trust.client()?.with_no_client_auth(),
        };
        tls.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
        Ok(OutboundConnector::new(self.service_dialer.clone(), place.clone(), Arc::new(tls)))
    }

    /// Returns the client for a server, which is cached with its connections.
    ///
    /// # Errors
    ///
    /// Reports an invalid `trust`.
    pub(crate) fn client(&self, place: &HttpsDestination, trust: &ServerTrust) -> Result<Client, pki::Error> {
        let key = (place.clone(), trust.clone());
        if let Some(client) = self.clients.lock().get(&key) {
            return Ok(client.clone());
        }
        let connector = self.connector(place, trust, &[b"h2", b"http/1.1"])?;
        let mut settings = legacy::Builder::new(TokioExecutor::new());
        settings
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE)
            .http2_keep_alive_interval(SILENT)
            .http2_keep_alive_timeout(PING);
        let client = Client::new(&settings, connector);
        let mut clients = self.clients.lock();
        if clients.len() >= CLIENTS_MAX {
            // Rare: most of them belong to servers that no longer exist.
            clients.clear();
        }
        clients.insert(key, client.clone());
        Ok(client)
    }
}

/// Go's message for a failed request.
pub fn go_text(error: &legacy::Error) -> String {
    let Some(mut cause) = error.source() else { return error.to_string() };
    if let Some(hyper) = cause.downcast_ref::<hyper::Error>()
        && (hyper.is_incomplete_message() || hyper.is_closed())
    {
        return "EOF".to_owned();
    }
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    cause.to_string()
}
