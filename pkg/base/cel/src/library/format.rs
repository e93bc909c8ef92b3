//! `text.format([values])`: inserts values into a text.

use std::collections::BTreeMap;

use super::conversions::{double_text, plain_text};
use super::{Function, of};
use crate::failure::{EvalError, Outcome};
use crate::run::{CostMeter, prices};
use crate::value::{List, Map, Value};

pub const TABLE: &[Function] = &[of("format", format, prices::scan_first)];

/// The error for a text that ends within a clause.
pub const UNFINISHED: &str = "unexpected end of string";

const PRECISION: usize = 6;
/// More digits than any number has.
const PRECISION_MAX: usize = 1_000;

fn format<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::String(text), Value::List(list)] = args else { return Err(EvalError::Misfit) };
    let mut out = FormatWriter { text: String::new(), meter };
    let mut rest = &**text;
    let mut index = 0;
    while let Some(start) = rest.find('%') {
        out.push(&rest[..start])?;
        rest = &rest[start + 1..];
        if let Some(after) = rest.strip_prefix('%') {
            out.push("%")?;
            rest = after;
            continue;
        }
        if rest.is_empty() {
            return Err(EvalError::error(UNFINISHED));
        }
        let value = list.get(index).ok_or_else(|| EvalError::error(format!("index {index} out of range")))??;
        index += 1;
        rest = out.clause(rest, &value)?;
    }
    out.push(rest)?;
    Ok(Value::text(out.text))
}

struct FormatWriter<'m> {
    text: String,
    meter: &'m mut CostMeter,
}

/// The part after a percent sign: `.2f`.
pub struct FormatClause<'t> {
    precision: Option<usize>,
    pub letter: char,
    /// The text after it.
    pub after: &'t str,
}

#[derive(Debug, thiserror::Error)]
pub enum FormatClauseError {
    #[error("{}", UNFINISHED)]
    Unfinished,
    #[error("could not parse formatting clause: error while parsing precision: {0}")]
    Precision(String),
    #[error("could not parse formatting clause: unrecognized formatting clause {0:?}")]
    Letter(String),
}

impl<'t> FormatClause<'t> {
    /// Parses the clause at the start of a text.
    pub fn read(text: &'t str) -> Result<Self, FormatClauseError> {
        let (precision, text) = precision(text).map_err(FormatClauseError::Precision)?;
        // Upstream reads bytes.
        let letter = text.bytes().next().map(char::from).ok_or(FormatClauseError::Unfinished)?;
        if !"sdfebxXo".contains(letter) {
            return Err(FormatClauseError::Letter(letter.to_string()));
        }
        Ok(Self { precision, letter, after: &text[1..] })
    }
}

/// The error for a value that a clause cannot format.
pub fn misfit(letter: char, given: &str) -> String {
    let rule = match letter {
        'd' => "decimal clause can only be used on integers",
        'f' => "fixed-point clause can only be used on doubles",
        'e' => "scientific clause can only be used on doubles",
        'b' => "only integers and bools can be formatted as binary",
        'x' | 'X' => "only integers, byte buffers, and strings can be formatted as hex",
        'o' => "octal clause can only be used on integers",
        _ => {
            "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, and \
             timestamps"
        }
    };
    format!("error during formatting: {rule}, was given {given}")
}

fn wrong(letter: char, value: &Value<'_>) -> EvalError {
    EvalError::error(misfit(letter, value.type_name()))
}

