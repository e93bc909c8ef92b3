//! Converts a decoded tree to the form that upstream's typed decoding and encoding would produce. Unknown fields are
//! removed and reported, wrong types are refused with Go's messages, nulls and zero values are dropped as by
//! `omitempty`, quantities and times become canonical, and base64 is checked.

use std::fmt;

use apimachinery::decode::TypeError;
use apimachinery::decode::{STRICT_ERRORS_MAX, go_kind};
use apimachinery::{GroupVersionKind, quantity, time};
use base64::Engine as _;
use serde_json::{Map, Value};

use crate::present::{add_unset, is_zero, zero};
use crate::table::{BaseType, Field, Type, TypeContainer};

/// The position of a value; kept on the stack during the walk.
pub(super) struct ValuePath<'a> {
    parent: Option<&'a ValuePath<'a>>,
    step: PathStep<'a>,
}

enum PathStep<'a> {
    Field(&'a str),
    Key(&'a str),
    Index(usize),
}

impl fmt::Display for ValuePath<'_> {
    /// `spec.containers[0].name`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = self.parent {
            parent.fmt(f)?;
        }
        match self.step {
            PathStep::Field(name) | PathStep::Key(name) if self.parent.is_some() => write!(f, ".{name}"),
            PathStep::Field(name) | PathStep::Key(name) => f.write_str(name),
            PathStep::Index(index) => write!(f, "[{index}]"),
        }
    }
}

impl ValuePath<'_> {
    /// The path in Go's errors, which contains only names of fields.
    fn go_path(&self, out: &mut String) {
        if let Some(parent) = self.parent {
            parent.go_path(out);
        }
        if let PathStep::Field(name) = self.step {
            out.push('.');
            out.push_str(name);
        }
    }
}

/// Conforms `object` to its kind. Returns the paths of unknown fields, which are removed, or why the object cannot be
/// of this kind. Kinds that are not in the table are left unchanged.
pub fn conform(gvk: &GroupVersionKind, object: &mut Value) -> Result<Vec<String>, TypeError> {
    match Type::of(gvk) {
        Some(type_) => conform_to(type_, object),
        None => Ok(Vec::new()),
    }
}

/// The same for a known type.
pub fn conform_to(type_: Type, object: &mut Value) -> Result<Vec<String>, TypeError> {
    let mut walk = SchemaWalker { unknown: Vec::new() };
    match object {
        Value::Object(map) => walk.structure(type_, map, None).map_err(TypeError)?,
        other => {
            let why = format!("json: cannot unmarshal {} into Go value of type {}", go_kind(other), type_.go_name());
            return Err(TypeError(why));
        }
    }
    Ok(walk.unknown)
}

/// Go's zero time, which counts as unset, in canonical form.
const ZERO_TIMES: [&str; 2] = ["0001-01-01T00:00:00Z", "0001-01-01T00:00:00.000000Z"];

struct SchemaWalker {
    unknown: Vec<String>,
}

fn mismatch(owner: Type, place: &ValuePath<'_>, value: &str, go_type: &str) -> String {
    let mut path = owner.short_name().to_owned();
    place.go_path(&mut path);
    format!("json: cannot unmarshal {value} into Go struct field {path} of type {go_type}")
}

impl SchemaWalker {
    fn structure(
        &mut self,
        type_: Type,
        map: &mut Map<String, Value>,
        parent: Option<&ValuePath<'_>>,
    ) -> Result<(), String> {
        let mut gone = Vec::new();
        let outcome = self.fields(type_, map, parent, &mut gone);
        for name in gone {
            map.remove(name.as_str());
        }
        outcome?;
        add_unset(type_, map);
        Ok(())
    }

    /// Collects the fields to drop. There are usually none, and this is cheaper than a `retain`.
    fn fields(
        &mut self,
        type_: Type,
        map: &mut Map<String, Value>,
        parent: Option<&ValuePath<'_>>,
        gone: &mut Vec<String>,
    ) -> Result<(), String> {
        for (name, value) in map.iter_mut() {
            let place = ValuePath { parent, step: PathStep::Field(name) };
            let stays = match type_.field(name) {
                Some(field) => self.field(type_, field, value, &place)?,
                None => {
                    self.note_unknown(&place);
                    false
                }
            };
            if !stays {
                gone.push(name.clone());
            }
        }
        Ok(())
    }

    fn note_unknown(&mut self, place: &ValuePath<'_>) {
        if self.unknown.len() < STRICT_ERRORS_MAX {
            self.unknown.push(place.to_string());
        }
    }

