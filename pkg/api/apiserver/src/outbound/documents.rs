//! Fetches documents that token issuers publish.

use async_trait::async_trait;
use auth::oidc::{FetchError, IssuerDocumentFetcher};
use http::Request;
use http::header::{ACCEPT, LOCATION, USER_AGENT};
use http_body_util::{BodyExt as _, Empty, Limited};
use serde_json::json;

use super::{HttpsDestination, OutboundClient, ServerTrust, go_text};

/// Such documents have a few kilobytes.
const DOCUMENT_MAX: usize = 1 << 20;
/// How much of an error response is reported.
const TEXT_MAX: usize = 256;

/// Go's client follows as many.
const REDIRECTS_MAX: usize = 10;

enum FetchOutcome {
    Document(Vec<u8>),
    /// The URL of a redirect.
    Moved(String),
}

#[async_trait]
impl IssuerDocumentFetcher for OutboundClient {
    async fn get(&self, url: &str, authorities: &str) -> Result<Vec<u8>, FetchError> {
        let mut next = url.to_owned();
        for _ in 0..=REDIRECTS_MAX {
            match self.fetch(&next, authorities).await? {
                FetchOutcome::Document(bytes) => return Ok(bytes),
                FetchOutcome::Moved(to) => next = to,
            }
        }
        Err(FetchError { url: url.to_owned(), why: format!("stopped after {REDIRECTS_MAX} redirects") })
    }
}

impl OutboundClient {
    /// Refuses any URL but `https`, so that a redirect cannot leave the issuer's authorities.
    async fn fetch(&self, url: &str, authorities: &str) -> Result<FetchOutcome, FetchError> {
        let failed = |why: String| FetchError { url: url.to_owned(), why };
        let (place, _) =
            HttpsDestination::of_client_config(&json!({ "url": url })).map_err(|error| failed(error.to_string()))?;
        let client = self
            .client(&place, &ServerTrust::Authorities(authorities.into()))
            .map_err(|error| failed(error.to_string()))?;
        let request = Request::get(url)
            .header(ACCEPT, "application/json")
            .header(USER_AGENT, "kube-apiserver")
            .body(Empty::new().map_err(|never| match never {}).boxed_unsync())
            .map_err(|error| failed(error.to_string()))?;
        let response = client.request(request).await.map_err(|error| failed(go_text(&error)))?;
        let status = response.status();
        if let Some(location) = response.headers().get(LOCATION).filter(|_| status.is_redirection()) {
            let moved = url::Url::parse(url).and_then(|url| url.join(&String::from_utf8_lossy(location.as_bytes())));
            return moved.map(|to| FetchOutcome::Moved(to.into())).map_err(|error| failed(error.to_string()));
        }
        let body = Limited::new(response.into_body(), DOCUMENT_MAX).collect().await;
        let body = body.map_err(|error| failed(error.to_string()))?.to_bytes();
        if status == http::StatusCode::OK {
            return Ok(FetchOutcome::Document(body.into()));
        }
        let told = String::from_utf8_lossy(&body[..body.len().min(TEXT_MAX)]);
        Err(failed(format!("{status}: {}", told.trim())))
    }
}
