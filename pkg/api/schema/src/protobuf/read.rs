//! Converts messages to trees. Unknown field numbers are skipped, as protobuf requires; the result is then brought into
//! canonical form by [`conform`](fn@crate::conform), like every other body.

use std::cell::Cell;

use apimachinery::size::{self, SizeBudget};
use apimachinery::time;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde_json::{Map, Value};

use super::wire::{WireFields, WireValue};
use super::{DEPTH_MAX, ProtobufError, Result};
use crate::conform::number;
use crate::table::{BaseType, Field, Type, TypeContainer};

/// How deep a message lies, and how much the whole tree may still grow.
#[derive(Clone, Copy)]
struct DecodeBudget<'a> {
    number: usize,
    allowance: &'a Cell<SizeBudget>,
}

impl DecodeBudget<'_> {
    fn below(self) -> Self {
        Self { number: self.number + 1, ..self }
    }

    fn spend(self, weight: usize) -> Result<()> {
        let mut allowance = self.allowance.get();
        allowance.spend(weight).map_err(ProtobufError::TooLarge)?;
        self.allowance.set(allowance);
        Ok(())
    }
}

/// Reads the message of a type.
pub fn object(type_: Type, bytes: &[u8]) -> Result<Map<String, Value>> {
    let mut object = Map::new();
    message(type_, &[], bytes, &mut object, DecodeBudget { number: 0, allowance: &Cell::default() })?;
    Ok(object)
}

/// Reads the fields of a message into `object`. `prefix` contains the numbers of the enclosing messages that JSON
/// inlines.
fn message(
    type_: Type,
    prefix: &[u8],
    bytes: &[u8],
    object: &mut Map<String, Value>,
    depth: DecodeBudget<'_>,
) -> Result<()> {
    if depth.number > DEPTH_MAX {
        return Err(ProtobufError::Depth);
    }
    depth.spend(size::MAP)?;
    for part in WireFields(bytes) {
        let (number, wire) = part?;
        depth.spend(size::VALUE)?;
        if number == 0 {
            return Err(ProtobufError::IllegalTag(type_.short_name(), number, wire.number()));
        }
        let Ok(number) = u8::try_from(number) else { continue };
        let here = |f: &Field| f.wire().get(prefix.len()) == Some(&number) && f.wire().starts_with(prefix);
        let Some(found) = type_.fields().find(here) else { continue };
        match (&found.wire()[prefix.len()..], wire) {
            // Programs put random bytes into a Secret's `stringData`. They must reach `data` unchanged.
            ([_], WireValue::Bytes(entry)) if found.name() == "stringData" && has_binary_value(entry) => {
                set(type_.field("data").unwrap_or(found), wire, object, depth)?;
            }
            ([_], wire) => set(found, wire, object, depth)?,
            (_, WireValue::Bytes(inner)) => {
                message(type_, &found.wire()[..=prefix.len()], inner, object, depth.below())?
            }
            _ => {}
        }
    }
    Ok(())
}

fn set(field: Field, wire: WireValue<'_>, object: &mut Map<String, Value>, depth: DecodeBudget<'_>) -> Result<()> {
    let name = field.name();
    match field.container() {
        TypeContainer::One => {
            // protobuf merges repeated messages of one field, but upstream never writes them.
            let value = value(field, wire, depth)?;
            object.insert(name.to_owned(), value);
        }
        TypeContainer::List => push_items(field, wire, list_of(object, name), depth)?,
        TypeContainer::ListOfLists => {
            let inner = inner_list(field, wire, depth)?;
            list_of(object, name).push(inner);
        }
        TypeContainer::Map | TypeContainer::MapOfLists => {
            let WireValue::Bytes(entry) = wire else { return Err(wrong(field, wire)) };
            let (key, value) = entry_of(field, entry, depth)?;
            let map = object.entry(name).or_insert_with(|| Value::Object(Map::new()));
            map.as_object_mut().map(|map| map.insert(key, value));
        }
    }
    Ok(())
}

fn list_of<'a>(object: &'a mut Map<String, Value>, name: &str) -> &'a mut Vec<Value> {
    let list = object.entry(name).or_insert(Value::Null);
    if !list.is_array() {
        *list = Value::Array(Vec::new());
    }
    match list {
        Value::Array(items) => items,
        _ => unreachable!("made a list just above"),
    }
}

