//! Reports writes that the server refuses as invalid or forbidden. A retry does not mend them, so a loop that only
//! retries would hide a bug or a policy that blocks it.

use apimachinery::json;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Either, Full, Limited};
use kube::Client;
use kube::client::Body;
use kube::core::Status;
use tower::{BoxError, Service, ServiceExt as _};

use crate::metrics;
use crate::repeats::should_log;

/// The text of the warning. The end-to-end tests look for it.
pub const WARNING: &str = "the API server refused a write";
/// A `Status` can quote parts of an object several times.
const STATUS_BYTES_MAX: usize = 16 << 20;
const MESSAGE_CHARS_MAX: usize = 1000;
/// In the message of a `Status`, the JSON of a field's value follows each of these.
const BEFORE_VALUE: [&str; 4] = ["Invalid value: ", "Unsupported value: ", "Duplicate value: ", "Not found: "];

/// A client for `service` that reports refused writes.
pub(crate) fn reporting_client<S, B>(service: S, default_namespace: &str) -> Client
where
    S: Service<Request<Body>, Response = Response<B>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Into<BoxError>,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let reporting = tower::service_fn(move |request: Request<Body>| {
        let write = (!request.method().is_safe()).then(|| (request.method().clone(), request.uri().clone()));
        let method = request.method().clone();
        let begun = std::time::Instant::now();
        let response = service.clone().oneshot(request);
        async move {
            let response = response.await.map_err(Into::<BoxError>::into);
            metrics::request(&method, response.as_ref().ok().map(Response::status), begun.elapsed());
            let response = response?;
            let is_refused = matches!(response.status(), StatusCode::FORBIDDEN | StatusCode::UNPROCESSABLE_ENTITY);
            let Some((method, uri)) = write.filter(|_| is_refused) else {
                return Ok::<_, BoxError>(response.map(Either::Left));
            };
            let (parts, body) = response.into_parts();
            let body = Limited::new(body, STATUS_BYTES_MAX).collect().await?.to_bytes();
            report(&method, uri.path(), parts.status.as_u16(), &body);
            Ok(Response::from_parts(parts, Either::Right(Full::new(body))))
        }
    });
    Client::new(reporting, default_namespace)
}

fn report(method: &Method, path: &str, code: u16, body: &[u8]) {
    let status: Status = json::from_slice(body).unwrap_or_default();
    if lost_race_with_deletion(&status) || lost_race_for_address(&status) {
        return;
    }
    metrics::refused_write(method.as_str(), code);
    if should_log((method, path, code)) {
        let reason = without_values(&status.message);
        tracing::warn!(%method, path, code, reason, "{WARNING}");
    }
}

/// A message of the API server for the log. It keeps the fields and the rules, but a value may be a password.
pub fn without_values(message: &str) -> String {
    let mut kept = String::new();
    let mut rest = message;
    while kept.chars().count() < MESSAGE_CHARS_MAX
        && let Some(start) = BEFORE_VALUE.iter().filter_map(|before| Some(rest.find(before)? + before.len())).min()
    {
        kept.extend([&rest[..start], "…"]);
        // The server may have cut a long value, whose end is then unknown.
        let mut values = serde_json::Deserializer::from_str(&rest[start..]).into_iter::<serde::de::IgnoredAny>();
        let Some(Ok(_)) = values.next() else {
            rest = "";
            break;
        };
        rest = &rest[start + values.byte_offset()..];
    }

    kept.chars().chain(rest.chars()).take(MESSAGE_CHARS_MAX).collect()
}

/// Whether the namespace is being deleted, or another object has taken the name. The loop will soon see that.
fn lost_race_with_deletion(status: &Status) -> bool {
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    causes.any(|cause| cause.reason == "NamespaceTerminating" || cause.field == "metadata.uid")
}

/// As in Kubernetes, a Service's address is checked before its name, so the later of two equal requests gets no 409.
fn lost_race_for_address(status: &Status) -> bool {
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    causes.any(|cause| cause.field == "spec.clusterIPs" && cause.message.ends_with("provided IP is already allocated"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_taken_address_is_a_lost_race_but_a_wrong_one_is_not() {
        let refusal = |why: &str| {
            let message = format!(r#"Invalid value: ["10.43.0.10"]: failed to allocate IP 10.43.0.10: {why}"#);
            let causes = [serde_json::json!({ "field": "spec.clusterIPs", "message": message })];
            json::from_value::<Status>(&serde_json::json!({ "details": { "causes": causes } })).unwrap()
        };

        assert!(lost_race_for_address(&refusal("provided IP is already allocated")));
        assert!(!lost_race_for_address(&refusal("the provided network does not match the current range")));
    }

    #[test]
    fn the_log_gets_fields_and_rules_but_no_values() {
        for (message, expected) in [
            (
                r#"[a: Invalid value: "x: \"y": too short, b: Duplicate value: {"c":"x"}]"#,
                "[a: Invalid value: …: too short, b: Duplicate value: …]",
            ),
            (r#"a: Unsupported value: "cut"#, "a: Unsupported value: …"),
            ("exceeded quota: team", "exceeded quota: team"),
        ] {
            assert_eq!(without_values(message), expected);
        }
    }
}