    /// Returns `Ok(false)` if the field is to be dropped.
    fn field(&mut self, owner: Type, field: Field, value: &mut Value, place: &ValuePath<'_>) -> Result<bool, String> {
        if value.is_null() {
            return Ok(false);
        }
        match (field.container(), value) {
            (TypeContainer::One, value) => {
                self.base(owner, field, value, place)?;
                Ok(match field.base() {
                    BaseType::Time | BaseType::MicroTime => !ZERO_TIMES.iter().any(|zero| value == zero),
                    _ => !(field.vanishes() && is_zero(value)),
                })
            }
            (TypeContainer::List, Value::Array(items)) => {
                self.items(owner, field, items, place)?;
                Ok(!(items.is_empty() && field.vanishes()))
            }
            (TypeContainer::Map, Value::Object(map)) => {
                for (key, value) in map.iter_mut() {
                    let place = ValuePath { parent: Some(place), step: PathStep::Key(key) };
                    self.base(owner, field, value, &place)?;
                }
                Ok(!(map.is_empty() && field.vanishes()))
            }
            (TypeContainer::MapOfLists, Value::Object(map)) => {
                for (key, value) in map.iter_mut() {
                    let place = ValuePath { parent: Some(place), step: PathStep::Key(key) };
                    self.inner_list(owner, field, value, &place)?;
                }
                Ok(!(map.is_empty() && field.vanishes()))
            }
            (TypeContainer::ListOfLists, Value::Array(lists)) => {
                for (i, list) in lists.iter_mut().enumerate() {
                    let place = ValuePath { parent: Some(place), step: PathStep::Index(i) };
                    self.inner_list(owner, field, list, &place)?;
                }
                Ok(!(lists.is_empty() && field.vanishes()))
            }
            (_, other) => Err(mismatch(owner, place, go_kind(other), &field.go_type())),
        }
    }

    fn inner_list(
        &mut self,
        owner: Type,
        field: Field,
        value: &mut Value,
        place: &ValuePath<'_>,
    ) -> Result<(), String> {
        match value {
            Value::Null => Ok(()),
            Value::Array(items) => self.items(owner, field, items, place),
            other => Err(mismatch(owner, place, go_kind(other), "[]string")),
        }
    }

    fn items(&mut self, owner: Type, field: Field, items: &mut [Value], place: &ValuePath<'_>) -> Result<(), String> {
        for (i, item) in items.iter_mut().enumerate() {
            let place = ValuePath { parent: Some(place), step: PathStep::Index(i) };
            self.base(owner, field, item, &place)?;
        }
        Ok(())
    }

    fn base(&mut self, owner: Type, field: Field, value: &mut Value, place: &ValuePath<'_>) -> Result<(), String> {
        if value.is_null() {
            *value = zero(field.base()).clone();
            if !value.is_object() {
                return Ok(());
            }
        }
        match (field.base(), &mut *value) {
            (BaseType::String, Value::String(_)) | (BaseType::Bool, Value::Bool(_)) | (BaseType::Any, _) => Ok(()),
            (BaseType::Double, Value::Number(n)) => {
                if let Some(double) = n.as_f64().filter(|_| n.is_f64()) {
                    *value = number(double);
                }
                Ok(())
            }
            (BaseType::Int32 | BaseType::Int64, Value::Number(number)) => {
                let fits = number.as_i64().is_some_and(|n| field.base() == BaseType::Int64 || i32::try_from(n).is_ok());
                let shown = || format!("number {number}");
                if fits { Ok(()) } else { Err(mismatch(owner, place, &shown(), scalar_name(field.base()))) }
            }
            (BaseType::Struct, Value::Object(map)) => match field.target() {
                Some(target) => self.structure(target, map, Some(place)),
                None => Ok(()),
            },
            (BaseType::SchemaOrList | BaseType::SchemaOrBool | BaseType::SchemaOrStrings, value) => {
                self.alternative(field, value, place)
            }
            (BaseType::Bytes, Value::String(text)) => canonical_base64(text),
            (BaseType::Time, Value::String(text)) => replace(text, time::canonical),
            (BaseType::MicroTime, Value::String(text)) => replace(text, time::canonical_micro),
            (BaseType::Quantity, Value::String(text)) => replace(text, quantity::canonical),
            (BaseType::Quantity, Value::Number(number)) => {
                *value = quantity::canonical(&number.to_string()).map_err(|e| e.to_string())?.into();
                Ok(())
            }
            (BaseType::Quantity, _) => Err(quantity::QuantityError::Format.to_string()),
            (BaseType::IntOrString, Value::String(_)) => Ok(()),
            (BaseType::IntOrString, Value::Number(n)) if n.as_i64().is_some_and(|n| i32::try_from(n).is_ok()) => Ok(()),
            // These types decode themselves, so Go's error does not name the field.
            (BaseType::IntOrString, Value::Number(n)) => {
                Err(format!("json: cannot unmarshal number {n} into Go value of type int32"))
            }
            (BaseType::IntOrString, other) => {
                Err(format!("json: cannot unmarshal {} into Go value of type int32", go_kind(other)))
            }
            (BaseType::Time | BaseType::MicroTime, other) => {
                Err(format!("json: cannot unmarshal {} into Go value of type string", go_kind(other)))
            }
            (_, other) => Err(mismatch(owner, place, go_kind(other), &item_type(field))),
        }
    }
}

