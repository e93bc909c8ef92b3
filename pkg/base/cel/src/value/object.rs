//! Objects of named types, with which expressions change API objects.

use std::sync::Arc;

use super::Value;

/// Nested objects whose types are not named like their paths.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct ObjectTypeError(Vec<String>);

/// The result of `Name{field: value}`.
#[derive(Clone, Debug)]
pub struct Object<'a> {
    pub name: Arc<str>,
    pub fields: Vec<(Arc<str>, Value<'a>)>,
}

/// The type of JSON patch operations; the values in them are independent objects.
const PATCH: &str = "JSONPatch";

impl Value<'_> {
    /// Checks that each nested object has the type named like its path: `Object.spec` for `spec`.
    ///
    /// # Errors
    ///
    /// The objects with wrong types, in upstream's words.
    pub fn check_types_of_objects(&self) -> Result<(), ObjectTypeError> {
        let mut wrong = Vec::new();
        match self {
            Self::List(list) => list.iter().flatten().for_each(|item| check_root(&item, &mut wrong)),
            _ => check_root(self, &mut wrong),
        }
        if wrong.is_empty() { Ok(()) } else { Err(ObjectTypeError(wrong)) }
    }
}

fn check_root(value: &Value<'_>, wrong: &mut Vec<String>) {
    match value {
        Value::Object(object) if *object.name == *PATCH => {
            object.fields.iter().for_each(|(_, value)| check_root(value, wrong));
        }
        Value::Object(object) => check(value, &object.name, wrong),
        _ => {}
    }
}

/// Lists and maps between objects have no names.
fn check(value: &Value<'_>, want: &str, wrong: &mut Vec<String>) {
    match value {
        Value::Object(object) => {
            if *object.name != *want {
                let name = &object.name;
                wrong.push(format!(
                    "unexpected type name {name:?}, expected {want:?}, which matches field name path from root Object type"
                ));
            }
            object.fields.iter().for_each(|(field, value)| check(value, &format!("{want}.{field}"), wrong));
        }
        Value::List(list) => list.iter().flatten().for_each(|item| check(&item, want, wrong)),
        _ => {}
    }
}
