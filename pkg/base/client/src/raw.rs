//! Requests by path, for endpoints that have no Kubernetes type and objects that their type cannot always read.

use apimachinery::json;
use futures::future::BoxFuture;
use futures::{AsyncBufReadExt as _, Stream, StreamExt as _};
use http::Request;
use kube::Client;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::answer::Answer;

/// Sends a GET request and returns the response as text.
pub fn get(client: &Client, path: &str) -> BoxFuture<'static, Result<String, kube::Error>> {
    let request = Request::get(path).body(Vec::new()).map_err(kube::Error::HttpError);
    Answer::<()>::of(client, request).text()
}

/// Reads the object at `path` as informers do, or returns `None` if it does not exist.
pub async fn get_object<T: DeserializeOwned>(client: &Client, path: &str) -> Result<Option<T>, kube::Error> {
    match get(client, path).await {
        Ok(text) => parse(&text).map(Some).map_err(kube::Error::SerdeError),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        Err(error) => Err(error),
    }
}

/// The API accepts a condition of a Service without its time, and serves `null` for it. k8s-openapi cannot read that, so
/// such a condition gets Go's zero time. Otherwise one object would hide all others of its kind.
pub(crate) fn parse<T: DeserializeOwned>(object: &str) -> serde_json::Result<T> {
    match json::from_str(object) {
        Err(error) => json::from_str(&with_zero_times(object, error)?),
        parsed => parsed,
    }
}

fn with_zero_times(object: &str, error: serde_json::Error) -> serde_json::Result<String> {
    const UNSET: &str = r#""lastTransitionTime":null"#;
    const ZERO: &str = r#""lastTransitionTime":"0001-01-01T00:00:00Z""#;
    if object.contains(UNSET) { Ok(object.replace(UNSET, ZERO)) } else { Err(error) }
}

/// Sends `body` as JSON and returns the JSON of the response.
pub fn send(client: &Client, method: &str, path: &str, body: &Value) -> Answer<Value> {
    Answer::of(client, json_request(method, path, body))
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

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Service;

    use super::*;

    #[test]
    fn a_condition_without_a_time_is_read() {
        let message = r#""lastTransitionTime":null"#;
        let condition =
            serde_json::json!({"type": "A", "status": "True", "lastTransitionTime": null, "message": message});
        let service: Service = parse(&format!(r#"{{"status":{{"conditions":[{condition}]}}}}"#)).unwrap();
        let conditions = service.status.unwrap().conditions.unwrap();
        assert_eq!(conditions[0].last_transition_time.0.to_string(), "0001-01-01T00:00:00Z");
        assert_eq!(conditions[0].message, message);
    }
}
