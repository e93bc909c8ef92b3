//! Admission webhooks that execute the steps in their path:
//!
//! | Step | Effect |
//! |---|---|
//! | `allow` | Allows; the last step |
//! | `deny`, `deny/CODE` | Denies with status 403 or another one; the last step |
//! | `delay/MS` | Waits |
//! | `hang` | Never responds |
//! | `warn` | Adds a warning |
//! | `audit` | Adds an audit annotation |
//! | `if/SECTION/KEY/VALUE` | Allows unless the object has this value, e.g. `if/data/colour/red` |
//! | `set/SECTION/KEY/VALUE` | Sets this value with a patch |
//! | `init-container` | Adds an init container to a pod, without the defaulted fields |
//! | `garbage` | Responds with text instead of an AdmissionReview |
//! | `status/CODE` | Responds with an HTTP status and no review |
//! | `empty` | Responds with a review without a response |
//! | `stranger` | Responds to another request |
//! | `bad-patch` | Responds with a patch that cannot be applied |
//!
//! `SECTION` is a field of the object or of its metadata. After the last step, the request is allowed.

use std::time::Duration;

use base64::Engine as _;
use http::StatusCode;
use serde_json::{Value, json};

use crate::serve::{Answer, json as answer_json, text};

const DELAY_MAX: u64 = 60_000;

pub async fn answer(steps: &[&str], review: &Value) -> Answer {
    let request = &review["request"];
    let mut response = json!({ "uid": request["uid"], "allowed": true });
    let mut patch = Vec::new();
    // Deletions contain only the old object.
    let mut object = if request["object"].is_null() { request["oldObject"].clone() } else { request["object"].clone() };
    let mut steps = steps;
    loop {
        steps = match steps {
            [] | ["allow", ..] => break,
            ["deny", code @ ..] => {
                let code = code.first().and_then(|code| code.parse::<u16>().ok()).unwrap_or(403);
                response["allowed"] = false.into();
                response["status"] = json!({ "code": code, "message": "this webhook denies all requests" });
                break;
            }
            ["delay", wait, rest @ ..] => {
                let wait = wait.parse().unwrap_or(0).min(DELAY_MAX);
                tokio::time::sleep(Duration::from_millis(wait)).await;
                rest
            }
            ["hang", ..] => std::future::pending().await,
            ["warn", rest @ ..] => {
                response["warnings"] = json!(["this webhook warns"]);
                rest
            }
            ["audit", rest @ ..] => {
                response["auditAnnotations"] = json!({ "seen": "yes" });
                rest
            }
            ["if", section, key, value, rest @ ..] => match object.pointer(&pointer(section, key)) {
                Some(found) if found == value => rest,
                _ => break,
            },
            ["set", section, key, value, rest @ ..] => {
                set(&mut object, &mut patch, section, key, value);
                rest
            }
            ["init-container", rest @ ..] => {
                let container =
                    json!({ "name": "added", "image": "coracle.invalid/busybox:test", "command": ["true"] });
                patch.push(json!({ "op": "add", "path": "/spec/initContainers", "value": [container] }));
                rest
            }
            ["bad-patch", ..] => {
                patch.push(json!({ "op": "remove", "path": "/no/such/field" }));
                break;
            }
            ["stranger", rest @ ..] => {
                response["uid"] = "another".into();
                rest
            }
            ["empty", ..] => {
                return answer_json(
                    StatusCode::OK,
                    &json!({ "kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1" }),
                );
            }
            ["garbage", ..] => return text(StatusCode::OK, "this is no AdmissionReview"),
            ["status", code, ..] => {
                let code = code.parse().ok().and_then(|code| StatusCode::from_u16(code).ok());
                return text(code.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), "as asked");
            }
            [unknown, ..] => return text(StatusCode::NOT_FOUND, &format!("no such step: {unknown}")),
        };
    }
    if !patch.is_empty() {
        response["patchType"] = "JSONPatch".into();
        response["patch"] = base64::engine::general_purpose::STANDARD.encode(Value::from(patch).to_string()).into();
    }
    let answer = json!({ "kind": "AdmissionReview", "apiVersion": review["apiVersion"], "response": response });
    answer_json(StatusCode::OK, &answer)
}

/// Returns the path of a section: next to `metadata` or in it.
fn parent(section: &str) -> &'static str {
    if matches!(section, "labels" | "annotations") { "/metadata" } else { "" }
}

fn pointer(section: &str, key: &str) -> String {
    format!("{}/{section}/{}", parent(section), key.replace('~', "~0").replace('/', "~1"))
}

fn set(object: &mut Value, patch: &mut Vec<Value>, section: &str, key: &str, value: &str) {
    let place = format!("{}/{section}", parent(section));
    if !object.pointer(&place).is_some_and(Value::is_object) {
        patch.push(json!({ "op": "add", "path": place, "value": {} }));
        let above = if parent(section).is_empty() { Some(&mut *object) } else { object.get_mut("metadata") };
        if let Some(Value::Object(above)) = above {
            above.insert(section.to_owned(), json!({}));
        }
    }
    patch.push(json!({ "op": "add", "path": pointer(section, key), "value": value }));
    // Later steps see the change.
    if let Some(Value::Object(section)) = object.pointer_mut(&place) {
        section.insert(key.to_owned(), value.into());
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    async fn ask(path: &str, object: Value) -> (u16, Value) {
        let steps: Vec<&str> = path.split('/').collect();
        let review = json!({ "apiVersion": "admission.k8s.io/v1", "request": { "uid": "u", "object": object } });
        let answer = answer(&steps, &review).await;
        let code = answer.status().as_u16();
        let body = answer.into_body().collect().await.unwrap().to_bytes();
        (code, serde_json::from_slice::<Value>(&body).unwrap_or_default()["response"].take())
    }

    fn patched(response: &Value) -> Value {
        let patch = response["patch"].as_str().unwrap_or_default();
        serde_json::from_slice(&base64::engine::general_purpose::STANDARD.decode(patch).unwrap()).unwrap_or_default()
    }

    #[tokio::test]
    async fn a_path_says_what_becomes_of_a_request() {
        let red = json!({ "metadata": {}, "data": { "colour": "red" } });
        for (path, code, allowed) in [
            ("allow", 200, json!(true)),
            ("deny", 200, json!(false)),
            ("if/data/colour/red/deny", 200, json!(false)),
            ("if/data/colour/blue/deny", 200, json!(true)),
            ("if/labels/colour/red/deny", 200, json!(true)),
            ("set/data/size/7/if/data/size/7/deny", 200, json!(false)),
            ("delay/1/warn/allow", 200, json!(true)),
            ("garbage", 200, Value::Null),
            ("empty", 200, Value::Null),
            ("status/500", 500, Value::Null),
            ("unknown", 404, Value::Null),
        ] {
            let (got, response) = ask(path, red.clone()).await;
            assert_eq!((got, &response["allowed"]), (code, &allowed), "{path}: {response}");
        }
    }

    #[tokio::test]
    async fn patches_make_what_they_need() {
        let (_, response) = ask("set/data/a/1/set/labels/b/2", json!({ "metadata": {}, "data": {} })).await;
        let expected = json!([
            { "op": "add", "path": "/data/a", "value": "1" },
            { "op": "add", "path": "/metadata/labels", "value": {} },
            { "op": "add", "path": "/metadata/labels/b", "value": "2" },
        ]);
        assert_eq!(patched(&response), expected);
        assert_eq!(response["patchType"], "JSONPatch");
    }
}
