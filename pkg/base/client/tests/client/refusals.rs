//! Refused writes are counted, and the caller still gets the server's answer.

use serde_json::json;

use crate::fake::{Script, Step};

#[tokio::test]
async fn only_lasting_refusals_of_writes_count() {
    for (method, code, cause) in [
        ("PATCH", 422, "FieldValueInvalid"),
        ("PUT", 403, ""),
        ("PUT", 409, ""),
        ("GET", 403, ""),
        ("POST", 403, "NamespaceTerminating"),
    ] {
        let status = json!({"code": code, "message": "why", "details": {"causes": [{"reason": cause}]}});
        let client = Script::new([Step::Json(code, status.to_string())]).client();
        let error = client::raw::send(&client, method, "/api/v1/pods", &json!({})).await.unwrap_err();
        assert!(matches!(&error, kube::Error::Api(status) if status.message == "why"), "{error}");
    }
    let metrics = component_base::metrics::render();
    let mut counted: Vec<_> =
        metrics.lines().filter_map(|line| line.strip_prefix("coracle_client_refused_writes_total")).collect();
    counted.sort_unstable();
    assert_eq!(counted, [r#"{method="PATCH",code="422"} 1"#, r#"{method="PUT",code="403"} 1"#]);
}