/// Appends a single item, or several packed numbers.
fn push_items(field: Field, wire: WireValue<'_>, values: &mut Vec<Value>, depth: DecodeBudget<'_>) -> Result<()> {
    let numeric = matches!(field.base(), BaseType::Int32 | BaseType::Int64 | BaseType::Bool);
    let (WireValue::Bytes(bytes), true) = (wire, numeric) else {
        values.push(value(field, wire, depth)?);
        return Ok(());
    };

    let mut parts = WireFields(bytes);
    while !parts.0.is_empty() {
        depth.spend(size::VALUE)?;
        values.push(value(field, WireValue::Varint(parts.varint()?), depth)?);
    }
    Ok(())
}

/// The list inside an entry: a message whose field 1 is repeated.
fn inner_list(field: Field, wire: WireValue<'_>, depth: DecodeBudget<'_>) -> Result<Value> {
    let WireValue::Bytes(bytes) = wire else { return Err(wrong(field, wire)) };
    let mut items = Vec::new();
    for part in WireFields(bytes) {
        if let (1, wire) = part? {
            items.push(value(field, wire, depth.below())?);
        }
    }
    Ok(Value::Array(items))
}

fn entry_of(field: Field, entry: &[u8], depth: DecodeBudget<'_>) -> Result<(String, Value)> {
    let mut key = String::new();
    let mut found = None;
    for part in WireFields(entry) {
        match part? {
            (1, WireValue::Bytes(text)) => key = utf8(text)?,
            (2, wire) if field.container() == TypeContainer::MapOfLists => {
                found = Some(inner_list(field, wire, depth)?)
            }
            (2, wire) => found = Some(value(field, wire, depth)?),
            _ => {}
        }
    }
    // A zero value may be omitted.
    let empty = if field.container() == TypeContainer::MapOfLists { WireValue::Bytes(&[]) } else { zero(field.base()) };
    let value = match found {
        Some(value) => value,
        None if field.container() == TypeContainer::MapOfLists => inner_list(field, empty, depth)?,
        None => value(field, empty, depth)?,
    };
    Ok((key, value))
}

fn zero(base: BaseType) -> WireValue<'static> {
    match base {
        BaseType::Bool | BaseType::Int32 | BaseType::Int64 => WireValue::Varint(0),
        BaseType::Double => WireValue::Fixed64([0; 8]),
        _ => WireValue::Bytes(&[]),
    }
}

fn wrong(field: Field, wire: WireValue<'_>) -> ProtobufError {
    ProtobufError::WrongWireType { wire_type: wire.number(), field: field.name() }
}

fn value(field: Field, wire: WireValue<'_>, depth: DecodeBudget<'_>) -> Result<Value> {
    Ok(match (field.base(), wire) {
        (BaseType::Bool, WireValue::Varint(number)) => Value::Bool(number != 0),
        // Negative numbers are sign-extended to 64 bits on the wire.
        (BaseType::Int32 | BaseType::Int64, WireValue::Varint(number)) => Value::from(number.cast_signed()),
        (BaseType::Double, WireValue::Fixed64(bytes)) => number(f64::from_le_bytes(bytes)),
        (BaseType::String, WireValue::Bytes(bytes)) => Value::String(go_string(bytes)),
        (BaseType::Bytes, WireValue::Bytes(bytes)) => Value::String(STANDARD.encode(bytes)),
        (BaseType::Quantity, WireValue::Bytes(bytes)) => Value::String(utf8(field_one(bytes)?)?),
        (BaseType::Time, WireValue::Bytes(bytes)) => instant(bytes, time::format)?,
        (BaseType::MicroTime, WireValue::Bytes(bytes)) => instant(bytes, time::format_micro)?,
        (BaseType::IntOrString, WireValue::Bytes(bytes)) => int_or_string(bytes)?,
        (BaseType::Any, WireValue::Bytes(bytes)) => embedded(field_one(bytes)?)?,
        (BaseType::SchemaOrList | BaseType::SchemaOrBool | BaseType::SchemaOrStrings, WireValue::Bytes(bytes)) => {
            alternative(field, bytes, depth.below())?
        }
        (BaseType::Struct, WireValue::Bytes(bytes)) => match field.target() {
            Some(type_) => nested(type_, bytes, depth)?,
            None => Value::Null,
        },
        _ => return Err(wrong(field, wire)),
    })
}

