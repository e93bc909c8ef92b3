//! A conversion webhook for kinds whose `v1` has `hostPort: "host:80"` and whose `v2` has `host` and `port`.
//!
//! `/convert` converts, `/convert/fail` fails with a reason, `/convert/hang` never responds, `/convert/garbage` does
//! not return a ConversionReview, `/convert/fewer` omits an object, and `/convert/rename` renames the objects.

use http::StatusCode;
use serde_json::{Map, Value, json};

use crate::serve::{Answer, json as answer_json, text};

pub async fn answer(steps: &[&str], review: &Value) -> Answer {
    let request = &review["request"];
    let objects = request["objects"].as_array().map(Vec::as_slice).unwrap_or_default();
    let wanted = request["desiredAPIVersion"].as_str().unwrap_or_default();
    let converted: Result<Vec<Value>, String> = objects.iter().map(|object| convert(object.clone(), wanted)).collect();
    let outcome = match steps.first() {
        None => converted,
        Some(&"fail") => Err("this webhook converts nothing".to_owned()),
        Some(&"hang") => std::future::pending().await,
        Some(&"garbage") => return text(StatusCode::OK, "this is no ConversionReview"),
        Some(&"fewer") => converted.map(|mut all| {
            all.pop();
            all
        }),
        Some(&"rename") => converted.map(|mut all| {
            all.iter_mut().for_each(|object| object["metadata"]["name"] = "another".into());
            all
        }),
        Some(unknown) => return text(StatusCode::NOT_FOUND, &format!("no such conversion: {unknown}")),
    };
    let response = match outcome {
        Ok(objects) => {
            json!({ "uid": request["uid"], "convertedObjects": objects, "result": { "status": "Success" } })
        }
        Err(why) => json!({ "uid": request["uid"], "result": { "status": "Failure", "message": why } }),
    };
    let answer = json!({ "kind": "ConversionReview", "apiVersion": review["apiVersion"], "response": response });
    answer_json(StatusCode::OK, &answer)
}

fn convert(mut object: Value, wanted: &str) -> Result<Value, String> {
    let version = |of: &str| of.rsplit('/').next().unwrap_or_default().to_owned();
    let from = version(object["apiVersion"].as_str().unwrap_or_default());
    object["apiVersion"] = wanted.into();
    let fields = object.as_object_mut().ok_or("an object is no object")?;
    match (from.as_str(), version(wanted).as_str()) {
        ("v1", "v2") => split(fields),
        ("v2", "v1") => join(fields),
        (from, to) if from == to => {}
        (from, to) => return Err(format!("no conversion from {from:?} to {to:?}")),
    }
    Ok(object)
}

fn split(fields: &mut Map<String, Value>) {
    if let Some(Value::String(both)) = fields.remove("hostPort") {
        let (host, port) = both.split_once(':').unwrap_or((&both, ""));
        fields.insert("host".to_owned(), host.into());
        fields.insert("port".to_owned(), port.into());
    }
}

fn join(fields: &mut Map<String, Value>) {
    let host = fields.remove("host");
    let port = fields.remove("port");
    if let (Some(Value::String(host)), Some(Value::String(port))) = (host, port) {
        fields.insert("hostPort".to_owned(), format!("{host}:{port}").into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_and_back_nothing_changes() {
        let v1 = json!({ "apiVersion": "example.com/v1", "kind": "Stable", "hostPort": "localhost:80", "other": 1 });
        let v2 =
            json!({ "apiVersion": "example.com/v2", "kind": "Stable", "host": "localhost", "port": "80", "other": 1 });
        assert_eq!(convert(v1.clone(), "example.com/v2").unwrap(), v2);
        assert_eq!(convert(v2, "example.com/v1").unwrap(), v1);
        assert_eq!(convert(v1.clone(), "example.com/v1").unwrap(), v1);
        assert!(convert(v1, "example.com/v3").is_err());
    }
}
