//! Reads JSON according to its declared type.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use apimachinery::quantity::Quantity;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value as Json;

use super::time::{parse_date, parse_schema_duration};
use super::{Instant, List, Map, Text, Value};
use crate::failure::{EvalError, Outcome};

/// Reads values of one type.
#[derive(Clone, Debug)]
pub enum ValueReader {
    /// Any JSON.
    Dyn,
    /// The same for declared texts and bools.
    Plain,
    Int,
    Double,
    Bytes,
    Timestamp,
    Duration,
    Quantity,
    /// A device attribute: `{"string": "a"}`, `{"int": 1}`, `{"strings": ["a"]}` …
    Attribute,
    Optional(Arc<ValueReader>),
    List(Arc<ListReader>),
    Map(Arc<ValueReader>),
    Object(Arc<ObjectFields>),
}

/// Lists of one type.
#[derive(Clone, Debug)]
pub struct ListReader {
    pub item: ValueReader,
    pub identity: ListIdentity,
}

/// What identifies the items of a list, which determines how lists are compared and added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ListIdentity {
    /// Their index.
    #[default]
    Position,
    /// Their value: the list is a set.
    Value,
    /// These properties.
    Keys(Vec<String>),
}

/// Properties of an object type. Expressions use other names for some of them: see [`escape`].
#[derive(Debug, Default)]
pub struct ObjectFields(pub HashMap<String, ValueReader>);

impl ValueReader {
    /// Converts JSON to a value. The content of objects and lists is read when it is used.
    pub fn read<'a>(&'a self, json: &'a Json) -> Outcome<'a> {
        match (self, json) {
            (Self::Optional(inner), _) => inner.read(json).map(Value::some),
            (_, Json::Null) => Ok(Value::Null),
            (Self::Object(fields), Json::Object(map)) => Ok(Value::Map(Map::Object(map, fields))),
            (Self::Map(value), Json::Object(map)) => Ok(Value::Map(Map::Data(map, value))),
            (Self::List(lists), Json::Array(items)) => Ok(Value::List(List::Data(items, lists))),
            (Self::Double, Json::Number(number)) => Ok(Value::Double(number.as_f64().unwrap_or(f64::NAN))),
            (Self::Int, Json::Number(number)) if number.as_i64().is_none() => Ok(whole(number.as_f64())),
            (Self::Timestamp, Json::String(text)) => {
                let read = Instant::parse(text).or_else(|| parse_date(text));
                read.map(Value::Timestamp).ok_or_else(|| invalid("date-time formatted string", text))
            }
            (Self::Duration, Json::String(text)) => {
                parse_schema_duration(text).map(Value::Duration).ok_or_else(|| invalid("duration", text))
            }
            (Self::Bytes, Json::String(text)) => {
                let bytes = STANDARD.decode(text).map_err(|_| invalid("byte formatted string", text))?;
                Ok(Value::Bytes(bytes.into()))
            }
            (Self::Quantity, _) => read_quantity(json),
            (Self::Attribute, Json::Object(map)) => match map.iter().next() {
                Some((kind, value)) if kind == "version" => read_version(value),
                Some((kind, Json::Array(items))) if kind == "versions" => {
                    items.iter().map(read_version).collect::<Result<_, _>>().map(Value::list)
                }
                Some((_, value)) => Self::Dyn.read(value),
                None => Ok(Value::Null),
            },
            (_, Json::Bool(value)) => Ok(Value::Bool(*value)),
            (_, Json::Number(number)) => Ok(plain_number(number)),
            (_, Json::String(text)) => Ok(Value::String(Text::Borrowed(text))),
            (_, Json::Array(items)) => Ok(Value::List(List::Data(items, &DYN_LISTS))),
            (_, Json::Object(map)) => Ok(Value::Map(Map::Data(map, &Self::Dyn))),
        }
    }
}

