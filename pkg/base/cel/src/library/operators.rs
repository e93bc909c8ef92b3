//! Operators, and functions for any value.

use std::cmp::Ordering;

use super::{Function, named, plain};
use crate::failure::{EvalError, Outcome};
use crate::run::{CostMeter, one, prices};
use crate::value::{Text, Value, compare, equal};

pub const TABLE: &[Function] = &[
    plain("!_", not, one),
    named("-_", negate, one),
    plain("_==_", equals, prices::equality),
    plain("_!=_", differs, prices::equality),
    named("_<_", |_, args| order(args, Ordering::is_lt), prices::order),
    named("_<=_", |_, args| order(args, Ordering::is_le), prices::order),
    named("_>_", |_, args| order(args, Ordering::is_gt), prices::order),
    named("_>=_", |_, args| order(args, Ordering::is_ge), prices::order),
    named("_+_", add, prices::sum),
    named("_-_", subtract, one),
    named("_*_", multiply, one),
    named("_/_", divide, one),
    named("_%_", modulo, one),
    plain("@in", contains, prices::membership),
    named("size", size, one),
    plain("type", |_, args| Ok(Value::Type(Text::Shared(args[0].type_name().into()))), one),
    plain("dyn", |_, args| Ok(args[0].clone()), one),
];

/// Whether an operator has an overload for this value as its left operand.
pub fn is_operand(name: &str, value: Option<&Value<'_>>) -> bool {
    match (name, value) {
        (_, Some(Value::String(_) | Value::Timestamp(_) | Value::Duration(_))) => name != "size",
        ("size" | "-_", _) => false,
        (_, Some(Value::Int(_) | Value::Uint(_) | Value::Double(_))) => true,
        ("_+_", Some(Value::Bytes(_) | Value::List(_))) => true,
        ("_<_" | "_<=_" | "_>_" | "_>=_", Some(Value::Bool(_) | Value::Bytes(_))) => true,
        _ => false,
    }
}

fn not<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::Bool(value)] => Ok(Value::Bool(!value)),
        _ => Err(EvalError::Misfit),
    }
}

fn equals<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    equal(&args[0], &args[1], meter).map(Value::Bool)
}

fn differs<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    equal(&args[0], &args[1], meter).map(|equal| Value::Bool(!equal))
}

fn order<'a>(args: &[Value<'a>], wanted: fn(Ordering) -> bool) -> Outcome<'a> {
    let is_nan = |value: &Value<'_>| matches!(value, Value::Double(value) if value.is_nan());
    match compare(&args[0], &args[1]) {
        Some(found) => Ok(Value::Bool(wanted(found))),
        None if is_nan(&args[0]) || is_nan(&args[1]) => Err(EvalError::error("NaN values cannot be ordered")),
        None => Err(EvalError::Misfit),
    }
}

pub fn overflow() -> EvalError {
    EvalError::error("integer overflow")
}

pub fn unsigned_overflow() -> EvalError {
    EvalError::error("unsigned integer overflow")
}

fn int<'a>(value: Option<i64>) -> Outcome<'a> {
    value.map(Value::Int).ok_or_else(overflow)
}

fn uint<'a>(value: Option<u64>) -> Outcome<'a> {
    value.map(Value::Uint).ok_or_else(unsigned_overflow)
}

fn duration<'a>(value: Option<i64>) -> Outcome<'a> {
    value.map(Value::Duration).ok_or_else(overflow)
}

fn timestamp<'a>(value: Option<crate::value::Instant>) -> Outcome<'a> {
    value.map(Value::Timestamp).ok_or_else(|| EvalError::error("timestamp overflow"))
}

pub fn add<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::Int(left), Value::Int(right)] => int(left.checked_add(*right)),
        [Value::Uint(left), Value::Uint(right)] => uint(left.checked_add(*right)),
        [Value::Double(left), Value::Double(right)] => Ok(Value::Double(left + right)),
        [Value::String(left), Value::String(right)] => {
            meter.reserve(left.len() + right.len())?;
            Ok(Value::text([&**left, &**right].concat()))
        }
        [Value::Bytes(left), Value::Bytes(right)] => {
            meter.reserve(left.len() + right.len())?;
            Ok(Value::Bytes([&**left, &**right].concat().into()))
        }
        [Value::List(left), Value::List(right)] => left.plus(right, meter).map(Value::List),
        [Value::Duration(left), Value::Duration(right)] => duration(left.checked_add(*right)),
        [Value::Timestamp(at), Value::Duration(nanos)] | [Value::Duration(nanos), Value::Timestamp(at)] => {
            timestamp(at.plus(*nanos))
        }
        _ => Err(EvalError::Misfit),
    }
}

fn subtract<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::Int(left), Value::Int(right)] => int(left.checked_sub(*right)),
        [Value::Uint(left), Value::Uint(right)] => uint(left.checked_sub(*right)),
        [Value::Double(left), Value::Double(right)] => Ok(Value::Double(left - right)),
        [Value::Duration(left), Value::Duration(right)] => duration(left.checked_sub(*right)),
        [Value::Timestamp(at), Value::Duration(nanos)] => {
            timestamp(nanos.checked_neg().and_then(|nanos| at.plus(nanos)))
        }
        [Value::Timestamp(left), Value::Timestamp(right)] => duration(left.since(*right)),
        _ => Err(EvalError::Misfit),
    }
}

fn multiply<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::Int(left), Value::Int(right)] => int(left.checked_mul(*right)),
        [Value::Uint(left), Value::Uint(right)] => uint(left.checked_mul(*right)),
        [Value::Double(left), Value::Double(right)] => Ok(Value::Double(left * right)),
        _ => Err(EvalError::Misfit),
    }
}

fn divide<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => Err(EvalError::error("division by zero")),
        [Value::Int(left), Value::Int(right)] => int(left.checked_div(*right)),
        [Value::Uint(left), Value::Uint(right)] => uint(left.checked_div(*right)),
        [Value::Double(left), Value::Double(right)] => Ok(Value::Double(left / right)),
        _ => Err(EvalError::Misfit),
    }
}

fn modulo<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => Err(EvalError::error("modulus by zero")),
        [Value::Int(left), Value::Int(right)] => int(left.checked_rem(*right)),
        [Value::Uint(left), Value::Uint(right)] => uint(left.checked_rem(*right)),
        _ => Err(EvalError::Misfit),
    }
}

fn negate<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::Int(value)] => int(value.checked_neg()),
        [Value::Double(value)] => Ok(Value::Double(-value)),
        _ => Err(EvalError::Misfit),
    }
}

fn contains<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [value, Value::List(list)] => list.contains(value, meter).map(Value::Bool),
        [key, Value::Map(map)] => Ok(Value::Bool(map.get(key)?.is_some())),
        _ => Err(EvalError::Misfit),
    }
}

fn size<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [value @ (Value::String(_) | Value::Bytes(_) | Value::List(_) | Value::Map(_))] => {
            Ok(Value::Int(i64::try_from(value.size()).unwrap_or(i64::MAX)))
        }
        _ => Err(EvalError::Misfit),
    }
}
