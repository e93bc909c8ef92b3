//! Equality and order of values.

use std::cmp::Ordering;

use super::Value;
use crate::failure::EvalError;
use crate::run::CostMeter;

/// Numbers are compared across their types; other values of different types are not equal.
pub fn equal<'a>(left: &Value<'a>, right: &Value<'a>, meter: &mut CostMeter) -> Result<bool, EvalError> {
    meter.step()?;
    Ok(match (left, right) {
        (Value::Null, Value::Null) => true,
        (Value::List(left), Value::List(right)) => left.equals(right, meter)?,
        (Value::Map(left), Value::Map(right)) => left.equals(right, meter)?,
        (Value::List(list), _) if list.is_declared() => return Err(EvalError::error("no such overload")),
        (Value::Map(map), _) if map.is_declared() => return Err(EvalError::error("no such overload")),
        (Value::Optional(left), Value::Optional(right)) => match (left, right) {
            (None, None) => true,
            (Some(left), Some(right)) => equal(left, right, meter)?,
            _ => false,
        },
        (Value::Object(left), Value::Object(right)) => {
            if left.name != right.name || left.fields.len() != right.fields.len() {
                return Ok(false);
            }
            for (name, value) in &left.fields {
                match right.fields.iter().find(|(known, _)| known == name) {
                    Some((_, other)) if equal(value, other, meter)? => {}
                    _ => return Ok(false),
                }
            }
            true
        }
        (Value::Type(left), Value::Type(right)) => **left == **right,
        (Value::Ip(left), Value::Ip(right)) => left == right,
        (Value::Cidr(left), Value::Cidr(right)) => left == right,
        (Value::Url(left), Value::Url(right)) => left == right,
        (Value::Quantity(left), Value::Quantity(right)) => left == right,
        (Value::Semver(left), Value::Semver(right)) => left.cmp_precedence(right).is_eq(),
        (Value::Image(left), Value::Image(right)) => left == right,
        (Value::Format(left), Value::Format(right)) => left.name == right.name,
        (Value::Check(left), Value::Check(right)) => left.access == right.access,
        (Value::Verdict(left), Value::Verdict(right)) => left == right,
        _ => compare(left, right) == Some(Ordering::Equal),
    })
}

/// The order of two values; `None` if they have none, for example because their types differ.
pub fn compare(left: &Value<'_>, right: &Value<'_>) -> Option<Ordering> {
    Some(match (left, right) {
        (Value::Bool(left), Value::Bool(right)) => left.cmp(right),
        (Value::Int(left), Value::Int(right)) | (Value::Duration(left), Value::Duration(right)) => left.cmp(right),
        (Value::Uint(left), Value::Uint(right)) => left.cmp(right),
        (Value::Int(left), Value::Uint(right)) => i128::from(*left).cmp(&i128::from(*right)),
        (Value::Uint(left), Value::Int(right)) => i128::from(*left).cmp(&i128::from(*right)),
        (Value::Double(left), Value::Double(right)) => return left.partial_cmp(right),
        (Value::Double(left), Value::Int(right)) => return compare_double(*left, i128::from(*right)),
        (Value::Double(left), Value::Uint(right)) => return compare_double(*left, i128::from(*right)),
        (Value::Int(left), Value::Double(right)) => {
            return compare_double(*right, i128::from(*left)).map(Ordering::reverse);
        }
        (Value::Uint(left), Value::Double(right)) => {
            return compare_double(*right, i128::from(*left)).map(Ordering::reverse);
        }
        (Value::String(left), Value::String(right)) => (**left).cmp(&**right),
        (Value::Bytes(left), Value::Bytes(right)) => left.cmp(right),
        (Value::Timestamp(left), Value::Timestamp(right)) => left.cmp(right),
        _ => return None,
    })
}

/// Compares a floating-point number with an integer. As in upstream, the integer is converted to floating point first.
fn compare_double(left: f64, right: i128) -> Option<Ordering> {
    left.partial_cmp(&(right as f64))
}
