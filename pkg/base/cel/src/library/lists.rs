//! Lists and sets: version 3 of cel-go's list extensions, and Kubernetes' own.

use std::cmp::Ordering;

use super::{Function, of, operators};
use crate::failure::{EvalError, Outcome};
use crate::run::{CostMeter, one, prices};
use crate::value::{List, Value, compare, equal};

pub const TABLE: &[Function] = &[
    of("sum", |meter, args| sum(meter, args, Value::Int(0)), prices::traversal),
    of("sum(uint)", |meter, args| sum(meter, args, Value::Uint(0)), prices::traversal),
    of("sum(double)", |meter, args| sum(meter, args, Value::Double(0.0)), prices::traversal),
    of("sum(duration)", |meter, args| sum(meter, args, Value::Duration(0)), prices::traversal),
    of("min", |_, args| extreme(args, "min", Ordering::is_lt), prices::traversal),
    of("max", |_, args| extreme(args, "max", Ordering::is_gt), prices::traversal),
    of("isSorted", is_sorted, prices::traversal),
    of("lists.range", range, prices::range),
    of("slice", slice, prices::slice),
    of("flatten", flatten, prices::flattened),
    of("distinct", distinct, prices::sorted),
    of("reverse", reverse, prices::copied_list),
    of("first", |_, args| end(args, false), one),
    of("last", |_, args| end(args, true), one),
    of("sort", |meter, args| sort(meter, args, 0), prices::sorted),
    of("@sortByAssociatedKeys", |meter, args| sort(meter, args, 1), prices::sorted_by),
    of("sets.contains", |meter, args| sets(meter, args, contains_all), prices::sets),
    of("sets.intersects", |meter, args| sets(meter, args, contains_any), prices::sets),
    of(
        "sets.equivalent",
        |meter, args| {
            sets(meter, args, |first, second, meter| {
                Ok(contains_all(first, second, meter)? && contains_all(second, first, meter)?)
            })
        },
        prices::sets_twice,
    ),
];

fn list<'v, 'a>(args: &'v [Value<'a>]) -> Result<&'v List<'a>, EvalError> {
    match args.first() {
        Some(Value::List(list)) => Ok(list),
        _ => Err(EvalError::Misfit),
    }
}

/// The sum; `zero` for an empty list.
fn sum<'a>(meter: &mut CostMeter, args: &[Value<'a>], zero: Value<'a>) -> Outcome<'a> {
    let mut total: Option<Value<'a>> = None;
    for item in list(args)?.iter() {
        let item = item?;
        total = Some(match total {
            None => item,
            Some(total) => operators::add(meter, &[total, item]).map_err(plainly)?,
        });
    }
    Ok(total.unwrap_or(zero))
}

/// Errors about incompatible items do not contain the function's name.
fn plainly(failure: EvalError) -> EvalError {
    match failure {
        EvalError::Misfit => EvalError::error("no such overload"),
        _ => failure,
    }
}

fn extreme<'a>(args: &[Value<'a>], name: &str, better: fn(Ordering) -> bool) -> Outcome<'a> {
    let mut best: Option<Value<'a>> = None;
    for item in list(args)?.iter() {
        let item = item?;
        best = match best {
            Some(best) if !compare(&item, &best).is_some_and(better) => Some(best),
            _ => Some(item),
        };
    }
    best.ok_or_else(|| EvalError::error(format!("{name} called on empty list")))
}

fn is_sorted<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let mut before: Option<Value<'a>> = None;
    for item in list(args)?.iter() {
        let item = item?;
        if before.is_some_and(|before| compare(&before, &item).is_some_and(Ordering::is_gt)) {
            return Ok(Value::Bool(false));
        }
        before = Some(item);
    }
    Ok(Value::Bool(true))
}

/// The index of the first or last equal item, -1 if there is none.
pub fn index_of<'a>(meter: &mut CostMeter, args: &[Value<'a>], last: bool) -> Outcome<'a> {
    let [Value::List(list), wanted] = args else { return Err(EvalError::Misfit) };
    let mut found = -1;
    for (index, item) in list.iter().enumerate() {
        if equal(&item?, wanted, meter)? {
            found = index as i64;
            if !last {
                break;
            }
        }
    }
    Ok(Value::Int(found))
}

fn range<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::Int(count)] = args else { return Err(EvalError::Misfit) };
    meter.reserve_items(usize::try_from(*count).unwrap_or(0))?;
    Ok(Value::list((0..*count).map(Value::Int).collect()))
}