impl FormatWriter<'_> {
    fn push(&mut self, text: &str) -> Result<(), EvalError> {
        self.meter.reserve(text.len())?;
        self.text.push_str(text);
        Ok(())
    }

    /// Formats a value with the clause at the start of `text`; returns the rest.
    fn clause<'t>(&mut self, text: &'t str, value: &Value<'_>) -> Result<&'t str, EvalError> {
        let FormatClause { precision, letter, after } =
            FormatClause::read(text).map_err(|why| EvalError::error(why.to_string()))?;
        if precision.is_some_and(|precision| precision > PRECISION_MAX) {
            return Err(EvalError::error(format!("precision of more than {PRECISION_MAX} digits")));
        }
        let written = match (letter, value) {
            ('s', _) => {
                self.string(value)?;
                return Ok(after);
            }
            ('d', Value::Int(_) | Value::Uint(_)) => shown(value),
            ('f', _) => fixed(double(letter, value)?, precision),
            ('e', _) => scientific(double(letter, value)?, precision),
            ('b', _) => binary(value)?,
            ('x', _) => hexadecimal(value)?,
            ('X', _) => hexadecimal(value)?.to_ascii_uppercase(),
            ('o', Value::Int(value)) if *value < 0 => format!("-{:o}", value.unsigned_abs()),
            ('o', Value::Int(value)) => format!("{value:o}"),
            ('o', Value::Uint(value)) => format!("{value:o}"),
            _ => return Err(wrong(letter, value)),
        };
        self.push(&written)?;
        Ok(after)
    }

    fn string(&mut self, value: &Value<'_>) -> Result<(), EvalError> {
        match value {
            Value::String(text) | Value::Type(text) => self.push(text),
            Value::Bytes(bytes) => match std::str::from_utf8(bytes) {
                Ok(text) => self.push(text),
                Err(_) => Err(EvalError::error("error during formatting: could not convert argument to string")),
            },
            Value::Null => self.push("null"),
            Value::List(list) => self.list(list),
            Value::Map(map) => self.map(map),
            Value::Ip(_) | Value::Cidr(_) => Err(wrong('s', value)),
            _ => match plain_text(value) {
                Some(text) => self.push(&text),
                None => Err(wrong('s', value)),
            },
        }
    }

    fn list(&mut self, list: &List<'_>) -> Result<(), EvalError> {
        self.push("[")?;
        for (index, item) in list.iter().enumerate() {
            if index > 0 {
                self.push(", ")?;
            }
            self.inner(&item?)?;
        }
        self.push("]")
    }

    /// Entries ordered by the text of their keys.
    fn map(&mut self, map: &Map<'_>) -> Result<(), EvalError> {
        let mut entries = BTreeMap::new();
        for (key, value) in map.entries(self.meter)? {
            let mut writer = FormatWriter { text: String::new(), meter: self.meter };
            writer.inner(&key)?;
            entries.insert(writer.text, value);
        }
        self.push("{")?;
        for (index, (key, value)) in entries.iter().enumerate() {
            self.push(if index > 0 { ", " } else { "" })?;
            self.push(key)?;
            self.push(":")?;
            self.inner(value)?;
        }
        self.push("}")
    }

    /// A value inside another one, written as in an expression.
    fn inner(&mut self, value: &Value<'_>) -> Result<(), EvalError> {
        self.meter.reserve_items(1)?;
        match value {
            Value::String(text) => self.push(&quoted(text, true)),
            Value::Bytes(bytes) => self.push(&format!("b{}", quoted(&String::from_utf8_lossy(bytes), true))),
            Value::Timestamp(_) => self.push(&format!("timestamp(\"{}\")", shown(value))),
            Value::Duration(_) => self.push(&format!("duration(\"{}\")", shown(value))),
            Value::Double(value) if value.is_finite() => self.push(&format!("{value:.PRECISION$}")),
            Value::Double(value) => self.push(&format!("\"{}\"", double_text(*value))),
            Value::Null | Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Type(_) => self.string(value),
            Value::List(_) | Value::Map(_) => self.string(value),
            _ => {
                let text = format!("error during formatting: no formatting function for {}", value.type_name());
                Err(EvalError::error(text))
            }
        }
    }
}

fn shown(value: &Value<'_>) -> String {
    plain_text(value).map(|text| text.to_string()).unwrap_or_default()
}

/// A text in quotes, as Go writes it. With `all`, characters without a named escape are escaped too.
pub fn quoted(text: &str, all: bool) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for sign in text.chars() {
        match sign {
            '"' | '\\' => quoted.extend(['\\', sign]),
            '\u{7}' => quoted.push_str("\\a"),
            '\u{8}' => quoted.push_str("\\b"),
            '\u{c}' => quoted.push_str("\\f"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\u{b}' => quoted.push_str("\\v"),
            _ if all && sign.is_ascii_control() => quoted.push_str(&format!("\\x{:02x}", u32::from(sign))),
            _ if all && sign.is_control() => quoted.push_str(&format!("\\u{:04x}", u32::from(sign))),
            _ => quoted.push(sign),
        }
    }
    quoted.push('"');
    quoted
}

