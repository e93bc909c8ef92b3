//! Quantities.

use std::sync::Arc;

use apimachinery::quantity::{Quantity, QuantityFormat};

use super::{Function, of, semver};
use crate::failure::{EvalError, Outcome};
use crate::run::{CostMeter, one, prices};
use crate::value::Value;

pub const TABLE: &[Function] = &[
    of("quantity", quantity, prices::scan_first),
    of("isQuantity", is_quantity, prices::scan_first),
    of("sign", sign, one),
    of("isInteger", |_, args| Ok(Value::Bool(whole(args)?.is_some())), one),
    of("asInteger", as_integer, one),
    of("asApproximateFloat", |_, args| receiver(args).map(|quantity| Value::Double(quantity.as_f64())), one),
    of("add", |_, args| combine(args, |left, right| left + right), one),
    of("sub", |_, args| combine(args, |left, right| left - right), one),
    of("isGreaterThan", |_, args| order(args).map(|order| Value::Bool(order.is_gt())), one),
    of("isLessThan", |_, args| order(args).map(|order| Value::Bool(order.is_lt())), one),
    of("compareTo", |_, args| order(args).map(|order| Value::Int(order as i64)), one),
];

fn quantity<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::String(text)] = args else { return Err(EvalError::Misfit) };
    let read = Quantity::parse(text).map_err(|error| EvalError::error(error.to_string()))?;
    Ok(Value::Quantity(Arc::new(read)))
}

fn is_quantity<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::String(text)] = args else { return Err(EvalError::Misfit) };
    Ok(Value::Bool(Quantity::parse(text).is_ok()))
}

fn receiver(args: &[Value<'_>]) -> Result<Quantity, EvalError> {
    match args.first() {
        Some(Value::Quantity(quantity)) => Ok(**quantity),
        _ => Err(EvalError::Misfit),
    }
}

fn sign<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let quantity = receiver(args)?;
    Ok(Value::Int(quantity.cmp(&Quantity::ZERO) as i64))
}

/// The value, if it is a 64-bit integer.
fn whole(args: &[Value<'_>]) -> Result<Option<i64>, EvalError> {
    let quantity = receiver(args)?;
    let value = quantity.value();
    // The largest integer also represents all larger values.
    Ok((value < i64::MAX && Quantity::new(value, QuantityFormat::DecimalSi) == quantity).then_some(value))
}

fn as_integer<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    whole(args)?.map(Value::Int).ok_or_else(|| EvalError::error("cannot convert value to integer"))
}

fn combine<'a>(args: &[Value<'a>], with: fn(Quantity, Quantity) -> Quantity) -> Outcome<'a> {
    let other = match args.get(1) {
        Some(Value::Quantity(other)) => **other,
        Some(Value::Int(other)) => Quantity::new(*other, QuantityFormat::DecimalSi),
        _ => return Err(EvalError::Misfit),
    };
    Ok(Value::Quantity(Arc::new(with(receiver(args)?, other))))
}

/// Compares two quantities or two versions.
fn order(args: &[Value<'_>]) -> Result<std::cmp::Ordering, EvalError> {
    match args {
        [Value::Quantity(left), Value::Quantity(right)] => Ok(left.cmp(right)),
        _ => semver::order(args),
    }
}
