//! Strings, with version 2 of cel-go's extensions. Indexes count characters.

use super::conversions::plain_text;
use super::format::quoted;
use super::{Function, of, plain};
use crate::failure::{EvalError, Outcome};
use crate::run::{CostMeter, one, prices};
use crate::value::{Text, Value};

pub const TABLE: &[Function] = &[
    plain("contains", |_, args| test(args, |text, part| text.contains(part)), prices::containment),
    plain("startsWith", |_, args| test(args, |text, part| text.starts_with(part)), prices::scan_first),
    plain("endsWith", |_, args| test(args, |text, part| text.ends_with(part)), prices::scan_first),
    of("charAt", char_at, one),
    of("indexOf", index_of, prices::traversal),
    of("lastIndexOf", last_index_of, prices::traversal),
    of("lowerAscii", |meter, args| change_case(meter, args, str::to_ascii_lowercase), prices::scan_first),
    of("upperAscii", |meter, args| change_case(meter, args, str::to_ascii_uppercase), prices::scan_first),
    of("substring", substring, prices::scan_first),
    of("trim", trim, prices::scan_first),
    of("replace", replace, prices::scan_twice),
    of("split", split, prices::scan_twice),
    of("join", join, |_| 0),
    of("strings.quote", quote, prices::scan_first),
];

/// A value as shown in errors.
pub fn shown(value: &Value<'_>) -> String {
    match value {
        Value::String(text) | Value::Type(text) => text.to_string(),
        _ => plain_text(value).map_or_else(|| value.type_name().to_owned(), |text| text.to_string()),
    }
}

fn test<'a>(args: &[Value<'a>], holds: fn(&str, &str) -> bool) -> Outcome<'a> {
    match args {
        [Value::String(text), Value::String(part)] => Ok(Value::Bool(holds(text, part))),
        _ => Err(EvalError::Misfit),
    }
}

pub fn out_of_range(index: i64) -> EvalError {
    EvalError::error(format!("index out of range: {index}"))
}

/// The byte offset of a character, or of the end.
fn offset(text: &str, index: i64) -> Result<usize, EvalError> {
    let wanted = usize::try_from(index).map_err(|_| out_of_range(index))?;
    if text.is_ascii() {
        return if wanted <= text.len() { Ok(wanted) } else { Err(out_of_range(index)) };
    }
    let mut offsets = text.char_indices().map(|(offset, _)| offset).chain([text.len()]);
    offsets.nth(wanted).ok_or_else(|| out_of_range(index))
}

fn place(text: &str, offset: Option<usize>) -> i64 {
    offset.map_or(-1, |offset| i64::try_from(text[..offset].chars().count()).unwrap_or(i64::MAX))
}

fn char_at<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::String(text), Value::Int(index)] = args else { return Err(EvalError::Misfit) };
    let start = offset(text, *index)?;
    let length = text[start..].chars().next().map_or(0, char::len_utf8);
    Ok(Value::String(text.part(start..start + length)))
}

fn index_of<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::List(_), _] => super::lists::index_of(meter, args, false),
        [Value::String(text), Value::String(part)] => Ok(Value::Int(place(text, text.find(&**part)))),
        [Value::String(text), Value::String(part), Value::Int(from)] => {
            if *from < 0 {
                return Err(out_of_range(*from));
            }
            // Nothing is found after the end, not even an empty text.
            let found = offset(text, *from).ok().and_then(|from| Some(from + text[from..].find(&**part)?));
            Ok(Value::Int(place(text, found)))
        }
        _ => Err(EvalError::Misfit),
    }
}

fn last_index_of<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::List(_), _] => super::lists::index_of(meter, args, true),
        [Value::String(text), Value::String(part)] => Ok(Value::Int(place(text, text.rfind(&**part)))),
        [Value::String(text), Value::String(part), Value::Int(from)] => {
            if *from < 0 {
                return Err(out_of_range(*from));
            }
            let Ok(from) = offset(text, *from) else { return Ok(Value::Int(-1)) };
            let mut end = text.len().min(from + part.len());
            while !text.is_char_boundary(end) {
                end += 1;
            }
            Ok(Value::Int(place(text, text[..end].rfind(&**part).filter(|found| *found <= from))))
        }
        _ => Err(EvalError::Misfit),
    }
}