/// Lists without a declared type.
pub static DYN_LISTS: ListReader = ListReader { item: ValueReader::Dyn, identity: ListIdentity::Position };

fn invalid(what: &str, text: &str) -> EvalError {
    EvalError::error(format!("Invalid {what} {text}"))
}

fn plain_number<'a>(number: &serde_json::Number) -> Value<'a> {
    number.as_i64().map_or_else(|| Value::Double(number.as_f64().unwrap_or(f64::NAN)), Value::Int)
}

/// Converts floats without a fraction to integers.
fn whole<'a>(number: Option<f64>) -> Value<'a> {
    let number = number.unwrap_or(f64::NAN);
    if number.fract() == 0.0 && number.abs() < 9.2e18 { Value::Int(number as i64) } else { Value::Double(number) }
}

fn read_version(json: &Json) -> Outcome<'_> {
    let text = json.as_str().unwrap_or_default();
    let version = semver::Version::parse(text).map_err(|_| invalid("version", text))?;
    Ok(Value::Semver(Arc::new(version)))
}

/// A quantity, or the capacity of a device that contains one.
fn read_quantity(json: &Json) -> Outcome<'_> {
    let json = json.get("value").unwrap_or(json);
    let quantity = Quantity::from_value(json).map_err(|error| EvalError::error(error.to_string()))?;
    Ok(Value::Quantity(Arc::new(quantity)))
}

/// Replacements for characters that names in expressions cannot contain.
const ESCAPES: &[(&str, &str)] = &[("__", "underscores"), (".", "dot"), ("-", "dash"), ("/", "slash")];

/// The name of a property in expressions; `None` if it has none.
#[must_use]
pub fn escape(property: &str) -> Option<Cow<'_, str>> {
    if crate::is_reserved(property) {
        return Some(Cow::Owned(format!("__{property}__")));
    }
    let is_known = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-' | '/');
    if property.is_empty() || property.starts_with(|c: char| c.is_ascii_digit()) || !property.chars().all(is_known) {
        return None;
    }
    if !property.contains("__") && !property.contains(['.', '-', '/']) {
        return Some(Cow::Borrowed(property));
    }
    let mut escaped = property.to_owned();
    for (sign, word) in ESCAPES {
        escaped = escaped.replace(sign, &format!("__{word}__"));
    }
    Some(Cow::Owned(escaped))
}

/// The property that a name in expressions refers to.
#[must_use]
pub fn unescape(name: &str) -> Option<Cow<'_, str>> {
    if !name.contains("__") {
        return Some(Cow::Borrowed(name));
    }
    if let Some(word) = name.strip_prefix("__").and_then(|rest| rest.strip_suffix("__"))
        && crate::is_reserved(word)
    {
        return Some(Cow::Owned(word.to_owned()));
    }
    let mut property = String::new();
    let mut rest = name;
    while let Some(start) = rest.find("__") {
        property.push_str(&rest[..start]);
        let inner = &rest[start + 2..];
        let end = inner.find("__")?;
        property.push_str(ESCAPES.iter().find(|(_, word)| *word == &inner[..end]).map(|(sign, _)| *sign)?);
        rest = &inner[end + 2..];
    }
    Some(Cow::Owned(property + rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_are_escaped() {
        for (property, want) in [
            ("size", Some("size")),
            ("namespace", Some("__namespace__")),
            ("a.b-c/d__e", Some("a__dot__b__dash__c__slash__d__underscores__e")),
            ("a___b", Some("a__underscores___b")),
            ("1a", None),
            ("a b", None),
            ("\u{e9}", None),
            ("", None),
        ] {
            assert_eq!(escape(property).as_deref(), want, "{property}");
            if let Some(name) = want {
                assert_eq!(unescape(name).as_deref(), Some(property));
            }
        }
        for wrong in ["a__b", "__other__", "a__dot"] {
            assert_eq!(unescape(wrong), None, "{wrong}");
        }
    }
}
