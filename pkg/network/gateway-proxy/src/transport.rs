//! Sends requests to endpoints, over connections that are kept.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use client::raw::root_cause;
use component_base::http::Client;
use futures::future::Either;
use http::header::{HOST, TRANSFER_ENCODING};
use http::uri::{PathAndQuery, Scheme, Uri};
use http::{HeaderValue, Request, Response, Version};
use http_body::Body as _;
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};

use crate::backend::BackendProtocol;
use crate::dialer::{Dialer, SourceIdentity};
use crate::http1_pool::{Http1Pool, IDLE_LIMIT};
use crate::http2_pool::Http2Pool;
use crate::request_body::{BoxError, RequestBody};
use crate::response_body::{PoolShare, ResponseBody};

/// Time from the start of a request to the head of its response. Large uploads and long polls fit.
pub const RESPONSE_LIMIT: Duration = Duration::from_secs(24 * 3600);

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

pub struct BackendTransport {
    http1: Http1Pool,
    http2: Http2Pool,
    /// Created for the first request.
    outside: OnceLock<Client>,
    identity: Arc<SourceIdentity>,
}

impl BackendTransport {
    pub fn new(identity: Arc<SourceIdentity>) -> Self {
        let dialer = Dialer::Endpoints(identity.clone());
        Self {
            http1: Http1Pool::new(dialer.clone()),
            http2: Http2Pool::new(dialer),
            outside: OnceLock::new(),
            identity,
        }
    }

    fn outside_client(&self) -> Result<&Client, pki::Error> {
        if let Some(client) = self.outside.get() {
            return Ok(client);
        }

        let tls = pki::ServerTrust::MACHINE.client()?.with_no_client_auth();
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1();
        let mut settings = legacy::Client::builder(TokioExecutor::new());
        settings.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_LIMIT).http1_title_case_headers(true);
        Ok(self
            .outside
            .get_or_init(|| Client::new(&settings, connector.wrap_connector(Dialer::Outside(self.identity.clone())))))
    }

    /// Sends a request to its URL. The machine's authorities must know the server's certificate.
    pub async fn send_outside(&self, request: Request<RequestBody>) -> Result<Response<ResponseBody>, SendError> {
        let client = self.outside_client().map_err(|error| SendError::Unreachable(error.into()))?;
        let response = client
            .request(request.map(component_base::http::body))
            .await
            .map_err(|error| SendError::Interrupted(error.into()))?;
        Ok(response.map(|body| ResponseBody::Backend { body, _share: PoolShare::None }))
    }

    /// Sends a request and waits for the head of its response. Only the time to connect has a limit here.
    ///
    /// Every request moves this future several times, so it nests no other, and the rare parts stay out of it.
    pub fn send(
        &self,
        address: SocketAddr,
        protocol: BackendProtocol,
        request: Request<RequestBody>,
        connect_limit: Duration,
    ) -> impl Future<Output = Result<Response<ResponseBody>, SendError>> {
        let is_tls = matches!(protocol, BackendProtocol::Https | BackendProtocol::Http2Tls);
        match protocol {
            BackendProtocol::Http1 | BackendProtocol::Https => {
                Either::Left(self.send_http1(address, is_tls, request, connect_limit))
            }
            BackendProtocol::Http2 | BackendProtocol::Http2Tls => {
                Either::Right(Box::pin(self.send_http2(address, is_tls, request, connect_limit)))
            }
        }
    }

    async fn send_http2(
        &self,
        address: SocketAddr,
        is_tls: bool,
        mut request: Request<RequestBody>,
        connect_limit: Duration,
    ) -> Result<Response<ResponseBody>, SendError> {
        let scheme = if is_tls { Scheme::HTTPS } else { Scheme::HTTP };
        // In HTTP/2, the host is a part of the target.
        let host = request.headers_mut().remove(HOST);
        let host = host.and_then(|host| host.to_str().map(str::to_owned).ok());
        *request.uri_mut() = target(request.uri(), scheme, &host.unwrap_or_else(|| address.to_string()))?;
        *request.version_mut() = Version::HTTP_2;
        // The limit includes the wait for others that connect to the same endpoint.
        let opened = tokio::time::timeout(connect_limit, self.http2.open(address, is_tls, connect_limit)).await;
        let opened = opened.map_err(|error| SendError::Unreachable(error.into()))?;
        let (mut sender, stream) = opened.map_err(|error| SendError::Unreachable(error.into()))?;
        sender.ready().await.map_err(|error| SendError::Unreachable(error.into()))?;
        let response = sender.send_request(request).await.map_err(|error| match error.is_canceled() {
            true => SendError::Unreachable(error.into()),
            false => SendError::Interrupted(error.into()),
        })?;
        Ok(response.map(|body| ResponseBody::Backend { body, _share: PoolShare::Stream { _place: stream } }))
    }

    async fn send_http1(
        &self,
        address: SocketAddr,
        is_tls: bool,
        mut request: Request<RequestBody>,
        connect_limit: Duration,
    ) -> Result<Response<ResponseBody>, SendError> {
        prepare_http1(&mut request, address);
        let endpoint = (address, is_tls);
        loop {
            let idle = self.http1.take_idle(endpoint);
            let is_new = idle.is_none();
            let mut sender = match idle {
                Some(sender) => sender,
                None => Box::pin(self.http1.connect(endpoint, connect_limit))
                    .await
                    .map_err(|error| SendError::Unreachable(error.into()))?,
            };
            let mut failure = match sender.try_send_request(request).await {
                Ok(response) => {
                    let _share = PoolShare::Connection { _lease: self.http1.lease(endpoint, sender) };
                    return Ok(response.map(|body| ResponseBody::Backend { body, _share }));
                }
                Err(failure) => failure,
            };
            match failure.take_message() {
                // The endpoint has just closed the idle connection.
                Some(unsent) if !is_new => request = unsent,
                Some(_) => return Err(SendError::Unreachable(failure.into_error().into())),
                None => return Err(SendError::Interrupted(failure.into_error().into())),
            }
        }
    }
}

fn prepare_http1(request: &mut Request<RequestBody>, address: SocketAddr) {
    if request.uri().authority().is_some() {
        *request.uri_mut() = path_of(request.uri()).into();
    }
    *request.version_mut() = Version::HTTP_11;
    if !request.headers().contains_key(HOST) {
        request.headers_mut().extend(HeaderValue::try_from(address.to_string()).map(|host| (HOST, host)));
    }
    // Without the header, hyper leaves out such a body of a GET request.
    if !request.body().is_end_stream() && request.body().size_hint().exact().is_none() {
        request.headers_mut().insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
}

fn path_of(uri: &Uri) -> PathAndQuery {
    uri.path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"))
}

/// The same path at another authority.
fn target(uri: &Uri, scheme: Scheme, authority: &str) -> Result<Uri, SendError> {
    let built = Uri::builder().scheme(scheme).authority(authority).path_and_query(path_of(uri)).build();
    built.map_err(|error| SendError::Interrupted(error.into()))
}
