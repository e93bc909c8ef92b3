//! Semantic versions.

use std::cmp::Ordering;
use std::sync::Arc;

use semver::Version;

use super::{Function, of};
use crate::failure::{EvalError, Outcome};
use crate::run::{one, prices};
use crate::value::Value;

pub const TABLE: &[Function] = &[
    of(
        "semver",
        |_, args| read(args)?.map(|version| Value::Semver(Arc::new(version))).map_err(EvalError::error),
        prices::scan_first,
    ),
    of("isSemver", |_, args| Ok(Value::Bool(read(args)?.is_ok())), prices::scan_first),
    of("major", |_, args| part(args, |version| version.major), one),
    of("minor", |_, args| part(args, |version| version.minor), one),
    of("patch", |_, args| part(args, |version| version.patch), one),
];

/// Parses a version; the optional second argument allows a lenient notation.
fn read(args: &[Value<'_>]) -> Result<Result<Version, String>, EvalError> {
    match args {
        [Value::String(text)] | [Value::String(text), Value::Bool(false)] => Ok(parse(text)),
        [Value::String(text), Value::Bool(true)] => Ok(normalized(text).and_then(|text| parse(&text))),
        _ => Err(EvalError::Misfit),
    }
}

/// Removes a leading `v` and leading zeros, and adds missing numbers.
fn normalized(text: &str) -> Result<String, String> {
    let text = text.strip_prefix('v').unwrap_or(text);
    let end = text.find(['-', '+']).unwrap_or(text.len());
    let (numbers, rest) = text.split_at(end);
    let mut parts: Vec<String> = Vec::new();
    for part in numbers.splitn(3, '.') {
        let trimmed = part.trim_start_matches('0');
        let is_zero = trimmed.is_empty() && !part.is_empty();
        parts.push(if is_zero { "0".to_owned() } else { trimmed.to_owned() });
    }
    if parts.len() < 3 && parts.iter().any(String::is_empty) {
        return Err("strconv.ParseUint: parsing \"\": invalid syntax".to_owned());
    }
    parts.resize(3, "0".to_owned());
    Ok(parts.join(".") + rest)
}

/// Parses a version, or returns upstream's error.
fn parse(text: &str) -> Result<Version, String> {
    if text.is_empty() {
        return Err("Version string empty".to_owned());
    }
    let parts: Vec<&str> = text.splitn(3, '.').collect();
    let [major, minor, rest] = parts[..] else { return Err("No Major.Minor.Patch elements found".to_owned()) };
    check_number("major", "Major", major)?;
    check_number("minor", "Minor", minor)?;
    let (rest, build) = rest.split_once('+').map_or((rest, None), |(rest, build)| (rest, Some(build)));
    let (patch, pre) = rest.split_once('-').map_or((rest, None), |(patch, pre)| (patch, Some(pre)));
    check_number("patch", "Patch", patch)?;
    for part in pre.into_iter().flat_map(|pre| pre.split('.')) {
        if part.is_empty() {
            return Err("Prerelease is empty".to_owned());
        }
        if part.len() > 1 && part.starts_with('0') && part.bytes().all(|c| c.is_ascii_digit()) {
            return Err(format!("Numeric PreRelease version must not contain leading zeroes {part:?}"));
        }
        if !part.bytes().all(is_known) {
            return Err(format!("Invalid character(s) found in prerelease {part:?}"));
        }
    }
    for part in build.into_iter().flat_map(|build| build.split('.')) {
        if part.is_empty() {
            return Err("Build meta data is empty".to_owned());
        }
        if !part.bytes().all(is_known) {
            return Err(format!("Invalid character(s) found in build meta data {part:?}"));
        }
    }
    Version::parse(text).map_err(|error| error.to_string())
}

fn is_known(sign: u8) -> bool {
    sign.is_ascii_alphanumeric() || sign == b'-'
}

fn check_number(name: &str, begins: &str, text: &str) -> Result<(), String> {
    if text.is_empty() || !text.bytes().all(|c| c.is_ascii_digit()) {
        return Err(format!("Invalid character(s) found in {name} number {text:?}"));
    }
    if text.len() > 1 && text.starts_with('0') {
        return Err(format!("{begins} number must not contain leading zeroes {text:?}"));
    }
    Ok(())
}

fn part<'a>(args: &[Value<'a>], find: fn(&Version) -> u64) -> Outcome<'a> {
    let [Value::Semver(version)] = args else { return Err(EvalError::Misfit) };
    Ok(Value::Int(i64::try_from(find(version)).unwrap_or(i64::MAX)))
}

/// Compares two versions, ignoring build metadata.
pub fn order(args: &[Value<'_>]) -> Result<Ordering, EvalError> {
    match args {
        [Value::Semver(left), Value::Semver(right)] => Ok(left.cmp_precedence(right)),
        _ => Err(EvalError::Misfit),
    }
}