/// A string of Go may hold any bytes, such as a message that was cut inside a character. Go's JSON has a replacement
/// character for each invalid byte.
fn go_string(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text
}

/// Whether the value of a map's entry is not UTF-8.
fn has_binary_value(entry: &[u8]) -> bool {
    WireFields(entry)
        .map_while(Result::ok)
        .any(|part| matches!(part, (2, WireValue::Bytes(value)) if utf8(value).is_err()))
}

pub fn utf8(bytes: &[u8]) -> Result<String> {
    std::str::from_utf8(bytes).map(str::to_owned).map_err(|_| ProtobufError::Utf8)
}

/// The bytes of field 1; empty if it is missing.
fn field_one(bytes: &[u8]) -> Result<&[u8]> {
    let mut found = &[][..];
    for part in WireFields(bytes) {
        if let (1, WireValue::Bytes(inner)) = part? {
            found = inner;
        }
    }
    Ok(found)
}

fn instant(bytes: &[u8], format: fn(Timestamp) -> String) -> Result<Value> {
    let mut seconds = None;
    let mut nanos = 0_i64;
    for part in WireFields(bytes) {
        match part? {
            (1, WireValue::Varint(number)) => seconds = Some(number.cast_signed()),
            (2, WireValue::Varint(number)) => nanos = number.cast_signed(),
            _ => {}
        }
    }
    let Some(seconds) = seconds else { return Ok(Value::Null) };
    let nanos = i32::try_from(nanos).unwrap_or(0);
    // Go's zero time (the year 1) means that there is no time.
    match Timestamp::new(seconds, nanos) {
        Ok(at) if seconds > -62_135_596_800 => Ok(Value::String(format(at))),
        _ => Ok(Value::Null),
    }
}

fn int_or_string(bytes: &[u8]) -> Result<Value> {
    let mut is_text = false;
    let mut number = 0_i64;
    let mut text = String::new();
    for part in WireFields(bytes) {
        match part? {
            (1, WireValue::Varint(kind)) => is_text = kind == 1,
            (2, WireValue::Varint(value)) => number = value.cast_signed(),
            (3, WireValue::Bytes(value)) => text = utf8(value)?,
            _ => {}
        }
    }
    Ok(if is_text { Value::String(text) } else { Value::from(number) })
}

/// RawExtension, JSON and FieldsV1 contain JSON text in field 1.
fn embedded(text: &[u8]) -> Result<Value> {
    if text.is_empty() {
        return Ok(Value::Null);
    }
    apimachinery::tree::parse(text).map_err(|_| ProtobufError::Json)
}

/// A JSON schema, or the field's alternative to one.
fn alternative(field: Field, bytes: &[u8], depth: DecodeBudget<'_>) -> Result<Value> {
    let Some(type_) = field.schema_alternative() else { return Ok(Value::Null) };
    let mut schema = None;
    let mut rest = Vec::new();
    let mut allowed = false;
    let schema_at = if field.base() == BaseType::SchemaOrBool { 2 } else { 1 };
    for part in WireFields(bytes) {
        match (part?, field.base()) {
            ((number, WireValue::Bytes(inner)), _) if number == schema_at => {
                schema = Some(nested(type_, inner, depth)?)
            }
            ((1, WireValue::Varint(truth)), BaseType::SchemaOrBool) => allowed = truth != 0,
            ((2, WireValue::Bytes(inner)), BaseType::SchemaOrList) => rest.push(nested(type_, inner, depth)?),
            ((2, WireValue::Bytes(text)), BaseType::SchemaOrStrings) => rest.push(Value::String(utf8(text)?)),
            _ => {}
        }
    }
    Ok(match (schema, field.base()) {
        (Some(schema), _) => schema,
        (None, BaseType::SchemaOrBool) => Value::Bool(allowed),
        (None, _) if rest.is_empty() => Value::Null,
        (None, _) => Value::Array(rest),
    })
}

fn nested(type_: Type, bytes: &[u8], depth: DecodeBudget<'_>) -> Result<Value> {
    let mut object = Map::new();
    message(type_, &[], bytes, &mut object, depth.below())?;
    Ok(Value::Object(object))
}
