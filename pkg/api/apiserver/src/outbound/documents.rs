//! Fetches documents that token issuers publish.

use async_trait::async_trait;
use auth::oidc::{Documents, FetchError};
use http::Request;
use http::header::{ACCEPT, USER_AGENT};
use http_body_util::{BodyExt as _, Empty, Limited};
use serde_json::json;

use super::{Destination, Outbound, Trust, go_text};

/// Such documents have a few kilobytes.
const DOCUMENT_MAX: usize = 1 << 20;
/// How much of an error response is reported.
const TEXT_MAX: usize = 256;

#[async_trait]
impl Documents for Outbound {
    async fn get(&self, url: &str, authorities: &str) -> Result<Vec<u8>, FetchError> {
        let failed = |why: String| FetchError { url: url.to_owned(), why };
        let (place, _) = Destination::of_client_config(&json!({ "url": url })).map_err(failed)?;
        let client = self.client(&place, &Trust::Authorities(authorities.into())).map_err(failed)?;
        let request = Request::get(url)
            .header(ACCEPT, "application/json")
            .header(USER_AGENT, "kube-apiserver")
            .body(Empty::new().map_err(|never| match never {}).boxed_unsync())
            .map_err(|error| failed(error.to_string()))?;
        let response = client.request(request).await.map_err(|error| failed(go_text(&error)))?;
        let status = response.status();
        let body = Limited::new(response.into_body(), DOCUMENT_MAX).collect().await;
        let body = body.map_err(|error| failed(error.to_string()))?.to_bytes();
        if status == http::StatusCode::OK {
            return Ok(body.into());
        }
        // Redirects are errors too: only the configured address is trusted.
        let told = String::from_utf8_lossy(&body[..body.len().min(TEXT_MAX)]);
        Err(failed(format!("{status}: {}", told.trim())))
    }
}
