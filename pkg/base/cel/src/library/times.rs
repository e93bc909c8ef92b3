//! Components of times and durations.

use super::{Function, of};
use crate::failure::{EvalError, Outcome};
use crate::run::one;
use crate::value::{CivilTime, Value};

pub const TABLE: &[Function] = &[
    of("getFullYear", |_, args| part(args, |at| at.year), one),
    of("getMonth", |_, args| part(args, |at| at.month - 1), one),
    of("getDate", |_, args| part(args, |at| at.day), one),
    of("getDayOfMonth", |_, args| part(args, |at| at.day - 1), one),
    of("getDayOfYear", |_, args| part(args, |at| at.day_of_year), one),
    of("getDayOfWeek", |_, args| part(args, |at| at.day_of_week), one),
    of("getHours", |_, args| part_or_all(args, |at| at.hour, 3_600_000_000_000), one),
    of("getMinutes", |_, args| part_or_all(args, |at| at.minute, 60_000_000_000), one),
    of("getSeconds", |_, args| part_or_all(args, |at| at.second, 1_000_000_000), one),
    of("getMilliseconds", milliseconds, one),
];

fn part<'a>(args: &[Value<'a>], find: fn(&CivilTime) -> i64) -> Outcome<'a> {
    let (at, zone) = match args {
        [Value::Timestamp(at)] => (at, None),
        [Value::Timestamp(at), Value::String(zone)] => (at, Some(&**zone)),
        _ => return Err(EvalError::Misfit),
    };
    at.civil(zone).map(|civil| Value::Int(find(&civil)))
}

/// A component of a time, or the total length of a duration in a unit.
fn part_or_all<'a>(args: &[Value<'a>], find: fn(&CivilTime) -> i64, unit: i64) -> Outcome<'a> {
    match args {
        [Value::Duration(nanos)] => Ok(Value::Int(nanos / unit)),
        _ => part(args, find),
    }
}

fn milliseconds<'a>(_: &mut crate::run::CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::Duration(nanos)] => Ok(Value::Int(nanos / 1_000_000)),
        [Value::Timestamp(at), ..] => {
            part(args, |_| 0)?;
            Ok(Value::Int(i64::from(at.nanos / 1_000_000)))
        }
        _ => Err(EvalError::Misfit),
    }
}