/// `.2` before the letter of a clause, and the rest.
fn precision(text: &str) -> Result<(Option<usize>, &str), String> {
    let Some(digits) = text.strip_prefix('.') else { return Ok((None, text)) };
    let end = digits.find(|c: char| !c.is_ascii_digit()).ok_or("could not find end of precision specifier")?;
    let (digits, after) = digits.split_at(end);
    let why = if digits.is_empty() { "invalid syntax" } else { "value out of range" };
    let number = digits.parse::<i64>().ok().and_then(|number| usize::try_from(number).ok());
    let number = number.ok_or_else(|| {
        format!("error while converting precision to integer: strconv.Atoi: parsing {digits:?}: {why}")
    })?;
    Ok((Some(number), after))
}

/// A number; texts can represent infinity and the like.
fn double(letter: char, value: &Value<'_>) -> Result<f64, EvalError> {
    match value {
        Value::Double(value) => Ok(*value),
        Value::String(text) => match &**text {
            "NaN" => Ok(f64::NAN),
            "Infinity" => Ok(f64::INFINITY),
            "-Infinity" => Ok(f64::NEG_INFINITY),
            _ => Err(wrong(letter, value)),
        },
        _ => Err(wrong(letter, value)),
    }
}

/// Infinity and the like, in the notation of the English locale.
fn special(value: f64) -> Option<String> {
    match () {
        () if value.is_nan() => Some("NaN".to_owned()),
        () if value.is_infinite() => Some(if value < 0.0 { "-∞" } else { "∞" }.to_owned()),
        () => None,
    }
}

/// With commas between thousands.
fn fixed(value: f64, precision: Option<usize>) -> String {
    if let Some(text) = special(value) {
        return text;
    }
    let text = format!("{:.*}", precision.unwrap_or(PRECISION), value.abs());
    let (whole, fraction) = text.split_at(text.find('.').unwrap_or(text.len()));
    let mut grouped = if value.is_sign_negative() { "-".to_owned() } else { String::new() };
    for (index, digit) in whole.chars().enumerate() {
        if index > 0 && (whole.len() - index) % 3 == 0 {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped + fraction
}

/// With an exponent; `precision` is the minimum width, as in upstream.
fn scientific(value: f64, precision: Option<usize>) -> String {
    const SUPERSCRIPT: [char; 10] = ['⁰', '¹', '²', '³', '⁴', '⁵', '⁶', '⁷', '⁸', '⁹'];
    if let Some(text) = special(value) {
        return text;
    }
    let text = format!("{value:.PRECISION$e}");
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let sign = if exponent.starts_with('-') { "⁻" } else { "" };
    let power: String = format!("{:0>2}", exponent.trim_start_matches('-'))
        .bytes()
        .map(|digit| SUPERSCRIPT[usize::from(digit - b'0')])
        .collect();
    let written = format!("{digits}×10{sign}{power}");
    format!("{written:>width$}", width = precision.unwrap_or(PRECISION))
}

fn binary(value: &Value<'_>) -> Result<String, EvalError> {
    Ok(match value {
        Value::Int(value) if *value < 0 => format!("-{:b}", value.unsigned_abs()),
        Value::Int(value) => format!("{value:b}"),
        Value::Uint(value) => format!("{value:b}"),
        Value::Bool(value) => u8::from(*value).to_string(),
        _ => return Err(wrong('b', value)),
    })
}

fn hexadecimal(value: &Value<'_>) -> Result<String, EvalError> {
    let bytes = |bytes: &[u8]| hex::encode(bytes);
    Ok(match value {
        Value::Int(value) if *value < 0 => format!("-{:x}", value.unsigned_abs()),
        Value::Int(value) => format!("{value:x}"),
        Value::Uint(value) => format!("{value:x}"),
        Value::String(text) => bytes(text.as_bytes()),
        Value::Bytes(value) => bytes(value),
        _ => return Err(wrong('x', value)),
    })
}