fn slice<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::List(list), Value::Int(start), Value::Int(end)] = args else { return Err(EvalError::Misfit) };
    let length = list.len() as i64;
    let why = match () {
        () if *start < 0 || *end < 0 => format!("cannot slice({start}, {end}), negative indexes not supported"),
        () if start > end => {
            format!("cannot slice({start}, {end}), start index must be less than or equal to end index")
        }
        () if *end > length => format!("cannot slice({start}, {end}), list is length {length}"),
        () => {
            meter.reserve_items((end - start) as usize)?;
            let items = (*start..*end).map_while(|index| list.get(index as usize));
            return items.collect::<Result<_, _>>().map(Value::list);
        }
    };
    Err(EvalError::error(why))
}

fn flatten<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let depth = match args {
        [_] => 1,
        [_, Value::Int(depth)] if *depth >= 0 => *depth,
        [_, Value::Int(_)] => return Err(EvalError::error("level must be non-negative")),
        _ => return Err(EvalError::Misfit),
    };
    let mut items = list(args)?.items(meter)?;
    for _ in 0..depth {
        if !items.iter().any(|item| matches!(item, Value::List(_))) {
            break;
        }
        let mut flat = Vec::with_capacity(items.len());
        for item in items {
            match item {
                Value::List(inner) => flat.extend(inner.items(meter)?),
                other => flat.push(other),
            }
        }
        items = flat;
    }
    Ok(Value::list(items))
}

fn distinct<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let mut kept: Vec<Value<'a>> = Vec::new();
    for item in list(args)?.items(meter)? {
        let mut is_new = true;
        for other in &kept {
            if equal(&item, other, meter)? {
                is_new = false;
                break;
            }
        }
        if is_new {
            kept.push(item);
        }
    }
    Ok(Value::list(kept))
}

fn reverse<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::String(text)] => {
            meter.reserve(text.len())?;
            Ok(Value::text(super::text::reversed(text)))
        }
        _ => {
            let mut items = list(args)?.items(meter)?;
            items.reverse();
            Ok(Value::list(items))
        }
    }
}

fn end<'a>(args: &[Value<'a>], last: bool) -> Outcome<'a> {
    let list = list(args)?;
    let index = if last { list.len().checked_sub(1) } else { Some(0) };
    let found = index.and_then(|index| list.get(index)).transpose()?;
    Ok(found.map_or(Value::Optional(None), Value::some))
}

/// Sorts the first argument by the items at the same indexes of the argument `by`.
fn sort<'a>(meter: &mut CostMeter, args: &[Value<'a>], by: usize) -> Outcome<'a> {
    let items = list(args)?.items(meter)?;
    let keys = list(args.get(by..).unwrap_or_default())?.items(meter)?;
    if items.len() != keys.len() {
        let text = format!(
            "@sortByAssociatedKeys() expected a list of the same size as the associated keys list, but \
                            got {} and {} elements respectively",
            items.len(),
            keys.len()
        );
        return Err(EvalError::error(text));
    }
    if keys.windows(2).any(|pair| pair[0].type_name() != pair[1].type_name()) {
        return Err(EvalError::error("list elements must have the same type"));
    }
    if keys.first().is_some_and(|key| compare(key, key).is_none() && !matches!(key, Value::Double(_))) {
        return Err(EvalError::error("list elements must be comparable"));
    }
    let mut pairs: Vec<(Value<'a>, Value<'a>)> = keys.into_iter().zip(items).collect();
    pairs.sort_by(|(first, _), (second, _)| total_order(first, second));
    Ok(Value::list(pairs.into_iter().map(|(_, item)| item).collect()))
}

/// A total order of values of one type, including NaN.
fn total_order(first: &Value<'_>, second: &Value<'_>) -> Ordering {
    match (first, second) {
        (Value::Double(first), Value::Double(second)) => first.total_cmp(second),
        _ => compare(first, second).unwrap_or(Ordering::Equal),
    }
}

type Relation = for<'a> fn(&List<'a>, &List<'a>, &mut CostMeter) -> Result<bool, EvalError>;

fn sets<'a>(meter: &mut CostMeter, args: &[Value<'a>], holds: Relation) -> Outcome<'a> {
    let [Value::List(first), Value::List(second)] = args else { return Err(EvalError::Misfit) };
    holds(first, second, meter).map(Value::Bool)
}

fn contains_all<'a>(first: &List<'a>, second: &List<'a>, meter: &mut CostMeter) -> Result<bool, EvalError> {
    for item in second.iter() {
        if !first.contains(&item?, meter)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn contains_any<'a>(first: &List<'a>, second: &List<'a>, meter: &mut CostMeter) -> Result<bool, EvalError> {
    for item in second.iter() {
        if first.contains(&item?, meter)? {
            return Ok(true);
        }
    }
    Ok(false)
}
