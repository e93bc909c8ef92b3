//! Sends a request to a webhook. Errors have the texts of upstream's client.

use std::time::Duration;

use admission::webhook::{CallError, WebhookCaller};
use apimachinery::meta::ObjectExt as _;
use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, HeaderMap, RETRY_AFTER, USER_AGENT};
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use serde_json::Value;

use super::{HttpsDestination, OutboundClient, ServerTrust, go_text};

/// Conversion handles whole lists, so responses can be large.
const ANSWER_MAX: usize = 64 << 20;
/// How often a server may ask for a later retry.
const RETRIES: usize = 10;

#[async_trait]
impl WebhookCaller for OutboundClient {
    async fn post(&self, client_config: &Value, body: Vec<u8>, seconds: u64) -> Result<Vec<u8>, CallError> {
        let (place, path) = HttpsDestination::of_client_config(client_config)
            .map_err(|error| CallError::ClientConfig(error.to_string()))?;
        let url = format!("https://{place}{path}?timeout={seconds}s");
        let bundle = STANDARD
            .decode(client_config.str_at("caBundle"))
            .map_err(|error| CallError::ClientConfig(error.to_string()))?;
        let trust = ServerTrust::Authorities(bundle);
        let asked = self.ask(&place, &trust, &url, body.into());
        let answer = tokio::time::timeout(Duration::from_secs(seconds), asked).await;
        let late = |_| CallError::Connection { url: url.clone(), why: "context deadline exceeded".to_owned() };
        answer.map_err(late)?.map(Vec::from)
    }
}

impl OutboundClient {
    async fn ask(
        &self,
        place: &HttpsDestination,
        trust: &ServerTrust,
        url: &str,
        body: Bytes,
    ) -> Result<Bytes, CallError> {
        let client = self.client(place, trust).map_err(|error| CallError::ClientConfig(error.to_string()))?;
        for _ in 0..RETRIES {
            let request = Request::post(url)
                .header(ACCEPT, "application/json, */*")
                .header(CONTENT_TYPE, "application/json")
                .header(USER_AGENT, "kube-apiserver-admission")
                .body(Full::new(body.clone()).map_err(|never| match never {}).boxed_unsync())
                .map_err(|error| CallError::Response(error.to_string()))?;
            let response = client
                .request(request)
                .await
                .map_err(|error| CallError::Connection { url: url.to_owned(), why: go_text(&error) })?;
            let (parts, body) = response.into_parts();
            let body = Limited::new(body, ANSWER_MAX).collect().await;
            let body = body.map_err(|error| CallError::Response(error.to_string()))?.to_bytes();
            match wait(parts.status, &parts.headers) {
                Some(seconds) => tokio::time::sleep(Duration::from_secs(seconds)).await,
                None => return read(parts.status, &parts.headers, body).map_err(CallError::Response),
            }
        }
        Err(CallError::Response("the server kept asking for a later retry".to_owned()))
    }
}

/// The number of seconds after which a busy server wants a retry.
fn wait(status: StatusCode, headers: &HeaderMap) -> Option<u64> {
    let busy = status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error();
    headers.get(RETRY_AFTER).filter(|_| busy)?.to_str().ok()?.parse().ok()
}

fn read(status: StatusCode, headers: &HeaderMap, body: Bytes) -> Result<Bytes, String> {
    if !status.is_success() {
        return Err(refusal(status.as_u16(), &body));
    }
    if body.is_empty() {
        let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
        return Err(format!("0-length response with status code: {} and content type: {kind}", status.as_u16()));
    }
    Ok(body)
}

/// How much of an error response is reported.
const TEXT_MAX: usize = 2048;

fn refusal(code: u16, body: &[u8]) -> String {
    if let Ok(status) = apimachinery::tree::parse(body)
        && status.str_at("kind") == "Status"
        && !status.str_at("message").is_empty()
    {
        return status.str_at("message").to_owned();
    }
    let text = String::from_utf8_lossy(&body[..body.len().min(TEXT_MAX)]).trim().to_owned();
    let text = if text.is_empty() { "unknown".to_owned() } else { text };
    let known = match code {
        400 => "the server rejected our request for an unknown reason",
        401 => "the server has asked for the client to provide credentials",
        403 | 415 => return text,
        404 => "the server could not find the requested resource",
        405 => "the server does not allow this method on the requested resource",
        406 if text == "unknown" => "the server was unable to respond with a content type that the client supports",
        406 => return text,
        409 => "the server reported a conflict",
        422 => "the server rejected our request due to an error in our request",
        429 => "the server has received too many requests and has asked us to try again later",
        503 => "the server is currently unable to handle the request",
        504 => {
            "the server was unable to return a response in the time allotted, but may still be processing the request"
        }
        500.. => return format!("an error on the server ({text:?}) has prevented the request from succeeding"),
        _ => return format!("the server responded with the status code {code} but did not return more information"),
    };
    known.to_owned()
}
