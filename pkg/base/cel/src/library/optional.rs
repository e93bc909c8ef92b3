//! Optional values.

use super::{Function, of};
use crate::failure::{EvalError, Outcome};
use crate::run::{CostMeter, one};
use crate::value::Value;

pub const TABLE: &[Function] = &[
    of("optional.of", |_, args| Ok(Value::some(args[0].clone())), one),
    of("optional.ofNonZeroValue", of_non_zero, one),
    of("optional.none", |_, _| Ok(Value::Optional(None)), one),
    of("optional.unwrap", unwrap, one),
    of("unwrapOpt", unwrap, one),
    of("hasValue", has_value, one),
    of("value", value, one),
    of("or", |_, args| or(args, Clone::clone), one),
    of("orValue", |_, args| or(args, inner), one),
];

fn of_non_zero<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    Ok(if args[0].is_zero() { Value::Optional(None) } else { Value::some(args[0].clone()) })
}

/// The values of all items that have one.
fn unwrap<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::List(list)] = args else { return Err(EvalError::Misfit) };
    let mut values = Vec::new();
    for item in list.items(meter)? {
        let Value::Optional(value) = item else { return Err(EvalError::Misfit) };
        values.extend(value.map(|value| (*value).clone()));
    }
    Ok(Value::list(values))
}

fn has_value<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::Optional(value)] => Ok(Value::Bool(value.is_some())),
        _ => Err(EvalError::Misfit),
    }
}

fn value<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::Optional(Some(value))] => Ok((**value).clone()),
        [Value::Optional(None)] => Err(EvalError::error("optional.none() dereference")),
        _ => Err(EvalError::Misfit),
    }
}

fn inner<'a>(value: &Value<'a>) -> Value<'a> {
    match value {
        Value::Optional(Some(value)) => (**value).clone(),
        _ => value.clone(),
    }
}

/// The first argument, or the second if the first has no value.
fn or<'a>(args: &[Value<'a>], found: fn(&Value<'a>) -> Value<'a>) -> Outcome<'a> {
    match args {
        [Value::Optional(None), other] => Ok(other.clone()),
        [value, _] => Ok(found(value)),
        _ => Err(EvalError::Misfit),
    }
}
