//! Types, texts, numbers and enumerations.

use apimachinery::field::{Error, go_float};
use serde_json::{Number, Value};

use super::{ValidationOutcome, count};
use crate::format;
use crate::place::ValuePath;
use crate::table::{SchemaFlags, SchemaNode, SchemaTable, SchemaType, ValueConstraint};

/// The type of a value, and the format that upstream's validator assigns to it.
fn type_of(value: &Value) -> (&'static str, &'static str) {
    match value {
        Value::Null => ("null", ""),
        Value::Bool(_) => ("boolean", ""),
        Value::Number(number) if number.is_i64() => ("integer", "int64"),
        Value::Number(_) => ("number", "float64"),
        Value::String(_) => ("string", ""),
        Value::Array(_) => ("array", ""),
        Value::Object(_) => ("object", ""),
    }
}

/// Whether a number has no fraction, or one so small that upstream ignores it.
fn is_whole(number: f64) -> bool {
    const SAFE_MAX: f64 = 9_007_199_254_740_991.0;
    const NEAR: f64 = 1e-9;
    let difference = (number - number.trunc()).abs();
    number.abs() <= SAFE_MAX && (difference == 0.0 || difference / (number.abs() + number.trunc().abs()) < NEAR)
}

impl SchemaTable {
    fn format(&self, node: &SchemaNode) -> Option<&str> {
        node.limit(|limit| if let ValueConstraint::Format(name) = limit { Some(self.name(*name)) } else { None })
    }

    pub(super) fn check_type(
        &self,
        outcome: &mut ValidationOutcome,
        node: &SchemaNode,
        place: &ValuePath<'_>,
        value: &Value,
    ) {
        let single = [node.kind.name()];
        let wanted: &[&str] = match node.kind {
            _ if node.is(SchemaFlags::INT_OR_STRING) => &["integer", "string"],
            SchemaType::Any => &[],
            _ => &single,
        };
        let format = self.format(node);
        if wanted.is_empty() && format.is_none() {
            return;
        }
        outcome.matches += 1;
        match type_fault(wanted, format, node.is(SchemaFlags::NULLABLE), value) {
            Some((wanted, got)) => outcome.push(place.wrong_type(&wanted, got)),
            None => outcome.matches += 1,
        }
    }

    pub(super) fn check_text(
        &self,
        outcome: &mut ValidationOutcome,
        node: &SchemaNode,
        place: &ValuePath<'_>,
        text: &str,
    ) {
        outcome.matches += 1;
        self.text_fault(node, place, text).into_iter().for_each(|fault| outcome.push(fault));
        if let Some(format) = self.format(node) {
            outcome.matches += 1;
            if !format::fits(format, text) {
                outcome.push(place.wrong_type(format, text));
            }
        }
    }

    /// The first constraint that a text violates.
    fn text_fault(&self, node: &SchemaNode, place: &ValuePath<'_>, text: &str) -> Option<Error> {
        let length = || count(text.chars().count());
        node.limit(|limit| match limit {
            ValueConstraint::MaxLength(max) if length() > *max => {
                Some(Error::too_long(&place.named_path(), usize::try_from(*max).unwrap_or(0)))
            }
            ValueConstraint::MinLength(min) if length() < *min => {
                Some(place.fault(text, &format!("should be at least {min} chars long")))
            }
            ValueConstraint::Pattern(pattern) => {
                let pattern = self.pattern(*pattern);
                match pattern.matches(text) {
                    Ok(true) => None,
                    Ok(false) => Some(place.fault(text, &format!("should match '{}'", pattern.text()))),
                    Err(why) => {
                        let what = format!("should match '{}, but pattern is invalid: {why}'", pattern.text());
                        Some(place.fault(text, &what))
                    }
                }
            }
            _ => None,
        })
    }
}

/// The type or format that a value should have, and what it has.
fn type_fault(wanted: &[&str], format: Option<&str>, nullable: bool, value: &Value) -> Option<(String, &'static str)> {
    let (got, got_format) = type_of(value);
    if value.is_null() {
        return (!wanted.is_empty() && !nullable).then(|| (wanted.join(","), got));
    }
    let is_number = wanted.contains(&"number") || wanted.contains(&"integer");
    let is_listed = wanted.contains(&got)
        || (got == "integer" && wanted.contains(&"number"))
        || (got == "number" && wanted.contains(&"integer") && value.as_f64().is_some_and(is_whole));
    match format {
        Some(format) if !matches!(got, "string" | "array") && !is_listed && format != got_format => {
            Some((format.to_owned(), got_format))
        }
        // Upstream leaves these to the format check, which only examines texts.
        Some(_) if !is_number && matches!(got, "string" | "array") => None,
        _ => (!is_listed).then(|| (wanted.join(","), got)),
    }
}

