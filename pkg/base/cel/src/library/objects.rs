//! Objects of named types. Protocol buffer wrappers become the wrapped value; all others stay as written.

use std::collections::BTreeMap;

use apimachinery::patch::Token;

use super::{Function, of, operators};
use crate::failure::{EvalError, Outcome};
use crate::run::{CostMeter, one, prices};
use crate::value::{Instant, Map, MapKey, Object, Value, equal};

pub const TABLE: &[Function] =
    &[of("jsonpatch.escapeKey", escape_key, prices::scan_first), of("includes", includes, one)];

const PROTOBUF: &str = "google.protobuf.";

/// The value of an object in an expression.
pub fn make<'a>(object: Object<'a>, meter: &mut CostMeter) -> Outcome<'a> {
    let Some(name) = object.name.strip_prefix(PROTOBUF) else { return Ok(Value::Object(object.into())) };
    let field = |name: &str| object.fields.iter().find(|(known, _)| **known == *name).map(|(_, value)| value.clone());
    let number = |name: &str| match field(name) {
        None => Ok(0),
        Some(Value::Int(value)) => Ok(value),
        Some(_) => Err(EvalError::Misfit),
    };
    match name {
        "Timestamp" => {
            let at = Instant::of_seconds(number("seconds")?).and_then(|at| at.plus(number("nanos").ok()?));
            at.map(Value::Timestamp).ok_or_else(|| EvalError::error("timestamp overflow"))
        }
        "Duration" => {
            let seconds = number("seconds")?.checked_mul(1_000_000_000);
            let nanos = seconds.zip(Some(number("nanos")?)).and_then(|(seconds, nanos)| seconds.checked_add(nanos));
            nanos.map(Value::Duration).ok_or_else(operators::overflow)
        }
        "BoolValue" => Ok(field("value").unwrap_or(Value::Bool(false))),
        "Int32Value" | "Int64Value" => Ok(field("value").unwrap_or(Value::Int(0))),
        "UInt32Value" | "UInt64Value" => Ok(field("value").unwrap_or(Value::Uint(0))),
        "FloatValue" | "DoubleValue" => Ok(field("value").unwrap_or(Value::Double(0.0))),
        "StringValue" => Ok(field("value").unwrap_or(Value::text(""))),
        "BytesValue" => Ok(field("value").unwrap_or(Value::Bytes([].into()))),
        "Value" => object.fields.first().map_or(Ok(Value::Null), |(_, value)| plain(value, meter)),
        "ListValue" => plain(&field("values").unwrap_or(Value::list(Vec::new())), meter),
        "Struct" => plain(&field("fields").unwrap_or_else(|| Value::Map(Map::made(BTreeMap::new()))), meter),
        _ => Err(EvalError::error(format!("unknown type: {}", object.name))),
    }
}

/// A value as represented by protocol buffers' generic types, where all numbers are floating-point.
fn plain<'a>(value: &Value<'a>, meter: &mut CostMeter) -> Outcome<'a> {
    Ok(match value {
        Value::Int(value) => Value::Double(*value as f64),
        Value::Uint(value) => Value::Double(*value as f64),
        Value::List(list) => {
            Value::list(list.items(meter)?.iter().map(|item| plain(item, meter)).collect::<Result<_, _>>()?)
        }
        Value::Map(map) => {
            let entries = map.entries(meter)?;
            let entry = |(key, value): &(Value<'a>, Value<'a>)| {
                Ok((MapKey::of(key).ok_or(EvalError::Misfit)?, plain(value, meter)?))
            };
            Value::Map(Map::made(entries.iter().map(entry).collect::<Result<_, EvalError>>()?))
        }
        _ => value.clone(),
    })
}

/// A key as part of a JSON pointer.
fn escape_key<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::String(key)] = args else { return Err(EvalError::Misfit) };
    meter.reserve(key.len().saturating_mul(2))?;
    Ok(Value::text(Token::new(&key[..]).encoded().to_owned()))
}

/// Whether a device attribute equals a value, or is a list that contains it.
fn includes<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::List(list), wanted] => list.contains(wanted, meter).map(Value::Bool),
        [value, wanted] => equal(value, wanted, meter).map(Value::Bool),
        _ => Err(EvalError::Misfit),
    }
}
