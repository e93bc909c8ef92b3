//! Checks of single fields, used by many kinds. Each takes the owner's path and the field's name, and builds the full
//! path only for errors, so valid objects allocate no strings.

use apimachinery::field::{Error, ErrorList, Path};
pub use apimachinery::metadata::{annotations, annotations_size, labels};
use apimachinery::validation::{
    is_dns1123_label, is_dns1123_subdomain, is_qualified_name, is_valid_label_value, is_valid_port_name,
    is_valid_port_num,
};
use serde_json::{Map, Value};

use crate::quantity;
use crate::tree::JsonFields;

/// A copy of a whole list or map for an error about one of its items. A copy for each of many items would take quadratic memory.
pub fn excerpt(value: &Value) -> Value {
    const WEIGHT_MAX: usize = 200;
    fn fits(value: &Value, left: &mut usize) -> bool {
        let weight = match value {
            Value::String(text) => text.len() / 64,
            Value::Array(items) => items.len(),
            Value::Object(fields) => fields.len(),
            _ => 0,
        };
        let Some(rest) = left.checked_sub(weight) else { return false };
        *left = rest;
        match value {
            Value::Array(items) => items.iter().all(|item| fits(item, left)),
            Value::Object(fields) => fields.iter().all(|(key, field)| key.len() <= 512 && fits(field, left)),
            _ => true,
        }
    }
    if fits(value, &mut { WEIGHT_MAX }) { value.clone() } else { "(too large to show)".into() }
}

/// The path of errors about an object as a whole, as shown by upstream: `[]`.
pub fn whole() -> Path {
    Path::default().key("")
}

/// A rule for texts: returns the reasons why one is refused.
pub type Rule = fn(&str) -> Vec<String>;

/// Reports one `Invalid` error per reason.
pub fn text(errors: &mut ErrorList, owner: &Path, field: &str, value: &str, rule: Rule) {
    for reason in rule(value) {
        errors.push(Error::invalid(&owner.child(field), value, reason));
    }
}

/// Checks a text that must exist and follow `rule`.
pub fn required_text(errors: &mut ErrorList, owner: &Path, object: &Value, field: &str, rule: Rule) {
    required_value(errors, owner, field, object.text(field), rule);
}

/// The same for the text itself.
pub fn required_value(errors: &mut ErrorList, owner: &Path, field: &str, value: &str, rule: Rule) {
    match value {
        "" => errors.push(Error::required(&owner.child(field), "")),
        value => text(errors, owner, field, value, rule),
    }
}

/// Checks a text that must follow `rule` if it exists.
pub fn optional_text(errors: &mut ErrorList, owner: &Path, object: &Value, field: &str, rule: Rule) {
    optional_value(errors, owner, field, object.text(field), rule);
}

/// The same for the text itself.
pub fn optional_value(errors: &mut ErrorList, owner: &Path, field: &str, value: &str, rule: Rule) {
    if !value.is_empty() {
        text(errors, owner, field, value, rule);
    }
}

/// Checks that a text is not empty.
pub fn required(errors: &mut ErrorList, owner: &Path, object: &Value, field: &str) {
    if object.text(field).is_empty() {
        errors.push(Error::required(&owner.child(field), ""));
    }
}

/// Checks that a field exists and has one of the `supported` values.
pub fn choice(errors: &mut ErrorList, owner: &Path, object: &Value, field: &str, supported: &[&str]) {
    choice_value(errors, owner, field, object.text(field), supported);
}

/// The same for the value itself.
pub fn choice_value(errors: &mut ErrorList, owner: &Path, field: &str, value: &str, supported: &[&str]) {
    match value {
        "" => errors.push(Error::required(&owner.child(field), "")),
        value if supported.contains(&value) => {}
        value => errors.push(Error::not_supported(&owner.child(field), value, supported)),
    }
}

/// The same, but a missing field is also reported as an unsupported value.
pub fn one_of(errors: &mut ErrorList, owner: &Path, object: &Value, field: &str, supported: &[&str]) {
    let value = object.text(field);
    if !supported.contains(&value) {
        errors.push(Error::not_supported(&owner.child(field), value, supported));
    }
}

/// The same for an optional field.
pub fn optional_choice(errors: &mut ErrorList, owner: &Path, object: &Value, field: &str, supported: &[&str]) {
    let Some(value) = object.field(field).as_str() else { return };
    if !supported.contains(&value) {
        errors.push(Error::not_supported(&owner.child(field), value, supported));
    }
}

/// Reports `must be greater than or equal to 0` for a negative number.
pub fn nonnegative(errors: &mut ErrorList, owner: &Path, object: &Value, field: &str) {
    if let Some(number) = object.int(field)
        && number < 0
    {
        errors.push(Error::invalid(&owner.child(field), number, "must be greater than or equal to 0"));
    }
}

/// Reports `field is immutable` if `field` differs between the two owners.
pub fn immutable(errors: &mut ErrorList, owner: &Path, new: &Value, old: &Value, field: &str) {
    if new.field(field) != old.field(field) {
        errors.push(Error::invalid(&owner.child(field), new.field(field).clone(), "field is immutable"));
    }
}

