//! Stories of one user and one controller. In all texts, `CASE` stands for the name of the case.

use api_fixture::Api;
use http::StatusCode;
use k8s_openapi::ByteString;
use pki::{CertificateAuthority, KeyPair, Sans};
use serde_json::Value;

pub struct Script {
    /// The controller that it is about, by the name in `controller::names`.
    pub controller: &'static str,
    pub steps: Vec<Step>,
    /// The controller reports, and writes nothing else.
    pub only_tells: bool,
}

pub enum Step {
    /// Somebody else creates an object. Whoever deletes it, nobody creates it again.
    Give(String, Value),
    /// The user creates an object.
    Create(String, Value),
    Merge(String, Value),
    Delete(String),
    /// The process ends and starts again.
    Restart,
    Until(Condition),
}

pub struct Condition {
    pub path: String,
    /// The exact number of objects in the collection, if it is one.
    count: Option<usize>,
    /// The values that the object, or each of them, has. Without any, the object is gone.
    values: Option<Value>,
    /// It may as well be gone.
    or_gone: bool,
}

impl Script {
    /// The first object that the user creates is the one that he replaces in some of the cases.
    pub fn new(controller: &'static str) -> Self {
        Self { controller, steps: Vec::new(), only_tells: false }
    }

    pub fn only_tells(mut self) -> Self {
        self.only_tells = true;
        self
    }

    fn then(mut self, step: Step) -> Self {
        self.steps.push(step);
        self
    }

    pub fn give(self, collection: &str, object: Value) -> Self {
        self.then(Step::Give(collection.to_owned(), object))
    }

    pub fn create(self, collection: &str, object: Value) -> Self {
        self.then(Step::Create(collection.to_owned(), object))
    }

    pub fn merge(self, path: &str, patch: Value) -> Self {
        self.then(Step::Merge(path.to_owned(), patch))
    }

    pub fn delete(self, path: &str) -> Self {
        self.then(Step::Delete(path.to_owned()))
    }

    pub fn restart(self) -> Self {
        self.then(Step::Restart)
    }

    fn wait(self, path: &str, count: Option<usize>, values: Option<Value>, or_gone: bool) -> Self {
        self.then(Step::Until(Condition { path: path.to_owned(), count, values, or_gone }))
    }

    pub fn until(self, path: &str, values: Value) -> Self {
        self.wait(path, None, Some(values), false)
    }

    /// For objects that nobody creates again if they are deleted in between.
    pub fn until_gone_or(self, path: &str, values: Value) -> Self {
        self.wait(path, None, Some(values), true)
    }

    pub fn until_gone(self, path: &str) -> Self {
        self.wait(path, None, None, false)
    }

    pub fn until_count(self, path: &str, count: usize, values: Value) -> Self {
        self.wait(path, Some(count), Some(values), false)
    }
}

impl Step {
    /// The step of the case with this name.
    pub fn of(&self, case: &str) -> Self {
        let text = |text: &String| text.replace("CASE", case);
        let value = |value: &Value| {
            let mut value = serde_json::from_str(&text(&value.to_string())).unwrap();
            sign_requests(&mut value);
            value
        };
        match self {
            Self::Give(path, object) => Self::Give(text(path), value(object)),
            Self::Create(path, object) => Self::Create(text(path), value(object)),
            Self::Merge(path, patch) => Self::Merge(text(path), value(patch)),
            Self::Delete(path) => Self::Delete(text(path)),
            Self::Restart => Self::Restart,
            Self::Until(condition) => Self::Until(Condition {
                path: text(&condition.path),
                values: condition.values.as_ref().map(value),
                ..*condition
            }),
        }
    }
}

/// Replaces each text `request for NAME` by a certificate request of a new key for that name, in PEM, `DER request for
/// NAME` by one in DER, and `authority NAME` by the certificate of a new authority.
fn sign_requests(value: &mut Value) {
    let request = |name: &str| KeyPair::generate().unwrap().request(name, &["system:nodes"], &Sans::default()).unwrap();
    match value {
        Value::Array(items) => items.iter_mut().for_each(sign_requests),
        Value::Object(members) => members.values_mut().for_each(sign_requests),
        Value::String(text) => {
            if let Some(name) = text.strip_prefix("authority ") {
                *text = CertificateAuthority::generate(name).unwrap().cert_pem();
                return;
            }
            let bytes = if let Some(name) = text.strip_prefix("request for ") {
                request(name).into_bytes()
            } else if let Some(name) = text.strip_prefix("DER request for ") {
                pki::inspect::pem_blocks(&request(name)).remove(0).der
            } else {
                return;
            };
            *value = serde_json::to_value(ByteString(bytes)).unwrap();
        }
        _ => {}
    }
}

/// Whether `value` has all members of `wanted`, and lists of equal length with such items. `*` stands for any value.
fn contains(value: &Value, wanted: &Value) -> bool {
    match (value, wanted) {
        (value, Value::String(any)) if any == "*" => !value.is_null(),
        (Value::Object(value), Value::Object(wanted)) => {
            wanted.iter().all(|(key, wanted)| contains(value.get(key).unwrap_or(&Value::Null), wanted))
        }
        (Value::Array(value), Value::Array(wanted)) => {
            value.len() == wanted.len() && value.iter().zip(wanted).all(|(value, wanted)| contains(value, wanted))
        }
        _ => value == wanted,
    }
}

impl Condition {
    /// Whether it holds now; if not, the error has what was found instead.
    pub async fn check(&self, api: &Api) -> Result<(), String> {
        let Self { path, count, values, or_gone } = self;
        let answer = api.get(path).await;
        let is_there = answer.code == StatusCode::OK;
        // A kind that is not served yet has no JSON.
        let mut found = serde_json::from_slice(&answer.bytes).unwrap_or(Value::Null);
        let is_fine = match (count, values) {
            (_, None) => answer.code == StatusCode::NOT_FOUND,
            (None, Some(wanted)) => {
                is_there && contains(&found, wanted) || *or_gone && answer.code == StatusCode::NOT_FOUND
            }
            (Some(count), Some(wanted)) => {
                let items = found["items"].as_array().map(Vec::as_slice).unwrap_or_default();
                is_there && items.len() == *count && items.iter().all(|item| contains(item, wanted))
            }
        };
        if is_fine {
            return Ok(());
        }
        let items = found.pointer_mut("/items").and_then(Value::as_array_mut).map(std::mem::take);
        let mut objects = items.unwrap_or_else(|| vec![found]);
        for object in &mut objects {
            if let Some(metadata) = object["metadata"].as_object_mut() {
                metadata.remove("managedFields");
            }
        }
        let wanted = values.as_ref().map_or_else(|| "gone".to_owned(), Value::to_string);
        Err(format!("{path} should be {count:?} {wanted}, not {}", Value::Array(objects)))
    }
}
