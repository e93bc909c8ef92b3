//! The HTTP client of `object_store`, with Coracle's TLS provider and proxy.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use component_base::http::{Client, body};
use component_base::proxy;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::StatusCode;
use http_body_util::{BodyExt as _, Limited};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use tokio::net::TcpStream;
use tower::BoxError;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const KEEP_ALIVE: Duration = Duration::from_secs(15);
const ERROR_BYTES_MAX: usize = 64 << 10;

/// A failure that another attempt may not meet. `object_store` hides the status of a response, but passes this on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TemporaryFault {
    #[error("{status}\n{body}")]
    Busy { status: StatusCode, body: String },
    #[error("the connection failed")]
    Connection(#[source] BoxError),
}

#[derive(Clone, Debug)]
pub(crate) struct S3Transport {
    client: Client,
    /// Until then, a failed connection is more likely a wrong address than a passing fault.
    pub has_answered: Arc<AtomicBool>,
}

fn dial(url: http::Uri) -> BoxFuture<'static, Result<TokioIo<TcpStream>, BoxError>> {
    let mut direct = legacy::connect::HttpConnector::new();
    direct.enforce_http(false);
    direct.set_connect_timeout(Some(CONNECT_TIMEOUT));
    direct.set_keepalive(Some(KEEP_ALIVE));
    proxy::connect(direct, url).boxed()
}

impl S3Transport {
    /// Trusts the system's authorities and those in `authority`, or, unless it `verifies`, everybody.
    pub fn new(authority: Option<&[u8]>, verifies: bool) -> Result<Self, BoxError> {
        let trust = match authority {
            _ if !verifies => pki::ServerTrust::Anyone,
            Some(pem) => pki::ServerTrust::MachineAnd(pem.to_vec()),
            None => pki::ServerTrust::MACHINE,
        };
        let tls = trust.client().map_err(|_| "the file of the endpoint's CA has no certificate")?;
        let connector = hyper_rustls::HttpsConnectorBuilder::new()
            .with_tls_config(tls.with_no_client_auth())
            .https_or_http()
            .enable_http1()
            .wrap_connector(tower::service_fn(dial));
        let client = Client::new(legacy::Builder::new(TokioExecutor::new()).pool_timer(TokioTimer::new()), connector);
        Ok(Self { client, has_answered: Arc::default() })
    }
}

fn broken(kind: HttpErrorKind, cause: impl Into<BoxError>) -> HttpError {
    HttpError::new(kind, TemporaryFault::Connection(cause.into()))
}

fn asks_for_patience(status: StatusCode) -> bool {
    match status {
        StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT => true,
        StatusCode::NOT_IMPLEMENTED | StatusCode::INSUFFICIENT_STORAGE => false,
        status => status.is_server_error(),
    }
}

#[async_trait]
impl HttpService for S3Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.client.request(request.map(body)).await.map_err(|error| {
            broken(if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request }, error)
        })?;
        self.has_answered.store(true, Ordering::Relaxed);

        let status = response.status();
        if asks_for_patience(status) {
            let body = Limited::new(response.into_body(), ERROR_BYTES_MAX).collect().await.unwrap_or_default();
            let body = String::from_utf8_lossy(&body.to_bytes()).into_owned();
            return Err(HttpError::new(HttpErrorKind::Request, TemporaryFault::Busy { status, body }));
        }

        let interrupted = |error| broken(HttpErrorKind::Interrupted, error);
        Ok(response.map(|received| HttpResponseBody::new(received.map_err(interrupted))))
    }
}

impl HttpConnector for S3Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
