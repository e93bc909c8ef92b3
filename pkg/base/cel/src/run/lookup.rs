//! Access to fields, keys and indexes.

use crate::failure::{EvalError, Outcome};
use crate::library::text::shown;
use crate::value::{List, Value};

/// `value.key` or `value[key]`. For an optional value the result is optional.
pub fn select<'a>(value: &Value<'a>, key: &Value<'a>) -> Outcome<'a> {
    match value {
        Value::Map(map) => map.require(key),
        Value::List(list) => match place(list, key)? {
            Some(found) => found,
            None => Err(EvalError::error(format!("index out of bounds: {}", shown(key)))),
        },
        Value::Optional(None) => Ok(Value::Optional(None)),
        Value::Optional(Some(inner)) => find(inner, key).map(|found| Value::Optional(found.map(Into::into))),
        Value::Object(object) => {
            let found = object.fields.iter().find(|(name, _)| matches!(key, Value::String(key) if **key == **name));
            found.map(|(_, value)| value.clone()).ok_or_else(|| EvalError::no_such_key(key))
        }
        _ => Err(EvalError::no_such_key(key)),
    }
}

/// The same if the field or item may be missing.
pub fn find<'a>(value: &Value<'a>, key: &Value<'a>) -> Result<Option<Value<'a>>, EvalError> {
    match value {
        Value::Map(map) => map.get(key),
        Value::List(list) => place(list, key)?.transpose(),
        Value::Optional(inner) => inner.as_ref().map_or(Ok(None), |inner| find(inner, key)),
        _ => Ok(None),
    }
}

pub fn has<'a>(value: &Value<'a>, key: &Value<'a>) -> Result<bool, EvalError> {
    find(value, key).map(|found| found.is_some())
}

/// The item at an index, which can be any number without a fraction.
fn place<'a>(list: &List<'a>, key: &Value<'a>) -> Result<Option<Outcome<'a>>, EvalError> {
    let index = match key {
        Value::Uint(_) | Value::Double(_) if list.is_declared() => {
            return Err(EvalError::error(format!("unsupported index: {}", shown(key))));
        }
        Value::Int(index) => usize::try_from(*index).ok(),
        Value::Uint(index) => usize::try_from(*index).ok(),
        Value::Double(index) if index.fract() == 0.0 => (*index >= 0.0).then_some(*index as usize),
        Value::Double(_) => {
            return Err(EvalError::error(format!("unsupported index value {} in list", shown(key))));
        }
        _ => return Err(EvalError::error(format!("unsupported index type '{}' in list", key.type_name()))),
    };
    Ok(index.and_then(|index| list.get(index)))
}

/// The error of loops, which contains the names of cel-go's internal types.
pub fn not_iterable(value: &Value<'_>) -> EvalError {
    let name = match value {
        Value::Null => "types.Null",
        Value::Bool(_) => "types.Bool",
        Value::Int(_) => "types.Int",
        Value::Uint(_) => "types.Uint",
        Value::Double(_) => "types.Double",
        Value::String(_) => "types.String",
        Value::Bytes(_) => "types.Bytes",
        Value::Timestamp(_) => "types.Timestamp",
        Value::Duration(_) => "types.Duration",
        Value::Type(_) => "*types.Type",
        Value::Optional(_) => "*types.Optional",
        other => other.type_name(),
    };
    EvalError::error(format!("got '{name}', expected iterable type"))
}
