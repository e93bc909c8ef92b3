//! Named formats of texts: upstream's rules for names, labels and simple values.

use apimachinery::validation::{
    is_dns1035_label, is_dns1123_label, is_dns1123_subdomain, is_qualified_name, is_valid_label_value,
    mask_trailing_dash,
};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::url::Url;
use super::{Function, of};
use crate::failure::{EvalError, Outcome};
use crate::run::{CostMeter, one, prices};
use crate::value::{Instant, Value, parse_date};

pub const TABLE: &[Function] = &[
    of("format.named", named, one),
    of("validate", validate, prices::format),
    of("format.dns1123Label", |_, _| constant("dns1123Label"), one),
    of("format.dns1123Subdomain", |_, _| constant("dns1123Subdomain"), one),
    of("format.dns1035Label", |_, _| constant("dns1035Label"), one),
    of("format.qualifiedName", |_, _| constant("qualifiedName"), one),
    of("format.dns1123LabelPrefix", |_, _| constant("dns1123LabelPrefix"), one),
    of("format.dns1123SubdomainPrefix", |_, _| constant("dns1123SubdomainPrefix"), one),
    of("format.dns1035LabelPrefix", |_, _| constant("dns1035LabelPrefix"), one),
    of("format.labelValue", |_, _| constant("labelValue"), one),
    of("format.uri", |_, _| constant("uri"), one),
    of("format.uuid", |_, _| constant("uuid"), one),
    of("format.byte", |_, _| constant("byte"), one),
    of("format.date", |_, _| constant("date"), one),
    of("format.datetime", |_, _| constant("datetime"), one),
];

/// A rule for texts.
#[derive(Debug)]
pub struct NamedFormat {
    pub name: &'static str,
    /// The length of upstream's pattern, which determines the cost.
    pub pattern_size: u64,
    /// Returns why a text does not match the format.
    faults: fn(&str) -> Vec<String>,
}

const fn format(name: &'static str, pattern_size: u64, faults: fn(&str) -> Vec<String>) -> NamedFormat {
    NamedFormat { name, pattern_size, faults }
}

static FORMATS: &[NamedFormat] = &[
    format("dns1123Label", 30, is_dns1123_label),
    format("dns1123Subdomain", 60, is_dns1123_subdomain),
    format("dns1035Label", 30, is_dns1035_label),
    format("qualifiedName", 60, is_qualified_name),
    format("dns1123LabelPrefix", 30, |text| is_dns1123_label(&mask_trailing_dash(text, true))),
    format("dns1123SubdomainPrefix", 60, |text| is_dns1123_subdomain(&mask_trailing_dash(text, true))),
    format("dns1035LabelPrefix", 30, |text| is_dns1035_label(&mask_trailing_dash(text, true))),
    format("labelValue", 40, is_valid_label_value),
    format("uri", 128, |text| Url::parse(text).err().iter().map(ToString::to_string).collect()),
    format("uuid", 128, |text| unless(is_uuid(text), "does not match the UUID format")),
    format("byte", 128, |text| unless(!text.is_empty() && STANDARD.decode(text).is_ok(), "invalid base64")),
    format("date", 128, |text| unless(parse_date(text).is_some(), "invalid date")),
    format("datetime", 128, |text| unless(Instant::parse(text).is_some(), "invalid datetime")),
];

fn unless(holds: bool, why: &str) -> Vec<String> {
    if holds { Vec::new() } else { vec![why.to_owned()] }
}

/// Groups of 8, 4, 4, 4 and 12 digits; the separators are optional.
fn is_uuid(text: &str) -> bool {
    let is_hex = |text: &str, length: usize| text.len() == length && text.bytes().all(|c| c.is_ascii_hexdigit());
    let groups: Vec<&str> = text.split('-').collect();
    is_hex(text, 32) || (groups.len() == 5 && groups.iter().zip([8, 4, 4, 4, 12]).all(|(group, n)| is_hex(group, n)))
}

fn find(name: &str) -> Option<&'static NamedFormat> {
    FORMATS.iter().find(|format| format.name == name)
}

fn constant<'a>(name: &str) -> Outcome<'a> {
    find(name).map(Value::Format).ok_or(EvalError::Misfit)
}

fn named<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::String(name)] = args else { return Err(EvalError::Misfit) };
    Ok(find(name).map_or(Value::Optional(None), |format| Value::some(Value::Format(format))))
}

/// Why a text does not match a format; no value if it does.
fn validate<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::Format(format), Value::String(text)] = args else { return Err(EvalError::Misfit) };
    let faults = (format.faults)(text);
    if faults.is_empty() {
        return Ok(Value::Optional(None));
    }
    Ok(Value::some(Value::list(faults.into_iter().map(Value::text).collect())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_format_has_a_function() {
        for format in FORMATS {
            let name = format!("format.{}", format.name);
            let function = crate::library::find(&name).unwrap_or_else(|| panic!("{name}"));
            let found = (function.call)(&mut CostMeter::for_output(), &[]);
            assert!(matches!(found, Ok(Value::Format(found)) if found.name == format.name), "{name}");
        }
    }
}
