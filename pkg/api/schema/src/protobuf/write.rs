//! Converts trees to messages.

use apimachinery::time;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::wire::{put_bytes, put_double, put_nested, put_number};
use crate::table::{BaseType, Field, Type, TypeContainer};

/// A field that an object has, with its field numbers.
pub(super) struct PresentField<T> {
    pub(super) wire: &'static [u8],
    pub(super) content: T,
}

/// The message of an object in canonical form, without an envelope. Values of a wrong type are omitted; canonical form
/// has none.
pub fn message(type_: Type, object: &Value) -> Vec<u8> {
    let mut out = Vec::with_capacity(512);
    if let Value::Object(map) = object {
        structure(type_, map, &mut out);
    }
    out
}

fn structure(type_: Type, map: &Map<String, Value>, out: &mut Vec<u8>) {
    let known = map.iter().filter_map(|(name, value)| Some((type_.field(name)?, value)));
    let mut present: Vec<_> = known
        .filter(|(of, value)| !of.wire().is_empty() && (!value.is_null() || of.base() == BaseType::Any))
        .map(|content| PresentField { wire: content.0.wire(), content })
        .collect();
    in_order(&mut present, out, &|(of, value), number, out| field(*of, number, value, out));
}

/// Writes fields ordered by number like upstream's, which also groups the fields of an embedded message. `put` gets a
/// field's content and its last number.
pub(super) fn in_order<T>(present: &mut [PresentField<T>], out: &mut Vec<u8>, put: &impl Fn(&T, u8, &mut Vec<u8>)) {
    present.sort_unstable_by_key(|p| p.wire);
    fields(present, 0, out, put);
}

/// Writes fields whose first `depth` numbers are equal.
fn fields<T>(mut present: &[PresentField<T>], depth: usize, out: &mut Vec<u8>, put: &impl Fn(&T, u8, &mut Vec<u8>)) {
    while let [first, ..] = present {
        let number = first.wire[depth];
        let count = present.iter().take_while(|p| p.wire[depth] == number).count();
        let (group, rest) = present.split_at(count);
        if first.wire.len() == depth + 1 {
            put(&first.content, number, out);
        } else {
            put_nested(out, number, |out| fields(group, depth + 1, out, put));
        }
        present = rest;
    }
}

pub(super) fn field(field: Field, number: u8, value: &Value, out: &mut Vec<u8>) {
    match (field.container(), value) {
        (TypeContainer::One, value) => put(field, number, value, out),
        (TypeContainer::List, Value::Array(items)) => items.iter().for_each(|item| put(field, number, item, out)),
        (TypeContainer::ListOfLists, Value::Array(lists)) => {
            lists.iter().for_each(|list| put_nested(out, number, |out| inner_list(field, list, out)));
        }
        (TypeContainer::Map, Value::Object(map)) => {
            for (key, value) in map {
                entry(number, key.as_bytes(), out, |out| put(field, 2, value, out));
            }
        }
        (TypeContainer::MapOfLists, Value::Object(map)) => {
            for (key, list) in map {
                entry(number, key.as_bytes(), out, |out| put_nested(out, 2, |out| inner_list(field, list, out)));
            }
        }
        _ => {}
    }
}

pub(super) fn entry(number: u8, key: &[u8], out: &mut Vec<u8>, value: impl FnOnce(&mut Vec<u8>)) {
    put_nested(out, number, |out| {
        put_bytes(out, 1, key);
        value(out);
    });
}

/// A list inside a list or map is a message of its own.
fn inner_list(field: Field, list: &Value, out: &mut Vec<u8>) {
    list.as_array().into_iter().flatten().for_each(|item| put(field, 1, item, out));
}

