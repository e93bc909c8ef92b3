//! Whole objects inside others (`x-kubernetes-embedded-resource`), with their own `apiVersion`, `kind` and metadata.

use apimachinery::decode::TypeError;
use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::metadata;
use apimachinery::tree::JsonFields;
use apimachinery::validation::{is_dns1035_label, is_dns1123_label, is_path_segment_name};
use serde_json::{Map, Value};

use crate::place::ValuePath;
use crate::table::{SchemaFlags, SchemaId, SchemaTable};

/// Converts metadata to canonical form. Returns the paths of unknown fields, or why it is not valid metadata.
pub type Metadata<'a> = dyn Fn(&mut Value) -> Result<Vec<String>, TypeError> + 'a;

/// Converts the standard fields of embedded objects to canonical form. Returns the paths of unknown fields.
pub fn conform(
    table: &SchemaTable,
    root: SchemaId,
    object: &mut Value,
    metadata: &Metadata<'_>,
) -> Result<Vec<String>, TypeError> {
    let mut unknown = Vec::new();
    let base = Path::default();
    walk_mut(table, root, object, &ValuePath::root(&base), &mut |fields, place| {
        identity(fields, place, metadata, &mut unknown)
    })
    .map_err(TypeError)?;
    unknown.sort();
    Ok(unknown)
}

fn identity(
    fields: &mut Map<String, Value>,
    place: &ValuePath<'_>,
    metadata: &Metadata<'_>,
    unknown: &mut Vec<String>,
) -> Result<(), String> {
    for name in ["apiVersion", "kind"] {
        if let Some(value) = fields.get(name).filter(|value| !value.is_string()) {
            return Err(Error::invalid(&place.field(name).path(), value.clone(), "must be a string").to_string());
        }
    }
    let Some(value) = fields.get_mut("metadata") else { return Ok(()) };
    let at = place.field("metadata").path();
    if value.is_null() {
        *value = Value::Object(Map::new());
    }
    let given = value.clone();
    let paths = metadata(value).map_err(|why| Error::invalid(&at, given, why.0).to_string())?;
    unknown.extend(paths.into_iter().map(|path| format!("{at}.{path}")));
    // An object that was never created has no such time.
    if let Some(fields) = value.as_object_mut().filter(|fields| !fields.has("creationTimestamp")) {
        fields.remove("creationTimestamp");
    }
    Ok(())
}

type VisitMut<'a> = dyn FnMut(&mut Map<String, Value>, &ValuePath<'_>) -> Result<(), String> + 'a;

fn walk_mut(
    table: &SchemaTable,
    schema: SchemaId,
    value: &mut Value,
    place: &ValuePath<'_>,
    visit: &mut VisitMut<'_>,
) -> Result<(), String> {
    let node = table.node(schema);
    match value {
        Value::Object(fields) => {
            if node.is(SchemaFlags::EMBEDDED) {
                visit(fields, place)?;
            }
            for (name, value) in fields.iter_mut() {
                match (table.property(node, name), node.values.schema()) {
                    (Some(of), _) => walk_mut(table, of, value, &place.field(name), visit)?,
                    (None, Some(of)) => walk_mut(table, of, value, &place.key(name), visit)?,
                    (None, None) => {}
                }
            }
        }
        Value::Array(items) => {
            let Some(of) = node.items else { return Ok(()) };
            for (i, item) in items.iter_mut().enumerate() {
                walk_mut(table, of, item, &place.index(i), visit)?;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Errors in the standard fields of embedded objects.
pub fn faults(table: &SchemaTable, root: SchemaId, object: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let base = Path::default();
    walk(table, root, object, &ValuePath::root(&base), &mut errors);
    errors
}

fn walk(table: &SchemaTable, schema: SchemaId, value: &Value, place: &ValuePath<'_>, errors: &mut ErrorList) {
    let node = table.node(schema);
    match value {
        Value::Object(fields) => {
            if node.is(SchemaFlags::EMBEDDED) {
                whole(errors, &place.path(), fields);
            }
            for (name, value) in fields {
                match (table.property(node, name), node.values.schema()) {
                    (Some(of), _) => walk(table, of, value, &place.field(name), errors),
                    (None, Some(of)) => walk(table, of, value, &place.key(name), errors),
                    (None, None) => {}
                }
            }
        }
        Value::Array(items) => {
            let Some(of) = node.items else { return };
            items.iter().enumerate().for_each(|(i, item)| walk(table, of, item, &place.index(i), errors));
        }
        _ => {}
    }
}

fn whole(errors: &mut ErrorList, at: &Path, fields: &Map<String, Value>) {
    for name in ["apiVersion", "kind"] {
        let at = at.child(name);
        let value = fields.text(name);
        let why = match (fields.get(name), name) {
            (None, _) => {
                errors.push(Error::required(&at, ""));
                continue;
            }
            (Some(other), _) if !other.is_string() => "must be a string".to_owned(),
            _ if value.is_empty() => "must not be empty".to_owned(),
            (_, "apiVersion") if value.matches('/').count() > 1 => format!("unexpected GroupVersion string: {value}"),
            (_, "kind") => match is_dns1035_label(&value.to_lowercase()) {
                reasons if reasons.is_empty() => continue,
                reasons => format!("may have mixed case, but should otherwise match: {}", reasons.join(",")),
            },
            _ => continue,
        };
        errors.push(Error::invalid(&at, fields.field(name).clone(), why));
    }
    let at = at.child("metadata");
    let meta = fields.field("metadata");
    for (name, rule) in [
        ("generateName", (|prefix| is_path_segment_name(&format!("{prefix}x"))) as fn(&str) -> Vec<String>),
        ("name", is_path_segment_name),
        ("namespace", is_dns1123_label),
    ] {
        let value = meta.text(name);
        let reasons = if value.is_empty() { Vec::new() } else { rule(value) };
        errors.extend(reasons.into_iter().map(|why| Error::invalid(&at.child(name), value, why)));
    }
    metadata::labels(errors, &at.child("labels"), meta.field("labels"));
    metadata::annotations(errors, &at.child("annotations"), meta.field("annotations"));
}
