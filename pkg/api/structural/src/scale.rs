//! Checks the types of the fields that the `scale` endpoint of a custom kind reads.

use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::go_format::{go_text, go_type};
use apimachinery::tree::JsonFields;
use serde_json::Value;

/// Paths such as `.spec.replicas`.
#[derive(Debug)]
pub struct ScalePaths {
    spec_replicas: Box<str>,
    status_replicas: Box<str>,
    selector: Option<Box<str>>,
}

impl ScalePaths {
    /// `subresources` of a version.
    pub fn of(subresources: &Value) -> Option<Self> {
        let scale = subresources.field("scale");
        scale.is_object().then(|| Self {
            spec_replicas: scale.text("specReplicasPath").into(),
            status_replicas: scale.text("statusReplicasPath").into(),
            selector: scale.field("labelSelectorPath").as_str().map(Into::into),
        })
    }

    pub fn check_spec(&self, errors: &mut ErrorList, object: &Value) {
        replicas(errors, &self.spec_replicas, object);
    }

    pub fn check_status(&self, errors: &mut ErrorList, object: &Value) {
        replicas(errors, &self.status_replicas, object);
        let Some(path) = &self.selector else { return };
        match find(object, path) {
            Ok(None | Some(Value::String(_))) => {}
            Ok(Some(other)) => errors.push(Error::invalid(&Path::new(path), "", of_type(path, other, "string"))),
            Err(why) => errors.push(Error::invalid(&Path::new(path), "", why)),
        }
    }
}

fn replicas(errors: &mut ErrorList, path: &str, object: &Value) {
    let refuse = |number: i64, why: &str| Error::invalid(&Path::new(path), number, why);
    errors.extend(match find(object, path) {
        Ok(None) => None,
        Ok(Some(value)) => match value.as_i64() {
            None => Some(refuse(0, &of_type(path, value, "int64"))),
            Some(number) if number < 0 => Some(refuse(number, "should be a non-negative integer")),
            Some(number) if number > i64::from(i32::MAX) => {
                Some(refuse(number, &format!("should be less than or equal to {}", i32::MAX)))
            }
            Some(_) => None,
        },
        Err(why) => Some(refuse(0, &why)),
    });
}

/// The error for a value of a wrong type, in the words of upstream's accessors.
fn of_type(path: &str, value: &Value, wanted: &str) -> String {
    let path = path.trim_start_matches('.');
    format!(".{path} accessor error: {} is of the type {}, expected {wanted}", go_text(value), go_type(value))
}

/// The field at a path; none if it or a surrounding value is missing.
fn find<'a>(object: &'a Value, path: &str) -> Result<Option<&'a Value>, String> {
    let path = path.strip_prefix('.').unwrap_or(path);
    let mut value = object;
    let mut read = 0;
    for name in path.split('.') {
        read += name.len() + 1;
        value = match value {
            Value::Null => return Ok(None),
            Value::Object(fields) => match fields.get(name) {
                Some(value) => value,
                None => return Ok(None),
            },
            other => return Err(of_type(&path[..(read - 1).min(path.len())], other, "map[string]interface{}")),
        };
    }
    Ok(Some(value))
}
