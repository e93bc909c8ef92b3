//! Conversions between CEL's own types.

use std::sync::Arc;

use apimachinery::duration::parse_go_duration;

use super::operators::{overflow, unsigned_overflow};
use super::{Function, of};
use crate::failure::{EvalError, Outcome};
use crate::run::{CostMeter, one, prices};
use crate::value::{Instant, Value, seconds_text};

pub const TABLE: &[Function] = &[
    of("bool", to_bool, one),
    of("bytes", to_bytes, prices::to_bytes),
    of("double", to_double, one),
    of("duration", to_duration, one),
    of("int", to_int, one),
    of("string", to_string, prices::to_text),
    of("timestamp", to_timestamp, one),
    of("uint", to_uint, one),
];

/// The error for a text that does not represent a value of the type.
fn unreadable(of: &str) -> EvalError {
    EvalError::error(format!("type conversion error from 'string' to '{of}'"))
}

fn to_bool<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [value @ Value::Bool(_)] => Ok(value.clone()),
        [Value::String(text)] => match &**text {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(Value::Bool(true)),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(Value::Bool(false)),
            _ => Err(unreadable("bool")),
        },
        _ => Err(EvalError::Misfit),
    }
}

fn to_bytes<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [value @ Value::Bytes(_)] => Ok(value.clone()),
        [Value::String(text)] => {
            meter.reserve(text.len())?;
            Ok(Value::Bytes(text.as_bytes().into()))
        }
        _ => Err(EvalError::Misfit),
    }
}

fn to_double<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [value @ Value::Double(_)] => Ok(value.clone()),
        [Value::Int(value)] => Ok(Value::Double(*value as f64)),
        [Value::Uint(value)] => Ok(Value::Double(*value as f64)),
        [Value::String(text)] => parse_double(text).map(Value::Double).ok_or_else(|| unreadable("double")),
        _ => Err(EvalError::Misfit),
    }
}

/// Parses a number like Go: infinity is valid, numbers out of range are not, and hexadecimal notation is supported.
fn parse_double(text: &str) -> Option<f64> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if let Some(digits) = unsigned.strip_prefix("0x").or_else(|| unsigned.strip_prefix("0X")) {
        let value = parse_hexadecimal(digits)?;
        return Some(if text.starts_with('-') { -value } else { value });
    }
    let value: f64 = text.parse().ok()?;
    (value.is_finite() || !unsigned.starts_with(|c: char| c.is_ascii_digit() || c == '.')).then_some(value)
}

/// `1.8p3`.
fn parse_hexadecimal(text: &str) -> Option<f64> {
    let (mantissa, exponent) = text.split_once(['p', 'P'])?;
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    let value = u64::from_str_radix(&digits, 16).ok()? as f64;
    let shift = exponent.parse::<i32>().ok()?.checked_sub(4 * i32::try_from(fraction.len()).ok()?)?;
    Some(value * 2_f64.powi(shift)).filter(|value| value.is_finite())
}

fn to_duration<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [value @ Value::Duration(_)] => Ok(value.clone()),
        [Value::Int(nanos)] => Ok(Value::Duration(*nanos)),
        [Value::String(text)] => {
            parse_go_duration(text).map(Value::Duration).ok_or_else(|| unreadable("google.protobuf.Duration"))
        }
        _ => Err(EvalError::Misfit),
    }
}

fn to_int<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    // The largest number below 2^63.
    const MOST: f64 = 9_223_372_036_854_774_784.0;
    match args {
        [value @ Value::Int(_)] => Ok(value.clone()),
        [Value::Uint(value)] => i64::try_from(*value).map(Value::Int).map_err(|_| overflow()),
        [Value::Double(value)] if value.abs() <= MOST => Ok(Value::Int(*value as i64)),
        [Value::Double(_)] => Err(overflow()),
        [Value::Duration(nanos)] => Ok(Value::Int(*nanos)),
        [Value::Timestamp(at)] => Ok(Value::Int(at.seconds)),
        [Value::String(text)] => text.parse().map(Value::Int).map_err(|_| unreadable("int")),
        _ => Err(EvalError::Misfit),
    }
}

fn to_uint<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    // The largest number below 2^64.
    const MOST: f64 = 18_446_744_073_709_549_568.0;
    match args {
        [value @ Value::Uint(_)] => Ok(value.clone()),
        [Value::Int(value)] => u64::try_from(*value).map(Value::Uint).map_err(|_| unsigned_overflow()),
        [Value::Double(value)] if (0.0..=MOST).contains(value) => Ok(Value::Uint(*value as u64)),
        [Value::Double(_)] => Err(unsigned_overflow()),
        [Value::String(text)] if !text.starts_with('+') => {
            text.parse().map(Value::Uint).map_err(|_| unreadable("uint"))
        }
        [Value::String(_)] => Err(unreadable("uint")),
        _ => Err(EvalError::Misfit),
    }
}

fn to_string<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [value] = args else { return Err(EvalError::Misfit) };
    if let Value::Bytes(bytes) = value {
        meter.reserve(bytes.len())?;
        let text = std::str::from_utf8(bytes);
        let text = text.map_err(|_| EvalError::error("invalid UTF-8 in bytes, cannot convert to string"))?;
        return Ok(Value::text(text));
    }
    if matches!(value, Value::String(_)) {
        return Ok(value.clone());
    }
    plain_text(value).map(Value::text).ok_or(EvalError::Misfit)
}

/// The text of values that have one; bytes and texts do not count.
pub fn plain_text(value: &Value<'_>) -> Option<Arc<str>> {
    let text = match value {
        Value::Bool(value) => value.to_string(),
        Value::Int(value) => value.to_string(),
        Value::Uint(value) => value.to_string(),
        Value::Double(value) => double_text(*value),
        Value::Duration(nanos) => seconds_text(*nanos),
        Value::Timestamp(at) => at.to_string(),
        Value::Ip(ip) => ip.to_string(),
        Value::Cidr(network) => network.to_string(),
        _ => return None,
    };
    Some(text.into())
}

/// A number with as few digits as identify it, like Go's `%g`: very large and very small ones have an exponent.
pub fn double_text(value: f64) -> String {
    if value.is_nan() {
        return "NaN".to_owned();
    }
    if value.is_infinite() {
        return if value < 0.0 { "-Inf" } else { "+Inf" }.to_owned();
    }
    let scientific = format!("{value:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if (-4..6).contains(&exponent) {
        return value.to_string();
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{digits}e{sign}{:02}", exponent.unsigned_abs())
}

fn to_timestamp<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [value @ Value::Timestamp(_)] => Ok(value.clone()),
        [Value::Int(seconds)] => {
            Instant::of_seconds(*seconds).map(Value::Timestamp).ok_or_else(|| EvalError::error("timestamp overflow"))
        }
        [Value::String(text)] => {
            Instant::parse(text).map(Value::Timestamp).ok_or_else(|| unreadable("google.protobuf.Timestamp"))
        }
        _ => Err(EvalError::Misfit),
    }
}
