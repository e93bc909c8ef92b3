//! Sends requests to endpoints, over connections that are kept.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use client::raw::root_cause;
use http::header::{HOST, TRANSFER_ENCODING};
use http::uri::{PathAndQuery, Scheme, Uri};
use http::{Request, Response, Version};
use http_body::Body as _;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::Connect;
use hyper_util::rt::{TokioExecutor, TokioTimer};

use crate::backend::BackendProtocol;
use crate::body::{BoxError, RequestBody, ResponseBody};
use crate::connection::HEADER_LINES_MAX;
use crate::dialer::{Dialer, connect_limit};
use crate::http2_pool::Http2Pool;
use crate::lenient_stream::TolerantConnector;

/// Time from the start of a request to the head of its response. Large uploads and long polls fit.
pub const RESPONSE_LIMIT: Duration = Duration::from_secs(24 * 3600);
/// How long an unused HTTP/1 connection is kept. Few servers close them earlier.
const IDLE_LIMIT: Duration = Duration::from_secs(4);
const IDLE_MAX: usize = 256;

#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// The endpoint has seen nothing of the request.
    #[error("cannot connect: {}", root_cause(.0.as_ref()))]
    Unreachable(BoxError),
    #[error("no response: {}", root_cause(.0.as_ref()))]
    Interrupted(BoxError),
    #[error("no response in time")]
    Slow,
}

type Http1Client<C> = Client<TolerantConnector<C>, RequestBody>;
type HttpsClient = Http1Client<HttpsConnector<Dialer>>;

pub struct BackendTransport {
    dialer: Dialer,
    http1: Http1Client<Dialer>,
    /// Created for the first request with TLS.
    https: OnceLock<HttpsClient>,
    outside: OnceLock<HttpsClient>,
    http2: Http2Pool,
}

fn http1_client<C>(connector: C) -> Http1Client<C>
where
    TolerantConnector<C>: Connect + Clone,
{
    Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_LIMIT)
        .pool_max_idle_per_host(IDLE_MAX)
        .http1_max_headers(HEADER_LINES_MAX)
        // Old devices know `Content-Length` and `SOAPAction` only in this spelling.
        .http1_preserve_header_case(true)
        .http1_title_case_headers(true)
        .http1_allow_spaces_after_header_name_in_responses(true)
        .http1_allow_obsolete_multiline_headers_in_responses(true)
        .http1_ignore_invalid_headers_in_responses(true)
        .build(TolerantConnector(connector))
}

impl BackendTransport {
    pub fn new(dialer: Dialer) -> Self {
        let http1 = http1_client(dialer.clone());
        let http2 = Http2Pool::new(dialer.clone());
        Self { dialer, http1, https: OnceLock::new(), outside: OnceLock::new(), http2 }
    }

    /// The client for endpoints with TLS.
    fn https(&self) -> Result<&HttpsClient, SendError> {
        if let Some(client) = self.https.get() {
            return Ok(client);
        }
        let tls = pki::any_certificate::client_config().map_err(|error| SendError::Unreachable(error.into()))?;
        let builder = HttpsConnectorBuilder::new().with_tls_config(tls);
        let connector = builder.https_only().enable_http1().wrap_connector(self.dialer.clone());
        Ok(self.https.get_or_init(|| http1_client(connector)))
    }

    /// Sends a request to its URL. The machine's authorities must know the server's certificate.
    pub async fn send_outside(&self, request: Request<RequestBody>) -> Result<Response<ResponseBody>, SendError> {
        let versions =
            rustls::ClientConfig::builder_with_provider(pki::tls::provider()).with_safe_default_protocol_versions();
        let versions = versions.map_err(|error| SendError::Unreachable(error.into()))?;
        let client = self.outside.get_or_init(|| {
            let mut roots = rustls::RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            let builder = HttpsConnectorBuilder::new()
                .with_tls_config(versions.with_root_certificates(roots).with_no_client_auth());
            http1_client(builder.https_or_http().enable_http1().wrap_connector(Dialer::Outside))
        });
        let response = client.request(request).await.map_err(|error| SendError::Interrupted(error.into()))?;
        Ok(response.map(|body| ResponseBody::Backend { body, _stream: None }))
    }

    /// Sends a request and waits for the head of its response, at most for `limit`.
    pub async fn send(
        &self,
        address: SocketAddr,
        protocol: BackendProtocol,
        request: Request<RequestBody>,
        limit: Duration,
    ) -> Result<Response<ResponseBody>, SendError> {
        let sending = async {
            match protocol {
                BackendProtocol::Http1 => send_http1(&self.http1, Scheme::HTTP, address, request).await,
                BackendProtocol::Https => send_http1(self.https()?, Scheme::HTTPS, address, request).await,
                BackendProtocol::Http2 => self.send_http2(Scheme::HTTP, address, request).await,
                BackendProtocol::Http2Tls => self.send_http2(Scheme::HTTPS, address, request).await,
            }
        };
        tokio::time::timeout(limit, sending).await.unwrap_or(Err(SendError::Slow))
    }

    async fn send_http2(
        &self,
        scheme: Scheme,
        address: SocketAddr,
        mut request: Request<RequestBody>,
    ) -> Result<Response<ResponseBody>, SendError> {
        let is_tls = scheme == Scheme::HTTPS;
        // In HTTP/2, the host is a part of the target.
        let host = request.headers_mut().remove(HOST);
        let host = host.and_then(|host| host.to_str().map(str::to_owned).ok());
        *request.uri_mut() = target(request.uri(), scheme, &host.unwrap_or_else(|| address.to_string()))?;
        *request.version_mut() = Version::HTTP_2;
        // The limit includes the wait for others that connect to the same endpoint.
        let opened = tokio::time::timeout(connect_limit(), self.http2.open(address, is_tls)).await;
        let opened = opened.map_err(|error| SendError::Unreachable(error.into()))?;
        let (mut sender, stream) = opened.map_err(|error| SendError::Unreachable(error.into()))?;
        sender.ready().await.map_err(|error| SendError::Unreachable(error.into()))?;
        let response = sender.send_request(request).await.map_err(|error| match error.is_canceled() {
            true => SendError::Unreachable(error.into()),
            false => SendError::Interrupted(error.into()),
        })?;
        Ok(response.map(|body| ResponseBody::Backend { body, _stream: Some(stream) }))
    }
}

async fn send_http1<C: Connect + Clone + Send + Sync + 'static>(
    client: &Client<C, RequestBody>,
    scheme: Scheme,
    address: SocketAddr,
    mut request: Request<RequestBody>,
) -> Result<Response<ResponseBody>, SendError> {
    *request.uri_mut() = target(request.uri(), scheme, &address.to_string())?;
    *request.version_mut() = Version::HTTP_11;
    // Without the header, hyper leaves out such a body of a GET request.
    if !request.body().is_end_stream() && request.body().size_hint().exact().is_none() {
        request.headers_mut().insert(TRANSFER_ENCODING, http::HeaderValue::from_static("chunked"));
    }
    let response = client.request(request).await.map_err(|error| match error.is_connect() {
        true => SendError::Unreachable(error.into()),
        false => SendError::Interrupted(error.into()),
    })?;
    Ok(response.map(|body| ResponseBody::Backend { body, _stream: None }))
}

/// The same path at another authority.
fn target(uri: &Uri, scheme: Scheme, authority: &str) -> Result<Uri, SendError> {
    let path = uri.path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
    let built = Uri::builder().scheme(scheme).authority(authority).path_and_query(path).build();
    built.map_err(|error| SendError::Interrupted(error.into()))
}