fn change_case<'a>(meter: &mut CostMeter, args: &[Value<'a>], change: fn(&str) -> String) -> Outcome<'a> {
    let [Value::String(text)] = args else { return Err(EvalError::Misfit) };
    meter.reserve(text.len())?;
    Ok(Value::text(change(text)))
}

fn substring<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::String(text), Value::Int(start)] => Ok(Value::String(text.part(offset(text, *start)?..text.len()))),
        [Value::String(text), Value::Int(start), Value::Int(end)] => {
            if start > end {
                return Err(EvalError::error(format!("invalid substring range. start: {start}, end: {end}")));
            }
            Ok(Value::String(text.part(offset(text, *start)?..offset(text, *end)?)))
        }
        _ => Err(EvalError::Misfit),
    }
}

fn trim<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::String(text)] = args else { return Err(EvalError::Misfit) };
    let start = text.len() - text.trim_start().len();
    Ok(Value::String(text.part(start..start + text.trim().len())))
}

/// An optional count, unlimited if negative.
fn count(arg: Option<&Value<'_>>) -> Result<usize, EvalError> {
    match arg {
        None => Ok(usize::MAX),
        Some(Value::Int(count)) => Ok(usize::try_from(*count).unwrap_or(usize::MAX)),
        Some(_) => Err(EvalError::Misfit),
    }
}

fn replace<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::String(text), Value::String(from), Value::String(to), rest @ ..] = args else {
        return Err(EvalError::Misfit);
    };
    let most = count(rest.first())?;
    let replaced = text.matches(&**from).count().min(most);
    meter.reserve(text.len().saturating_add(replaced.saturating_mul(to.len())))?;
    Ok(Value::text(text.replacen(&**from, to, replaced)))
}

fn split<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::String(text), Value::String(separator), rest @ ..] = args else { return Err(EvalError::Misfit) };
    let most = count(rest.first())?;
    let mut parts = Vec::new();
    let mut start = 0;
    let mut next = 0;
    while parts.len() + 1 < most {
        let found = if separator.is_empty() {
            // Splits between all characters.
            text[next..].chars().next().map(|c| next + c.len_utf8()).filter(|end| *end < text.len())
        } else {
            text[start..].find(&**separator).map(|found| start + found)
        };
        let Some(end) = found else { break };
        meter.reserve_items(1)?;
        parts.push(Value::String(text.part(start..end)));
        start = end + separator.len();
        next = start;
    }
    let is_nothing = most == 0 || (text.is_empty() && separator.is_empty());
    if !is_nothing {
        parts.push(Value::String(text.part(start..text.len())));
    }
    Ok(Value::list(parts))
}

fn join<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let (list, separator) = match args {
        [Value::List(list)] => (list, ""),
        [Value::List(list), Value::String(separator)] => (list, &**separator),
        _ => return Err(EvalError::Misfit),
    };
    let mut joined = String::new();
    for (index, item) in list.iter().enumerate() {
        let Value::String(text) = item? else { return Err(EvalError::error("no such overload")) };
        meter.reserve(text.len() + separator.len())?;
        if index > 0 {
            joined.push_str(separator);
        }
        joined.push_str(&text);
    }
    let joined = Value::text(joined);
    meter.pay(prices::scan(joined.size(), 2.0))?;
    Ok(joined)
}

fn quote<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::String(text)] = args else { return Err(EvalError::Misfit) };
    meter.reserve(text.len().saturating_mul(2))?;
    Ok(Value::text(quoted(text, false)))
}

/// The text in reverse order.
pub fn reversed(text: &Text<'_>) -> String {
    text.chars().rev().collect()
}
