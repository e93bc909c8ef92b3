//! Requests by path, for endpoints that have no Kubernetes type.

use futures::{AsyncBufReadExt as _, Stream, StreamExt as _};
use http::Request;
use kube::Client;
use serde_json::Value;

/// Sends a GET request and returns the response as text.
pub async fn get(client: &Client, path: &str) -> Result<String, kube::Error> {
    let request = Request::get(path).body(Vec::new()).map_err(kube::Error::HttpError)?;
    client.request_text(request).await
}

/// Sends `body` as JSON and returns the JSON of the response.
pub async fn send(client: &Client, method: &str, path: &str, body: &Value) -> Result<Value, kube::Error> {
    client.request(json_request(method, path, body)?).await
}

/// Sends a POST request with JSON whose response is a stream of JSON lines.
pub async fn post_for_lines(
    client: &Client,
    path: &str,
    body: &Value,
) -> Result<impl Stream<Item = std::io::Result<Value>> + use<>, kube::Error> {
    let response = client.request_stream(json_request("POST", path, body)?).await?;
    Ok(response.lines().map(|line| Ok(serde_json::from_str(&line?)?)))
}

fn json_request(method: &str, path: &str, body: &Value) -> Result<Request<Vec<u8>>, kube::Error> {
    let bytes = serde_json::to_vec(body).map_err(kube::Error::SerdeError)?;
    let content_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    let request = Request::builder().method(method).uri(path).header("content-type", content_type);
    request.body(bytes).map_err(kube::Error::HttpError)
}

/// The innermost cause of an error. The outer ones only say that a request failed.
pub fn root_cause(error: &dyn std::error::Error) -> String {
    let mut deepest = error;
    while let Some(next) = deepest.source() {
        deepest = next;
    }
    deepest.to_string()
}
