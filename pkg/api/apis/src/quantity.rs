//! Quantities inside trees: parses them for comparison, and converts them to canonical form (`1000m` is stored as `1`).

use apimachinery::field::Path;
use apimachinery::quantity::Quantity;
use serde_json::{Map, Value};

/// Parses a quantity given as text or number.
pub fn parse(value: &Value) -> Option<Quantity> {
    Quantity::from_value(value).ok()
}

/// Canonicalizes the quantities of a resource list such as `limits`.
pub fn canonical_quantities(owner: &mut Map<String, Value>, name: &str) {
    if let Some(Value::Object(list)) = owner.get_mut(name) {
        canonical_list(list);
    }
}

/// Canonicalizes the quantities of a resource list.
pub fn canonical_list(list: &mut Map<String, Value>) {
    list.values_mut().for_each(canonicalize);
}

/// Canonicalizes one quantity.
pub fn canonical_quantity(owner: &mut Map<String, Value>, name: &str) {
    if let Some(value) = owner.get_mut(name) {
        canonicalize(value);
    }
}

/// Invalid texts stay unchanged, so that validation reports them.
fn canonicalize(value: &mut Value) {
    let text = match value {
        Value::String(text) if is_short_canonical(text) => return,
        Value::String(_) | Value::Number(_) => parse(value).map(|q| q.to_string()),
        _ => None,
    };
    if let Some(text) = text {
        *value = text.into();
    }
}

/// Whether the text consists of one to three digits and a unit. That is the usual case, and already canonical.
fn is_short_canonical(text: &str) -> bool {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let unit_fits = matches!(&text[digits..], "" | "m" | "Ki" | "Mi" | "Gi" | "Ti" | "k" | "M" | "G" | "T");
    (1..=3).contains(&digits) && !text.starts_with('0') && unit_fits
}

/// Warns about a fractional number of bytes.
pub fn warn_if_fractional(warnings: &mut Vec<String>, at: impl FnOnce() -> Path, value: &Value) {
    if parse(value).is_some_and(|amount| !amount.is_whole()) {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        warnings.push(format!("{}: fractional byte value {text:?} is invalid, must be an integer", at()));
    }
}