pub(super) fn put(field: Field, number: u8, value: &Value, out: &mut Vec<u8>) {
    match (field.base(), value) {
        (BaseType::String, Value::String(text)) => put_bytes(out, number, text.as_bytes()),
        (BaseType::Bool, Value::Bool(truth)) => put_number(out, number, u64::from(*truth)),
        (BaseType::Int32 | BaseType::Int64, Value::Number(n)) => {
            // Negative numbers are sign-extended to 64 bits.
            put_number(out, number, n.as_i64().unwrap_or_default().cast_unsigned());
        }
        (BaseType::Double, Value::Number(n)) => put_double(out, number, n.as_f64().unwrap_or_default()),
        (BaseType::Bytes, Value::String(text)) => {
            put_bytes(out, number, &STANDARD.decode(text).unwrap_or_default());
        }
        (BaseType::Quantity, Value::String(text)) => put_nested(out, number, |out| put_bytes(out, 1, text.as_bytes())),
        (BaseType::Time | BaseType::MicroTime, Value::String(text)) => {
            put_nested(out, number, |out| instant(text, out))
        }
        (BaseType::IntOrString, value) => put_nested(out, number, |out| int_or_string(value, out)),
        (BaseType::Any, value) => put_nested(out, number, |out| embedded(value, out)),
        (BaseType::SchemaOrList | BaseType::SchemaOrBool | BaseType::SchemaOrStrings, value) => {
            put_nested(out, number, |out| alternative(field, value, out));
        }
        (BaseType::Struct, Value::Object(map)) => put_nested(out, number, |out| {
            if let Some(type_) = field.target() {
                structure(type_, map, out);
            }
        }),
        _ => {}
    }
}

pub(super) fn instant(text: &str, out: &mut Vec<u8>) {
    let Some(at) = time::parse(text) else { return };
    // Before 1970 the fraction is negative, but never on the wire.
    let nanos = at.as_nanosecond();
    let seconds = nanos.div_euclid(1_000_000_000);
    let fraction = nanos.rem_euclid(1_000_000_000);
    put_number(out, 1, i64::try_from(seconds).unwrap_or_default().cast_unsigned());
    put_number(out, 2, u64::try_from(fraction).unwrap_or_default());
}

fn int_or_string(value: &Value, out: &mut Vec<u8>) {
    let (is_text, number, text) = match value {
        Value::String(text) => (1, 0, text.as_str()),
        other => (0, other.as_i64().unwrap_or_default(), ""),
    };
    put_number(out, 1, is_text);
    put_number(out, 2, number.cast_unsigned());
    put_bytes(out, 3, text.as_bytes());
}

/// RawExtension, JSON and FieldsV1 contain JSON text in field 1.
fn embedded(value: &Value, out: &mut Vec<u8>) {
    if !value.is_null() {
        put_bytes(out, 1, value.to_string().as_bytes());
    }
}

/// A JSON schema in field 1, or its alternative. If that is a boolean, the schema is in field 2, and field 1 says
/// whether anything is allowed.
fn alternative(field: Field, value: &Value, out: &mut Vec<u8>) {
    let schema = |number: u8, map: &Map<String, Value>, out: &mut Vec<u8>| {
        if let Some(type_) = field.schema_alternative() {
            put_nested(out, number, |out| structure(type_, map, out));
        }
    };
    match (field.base(), value) {
        (BaseType::SchemaOrBool, Value::Bool(truth)) => put_number(out, 1, u64::from(*truth)),
        (BaseType::SchemaOrBool, Value::Object(map)) => {
            put_number(out, 1, 1);
            schema(2, map, out);
        }
        (_, Value::Object(map)) => schema(1, map, out),
        (BaseType::SchemaOrList, Value::Array(items)) => {
            items.iter().filter_map(Value::as_object).for_each(|map| schema(2, map, out));
        }
        (BaseType::SchemaOrStrings, Value::Array(texts)) => {
            texts.iter().filter_map(Value::as_str).for_each(|text| put_bytes(out, 2, text.as_bytes()));
        }
        _ => {}
    }
}