impl SchemaWalker {
    /// A JSON schema or one of its alternatives. Upstream's decoders silently ignore anything else, which leaves an
    /// empty value; here it is refused.
    fn alternative(&mut self, field: Field, value: &mut Value, place: &ValuePath<'_>) -> Result<(), String> {
        let schema =
            |walk: &mut Self, map: &mut Map<String, Value>, place: &ValuePath<'_>| match field.schema_alternative() {
                Some(type_) => walk.structure(type_, map, Some(place)),
                None => Ok(()),
            };
        match (field.base(), value) {
            (_, Value::Object(map)) => schema(self, map, place),
            (BaseType::SchemaOrBool, Value::Bool(_)) => Ok(()),
            (BaseType::SchemaOrList, Value::Array(items)) => {
                for (i, item) in items.iter_mut().enumerate() {
                    let place = ValuePath { parent: Some(place), step: PathStep::Index(i) };
                    match item {
                        Value::Object(map) => schema(self, map, &place)?,
                        other => return Err(alternative_mismatch(other, "v1.JSONSchemaProps")),
                    }
                }
                Ok(())
            }
            (BaseType::SchemaOrStrings, Value::Array(items)) => match items.iter().find(|item| !item.is_string()) {
                Some(other) => Err(alternative_mismatch(other, "string")),
                None => Ok(()),
            },
            (BaseType::SchemaOrBool, _) => Err("boolean or JSON schema expected".to_owned()),
            (_, other) => Err(alternative_mismatch(other, &field.go_type())),
        }
    }
}

/// These types decode themselves, so Go's error does not name the field.
fn alternative_mismatch(given: &Value, go_type: &str) -> String {
    format!("json: cannot unmarshal {} into Go value of type {go_type}", go_kind(given))
}

fn scalar_name(base: BaseType) -> &'static str {
    if base == BaseType::Int32 { "int32" } else { "int64" }
}

/// The type of an item or map value, for error messages.
fn item_type(field: Field) -> String {
    let whole = field.go_type();
    let inner = whole.trim_start_matches("map[string]");
    if field.base() == BaseType::Bytes { inner.to_owned() } else { inner.trim_start_matches("[]").to_owned() }
}

fn replace<E: std::error::Error>(text: &mut String, canonical: fn(&str) -> Result<String, E>) -> Result<(), String> {
    let form = canonical(text).map_err(|error| error.to_string())?;
    if form != *text {
        *text = form;
    }
    Ok(())
}

/// Go's decoder skips line ends; the stored text has none.
fn canonical_base64(text: &mut String) -> Result<(), String> {
    if text.contains(['\n', '\r']) {
        text.retain(|c| c != '\n' && c != '\r');
    }
    let engine = base64::engine::general_purpose::STANDARD;
    match engine.decode(text.as_bytes()) {
        Ok(_) => Ok(()),
        Err(base64::DecodeError::InvalidByte(at, _) | base64::DecodeError::InvalidLastSymbol { offset: at, .. }) => {
            Err(format!("illegal base64 data at input byte {at}"))
        }
        Err(_) => Err(format!("illegal base64 data at input byte {}", text.len() / 4 * 4)),
    }
}

/// A double as Go writes it: a whole number has no fraction and no exponent, and zeros follow its significant digits.
pub(super) fn number(double: f64) -> Value {
    let text = double.to_string();
    let whole = text.parse::<i64>().map(Value::from).or_else(|_| text.parse::<u64>().map(Value::from));
    whole.unwrap_or_else(|_| double.into())
}
