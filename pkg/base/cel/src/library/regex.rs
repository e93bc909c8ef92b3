//! Regular expressions.

use super::{Function, plain};
use crate::failure::{EvalError, Outcome};
use crate::pattern::{self, Regex, RegexCompileError};
use crate::run::{CostMeter, prices};
use crate::value::{Text, Value};

pub const TABLE: &[Function] = &[
    plain("matches", matches, prices::matching),
    plain("find", find, prices::matching),
    plain("findAll", find_all, prices::matching),
];

/// Memory reserved for compiling a pattern from the data: nearly all need less than the first figure, and none more
/// than the second.
const COMPILED_USUAL: usize = 64 * 1024;
const COMPILED_MAX: usize = 4 * 1024 * 1024;

fn compile(pattern: &str, meter: &mut CostMeter) -> Result<Regex, EvalError> {
    let mut compile = |size| {
        meter.reserve(size / 4)?;
        Ok(pattern::compile(pattern, size))
    };
    let compiled = match compile(COMPILED_USUAL)? {
        Err(RegexCompileError::TooLarge(_)) => compile(COMPILED_MAX)?,
        compiled => compiled,
    };
    compiled.map_err(|refusal| EvalError::error(refusal.to_string()))
}

/// Calls `then` with a compiled pattern and a text; `before` starts the error for an invalid pattern.
fn with<'a, T>(
    meter: &mut CostMeter,
    args: &[Value<'a>],
    before: &str,
    then: impl FnOnce(&mut CostMeter, &Regex, &Text<'a>) -> Result<T, EvalError>,
) -> Result<T, EvalError> {
    let wrong = |why: &dyn std::fmt::Display| EvalError::error(format!("{before}{why}"));
    match args {
        [Value::String(text), Value::Pattern(pattern), ..] => match pattern.regex() {
            Ok(regex) => then(meter, &regex, text),
            Err(why) => Err(wrong(&why)),
        },
        [Value::String(text), Value::String(pattern), ..] => {
            // Loops use the same pattern repeatedly.
            let known = meter.pattern.take().filter(|(known, _)| **known == **pattern);
            let regex = match known {
                Some((_, regex)) => regex,
                None => compile(pattern, meter).map_err(|failure| match failure {
                    EvalError::Error(why) => wrong(&why),
                    _ => failure,
                })?,
            };
            let result = then(meter, &regex, text);
            meter.pattern = Some((pattern.to_string(), regex));
            result
        }
        _ => Err(EvalError::Misfit),
    }
}

fn matches<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    with(meter, args, "", |_, regex, text| Ok(Value::Bool(regex.is_match(text))))
}

fn find<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    with(meter, args, "Illegal regex: ", |_, regex, text| {
        Ok(Value::String(text.part(regex.find(text, 1).pop().unwrap_or(0..0))))
    })
}

fn find_all<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let most = match args.get(2) {
        None => usize::MAX,
        Some(Value::Int(most)) => usize::try_from(*most).unwrap_or(usize::MAX),
        Some(_) => return Err(EvalError::Misfit),
    };
    with(meter, args, "Illegal regex: ", |meter, regex, text| {
        let mut found = Vec::new();
        for part in regex.find(text, most) {
            meter.reserve_items(1)?;
            found.push(Value::String(text.part(part)));
        }
        Ok(Value::list(found))
    })
}