/// Checks a port number or the name of a port, as in `targetPort`.
pub fn port_or_name(errors: &mut ErrorList, owner: &Path, field: &str, value: &Value) {
    match value {
        Value::String(name) => text(errors, owner, field, name, is_valid_port_name),
        _ => port(errors, owner, field, value.as_i64().unwrap_or(0)),
    }
}

pub fn port(errors: &mut ErrorList, owner: &Path, field: &str, number: i64) {
    for reason in is_valid_port_num(number) {
        errors.push(Error::invalid(&owner.child(field), number, reason));
    }
}

/// A `meta/v1` `LabelSelector`.
pub fn label_selector(errors: &mut ErrorList, path: &Path, selector: &Value) {
    if !selector.field("matchLabels").is_null() {
        labels(errors, &path.child("matchLabels"), selector.field("matchLabels"));
    }
    for (i, expression) in selector.list("matchExpressions").iter().enumerate() {
        let at = path.child("matchExpressions").index(i);
        if !selector_operator(errors, &at, expression) {
            let operator = expression.text("operator");
            errors.push(Error::invalid(&at.child("operator"), operator, "not a valid selector operator"));
        }
        label_requirement(errors, &at, expression);
    }
}

/// Checks key and values of a label requirement.
pub fn label_requirement(errors: &mut ErrorList, at: &Path, expression: &Value) {
    text(errors, at, "key", expression.text("key"), is_qualified_name);
    for (j, value) in expression.texts("values").enumerate() {
        let reasons = is_valid_label_value(value);
        errors.extend(reasons.into_iter().map(|e| Error::invalid(&at.child("values").index(j), value, e)));
    }
}

/// Checks that a requirement has values if and only if its operator needs them. Returns whether the operator is known.
pub fn selector_operator(errors: &mut ErrorList, at: &Path, expression: &Value) -> bool {
    let count = expression.list("values").len();
    match expression.text("operator") {
        "In" | "NotIn" if count == 0 => {
            let why = "must be specified when `operator` is 'In' or 'NotIn'";
            errors.push(Error::required(&at.child("values"), why));
        }
        "Exists" | "DoesNotExist" if count > 0 => {
            let why = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
            errors.push(Error::forbidden(&at.child("values"), why));
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
        _ => return false,
    }
    true
}

/// Whether the selector is empty.
pub fn is_empty_selector(selector: &Value) -> bool {
    let labels = selector.field("matchLabels").as_object().is_none_or(Map::is_empty);
    labels && selector.list("matchExpressions").is_empty()
}

/// A quantity that is not negative.
pub fn nonnegative_quantity(errors: &mut ErrorList, path: &Path, value: &Value) {
    if quantity::parse(value).is_some_and(|q| q.is_negative()) {
        errors.push(Error::invalid(path, value.clone(), "must be greater than or equal to 0"));
    }
}

pub fn label(errors: &mut ErrorList, owner: &Path, field: &str, value: &str) {
    text(errors, owner, field, value, is_dns1123_label);
}

pub fn subdomain(errors: &mut ErrorList, owner: &Path, field: &str, value: &str) {
    text(errors, owner, field, value, is_dns1123_subdomain);
}

/// Checks an address in a field that does not require the canonical form; `path` is that of the value itself.
pub fn ip(errors: &mut ErrorList, path: &Path, value: &str) {
    crate::addresses::legacy_ip(errors, path, value, &[]);
}

/// Checks a network in such a field.
pub fn cidr(errors: &mut ErrorList, path: &Path, value: &str) {
    crate::addresses::legacy_cidr(errors, path, value, &[]);
}

/// Checks for a relative path that does not leave its starting point.
pub fn descending_path(errors: &mut ErrorList, path: &Path, value: &str) {
    if value.starts_with('/') {
        errors.push(Error::invalid(path, value, "must be a relative path"));
    }
    no_backsteps(errors, path, value);
}

pub fn no_backsteps(errors: &mut ErrorList, path: &Path, value: &str) {
    if value.split('/').any(|part| part == "..") {
        errors.push(Error::invalid(path, value, "must not contain '..'"));
    }
}

/// Checks for a path inside a volume: relative, without `..` at its start or as a component.
pub fn local_nonreserved_path(errors: &mut ErrorList, path: &Path, value: &str) {
    descending_path(errors, path, value);
    if value.starts_with("..") && !value.starts_with("../") {
        errors.push(Error::invalid(path, value, "must not start with '..'"));
    }
}

/// Checks an optional user or group ID.
pub fn id(errors: &mut ErrorList, owner: &Path, object: &Value, field: &str) {
    id_value(errors, || owner.child(field), object.field(field));
}

/// The same for the ID itself.
pub fn id_value(errors: &mut ErrorList, path: impl Fn() -> Path, value: &Value) {
    const ID_MAX: i64 = i32::MAX as i64;
    if let Some(number) = value.as_i64()
        && !(0..=ID_MAX).contains(&number)
    {
        let why = apimachinery::validation::inclusive_range_error(0, ID_MAX);
        errors.push(Error::invalid(&path(), number, why));
    }
}
