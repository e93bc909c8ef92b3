//! Sends requests to endpoints, over connections that are kept.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use http::header::HOST;
use http::uri::{PathAndQuery, Scheme, Uri};
use http::{Request, Response, Version};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connect, HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioTimer};

use crate::backend::Protocol;
use crate::body::{BoxError, RequestBody, ResponseBody};
use crate::connection::PROBE_EVERY;
use crate::http2_pool::Http2Pool;

/// The kernel would repeat its first packet after this time. An attempt at another endpoint has better chances.
const CONNECT_LIMIT: Duration = Duration::from_secs(1);
/// Time from the start of a request to the head of its response. Large uploads and long polls fit.
pub const RESPONSE_LIMIT: Duration = Duration::from_secs(24 * 3600);
/// How long an unused HTTP/1 connection is kept. Few servers close them earlier.
const IDLE_LIMIT: Duration = Duration::from_secs(4);
const IDLE_MAX: usize = 256;

#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// The endpoint has seen nothing of the request.
    #[error("cannot connect: {}", root_cause(.0))]
    Unreachable(BoxError),
    #[error("no response: {}", root_cause(.0))]
    Interrupted(BoxError),
    #[error("no response in time")]
    Slow,
}

/// The outer errors only say that a request failed.
fn root_cause(error: &BoxError) -> String {
    let outer: &dyn std::error::Error = &**error;
    std::iter::successors(Some(outer), |error| error.source()).last().unwrap_or(outer).to_string()
}

pub struct Transport {
    http1: Client<HttpConnector, RequestBody>,
    /// Created for the first request with TLS.
    https: OnceLock<Client<HttpsConnector<HttpConnector>, RequestBody>>,
    http2: Http2Pool,
}

fn connector() -> HttpConnector {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(CONNECT_LIMIT));
    connector.set_keepalive(Some(PROBE_EVERY));
    connector
}

fn http1_client<C: Connect + Clone>(connector: C) -> Client<C, RequestBody> {
    Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_LIMIT)
        .pool_max_idle_per_host(IDLE_MAX)
        .build(connector)
}

impl Transport {
    pub fn new() -> Self {
        Self { http1: http1_client(connector()), https: OnceLock::new(), http2: Http2Pool::default() }
    }

    /// The client for endpoints with TLS. Their certificates are not verified: pods have no names of their own.
    fn https(&self) -> Result<&Client<HttpsConnector<HttpConnector>, RequestBody>, SendError> {
        if let Some(client) = self.https.get() {
            return Ok(client);
        }
        let tls = pki::tls::unverified_client().map_err(|error| SendError::Unreachable(error.into()))?;
        let mut connector = connector();
        connector.enforce_http(false);
        let builder = HttpsConnectorBuilder::new().with_tls_config(tls.with_no_client_auth());
        let connector = builder.https_only().enable_http1().wrap_connector(connector);
        Ok(self.https.get_or_init(|| http1_client(connector)))
    }

    /// Sends a request and waits for the head of its response, at most for `limit`.
    pub async fn send(
        &self,
        address: SocketAddr,
        protocol: Protocol,
        request: Request<RequestBody>,
        limit: Duration,
    ) -> Result<Response<ResponseBody>, SendError> {
        let sending = async {
            match protocol {
                Protocol::Http1 => send_http1(&self.http1, Scheme::HTTP, address, request).await,
                Protocol::Https => send_http1(self.https()?, Scheme::HTTPS, address, request).await,
                Protocol::Http2 => self.send_http2(address, request).await,
            }
        };
        tokio::time::timeout(limit, sending).await.unwrap_or(Err(SendError::Slow))
    }

    async fn send_http2(
        &self,
        address: SocketAddr,
        mut request: Request<RequestBody>,
    ) -> Result<Response<ResponseBody>, SendError> {
        // In HTTP/2, the host is a part of the target.
        let host = request.headers_mut().remove(HOST);
        let host = host.and_then(|host| host.to_str().map(str::to_owned).ok());
        *request.uri_mut() = target(request.uri(), Scheme::HTTP, &host.unwrap_or_else(|| address.to_string()))?;
        *request.version_mut() = Version::HTTP_2;
        // The limit includes the wait for others that connect to the same endpoint.
        let opened = tokio::time::timeout(CONNECT_LIMIT, self.http2.open(address)).await;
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
