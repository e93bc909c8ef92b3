//! HTTPS to the CA, with the machine's trusted CAs and its proxy. It remembers `Retry-After`, which the library drops.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::raw::root_cause;
use component_base::http::{Body, BoxError, Client, body, full_body};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use http::response::Parts;
use http::{Method, Request, StatusCode, Uri};
use http_body_util::{BodyExt as _, Limited};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use instant_acme::{BodyWrapper, BytesResponse, HttpClient};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use parking_lot::Mutex;

use crate::cause::CauseKind;

const CONNECT_LIMIT: Duration = Duration::from_secs(10);
const REQUEST_LIMIT: Duration = Duration::from_secs(30);
const BODY_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    #[error("no answer from the CA at {0}: {1}")]
    Unreachable(String, String),
    #[error("the CA at {0} answers {1}")]
    Status(Uri, StatusCode),
}

impl TransportError {
    pub fn kind(&self) -> CauseKind {
        match self {
            Self::Unreachable(..) => CauseKind::UnreachableCa,
            Self::Status(_, status) => CauseKind::of_status(status.as_u16()).unwrap_or(CauseKind::UnfitCa),
        }
    }
}

/// What the CA's answers have asked for, in Unix seconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct AskedPauses {
    /// The time for the next look at something that is under way.
    pub poll_at: i64,
    /// The latest time in a refusal.
    pub retry_at: i64,
    /// Whether the CA as a whole was unavailable.
    pub is_unavailable: bool,
}

/// The connection of one order.
#[derive(Clone)]
pub struct CaTransport {
    client: Client,
    pauses: Arc<Mutex<AskedPauses>>,
}

impl CaTransport {
    pub fn new() -> Result<Self, pki::Error> {
        let dial = |url: Uri| {
            let mut direct = HttpConnector::new();
            direct.enforce_http(false);
            direct.set_connect_timeout(Some(CONNECT_LIMIT));
            component_base::proxy::connect(direct, url).boxed()
        };
        let connector = hyper_rustls::HttpsConnectorBuilder::new()
            .with_tls_config(pki::ServerTrust::MACHINE.client()?.with_no_client_auth())
            .https_only()
            .enable_http1()
            .wrap_connector(tower::service_fn(dial));
        Ok(Self { client: Client::new(&legacy::Builder::new(TokioExecutor::new()), connector), pauses: Arc::default() })
    }

    pub fn pauses(&self) -> AskedPauses {
        *self.pauses.lock()
    }

    /// For what needs no signature.
    pub async fn get(&self, url: &str) -> Result<Bytes, BoxError> {
        let request = Request::get(url).header(USER_AGENT, "coracle-acme").body(full_body(Bytes::new()))?;
        Ok(self.clone().send(request).await?.1)
    }

    async fn send(self, request: Request<Body>) -> Result<(Parts, Bytes), TransportError> {
        let url = request.uri().clone();
        let is_signed = request.method() == Method::POST;
        let exchange = async {
            let (parts, received) = self.client.request(request).await?.into_parts();
            let bytes = Limited::new(body(received), BODY_BYTES_MAX).collect().boxed().await?.to_bytes();
            Ok::<_, BoxError>((parts, bytes))
        };
        let outcome = tokio::time::timeout(REQUEST_LIMIT, exchange).await.unwrap_or_else(|late| Err(late.into()));
        let (parts, bytes) = outcome.map_err(|error| {
            TransportError::Unreachable(url.host().unwrap_or_default().to_owned(), root_cause(&*error))
        })?;

        let header = |name| parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let asked = retry_time(header(RETRY_AFTER), Timestamp::now().as_second()).unwrap_or_default();
        self.note(parts.status, asked);
        // The library reads the CA's explanation only in JSON, and only for signed requests.
        let is_explained = is_signed && header(CONTENT_TYPE).contains("json");
        if !parts.status.is_success() && !is_explained {
            return Err(TransportError::Status(url, parts.status));
        }
        Ok((parts, bytes))
    }

    fn note(&self, status: StatusCode, asked: i64) {
        let mut pauses = self.pauses.lock();
        if status.is_success() {
            pauses.poll_at = asked;
        } else {
            pauses.retry_at = pauses.retry_at.max(asked);
            pauses.is_unavailable |= status == StatusCode::SERVICE_UNAVAILABLE;
        }
    }
}

impl HttpClient for CaTransport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let sending = self.clone().send(request.map(body));
        Box::pin(async move {
            let (parts, bytes) = sending.await.map_err(|error| instant_acme::Error::Other(error.into()))?;
            Ok(BytesResponse { parts, body: Box::new(bytes) })
        })
    }
}

/// `Retry-After` has seconds or a date.
fn retry_time(value: &str, now: i64) -> Option<i64> {
    match value.trim().parse::<u32>() {
        Ok(seconds) => Some(now + i64::from(seconds)),
        Err(_) => DateTimeParser::new().parse_timestamp(value).ok().map(|time| time.as_second()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        let times = ["120", "Thu, 01 Jan 1970 01:00:00 GMT", "", "soon"].map(|value| retry_time(value, 1000));
        assert_eq!(times, [Some(1120), Some(3600), None, None]);
    }
}