pub(super) fn check_number(outcome: &mut ValidationOutcome, node: &SchemaNode, place: &ValuePath<'_>, number: &Number) {
    outcome.matches += 2;
    for limit in &node.limits {
        if let ValueConstraint::MultipleOf(of) = limit
            && of.get() <= 0.0
        {
            outcome.push(no_factor(place, of.get(), number.is_i64()));
            continue;
        }
        let fault = match number.as_i64() {
            Some(number) => whole_fault(limit, number),
            None => fraction_fault(limit, number.as_f64().unwrap_or_default()),
        };
        if let Some(what) = fault {
            outcome.push(place.fault(Value::Number(number.clone()), &what));
        }
    }
}

/// Nothing is a multiple of zero or less. For whole numbers, upstream truncates the fraction.
fn no_factor(place: &ValuePath<'_>, of: f64, is_whole: bool) -> Error {
    let factor = if is_whole || of.fract() == 0.0 { Value::from(of as i64) } else { Value::from(of) };
    let what = format!("factor MultipleOf declared for {} must be positive: {factor}", place.name());
    Error::invalid(&place.named_path(), factor, what)
}

/// Whole numbers are compared as integers, so limits lose their fractions.
fn whole_fault(limit: &ValueConstraint, number: i64) -> Option<String> {
    let whole = |limit: f64| limit as i64;
    match limit {
        // Upstream refuses every whole number here, because it truncates the factor to zero.
        ValueConstraint::MultipleOf(of) if whole(of.get()) == 0 => fraction_fault(limit, number as f64),
        ValueConstraint::MultipleOf(of) if number % whole(of.get()) != 0 => {
            Some(format!("should be a multiple of {}", whole(of.get())))
        }
        ValueConstraint::Minimum(min, exclusive) => {
            too_small(number, whole(min.get()), *exclusive, |min| min.to_string())
        }
        ValueConstraint::Maximum(max, exclusive) => {
            too_large(number, whole(max.get()), *exclusive, |max| max.to_string())
        }
        _ => None,
    }
}

fn fraction_fault(limit: &ValueConstraint, number: f64) -> Option<String> {
    match limit {
        ValueConstraint::MultipleOf(of) => {
            let of = of.get();
            let inverse = 1.0 / of;
            let times = if of < 1.0 { inverse * number } else { number / of };
            (!is_whole(times)).then(|| format!("should be a multiple of {}", go_float(of)))
        }
        ValueConstraint::Minimum(min, exclusive) => too_small(number, min.get(), *exclusive, go_float),
        ValueConstraint::Maximum(max, exclusive) => too_large(number, max.get(), *exclusive, go_float),
        _ => None,
    }
}

fn too_small<T: PartialOrd>(number: T, min: T, exclusive: bool, shown: impl Fn(T) -> String) -> Option<String> {
    match exclusive {
        true => (number <= min).then(|| format!("should be greater than {}", shown(min))),
        false => (number < min).then(|| format!("should be greater than or equal to {}", shown(min))),
    }
}

fn too_large<T: PartialOrd>(number: T, max: T, exclusive: bool, shown: impl Fn(T) -> String) -> Option<String> {
    match exclusive {
        true => (number >= max).then(|| format!("should be less than {}", shown(max))),
        false => (number > max).then(|| format!("should be less than or equal to {}", shown(max))),
    }
}

/// How many values of an enumeration an error names.
const NAMED_MAX: usize = 1_000;

/// Whether the value equals this one of an enumeration. Upstream converts it to the type of the listed value first, so `1.5`
/// equals `1`. Null equals none.
fn is_one(known: &Value, value: &Value) -> bool {
    match (known.as_i64(), known.as_f64(), value.as_f64()) {
        _ if value.is_null() => false,
        (Some(known), _, Some(value)) => known as f64 == value.trunc(),
        (None, Some(known), Some(value)) => known == value,
        _ => known == value,
    }
}

pub(super) fn check_enum(outcome: &mut ValidationOutcome, node: &SchemaNode, place: &ValuePath<'_>, value: &Value) {
    outcome.matches += 1;
    let known = node.limit(|limit| if let ValueConstraint::Enum(known) = limit { Some(known) } else { None });
    let Some(known) = known.filter(|known| !known.iter().any(|known| is_one(known, value))) else { return };
    let text = |known: &Value| known.as_str().map_or_else(|| known.to_string(), str::to_owned);
    let known: Vec<String> = known.iter().take(NAMED_MAX).map(text).collect();
    let known: Vec<&str> = known.iter().map(String::as_str).collect();
    outcome.push(Error::not_supported(&place.named_path(), value.clone(), &known));
}
