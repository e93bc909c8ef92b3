//! Checks defaults in schemas of custom resources: each must match its schema, and have no fields that would be pruned.

use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::tree::JsonFields;
use serde_json::Value;

use crate::prune::prune;
use crate::table::SchemaTable;
use crate::{EMBEDDED, META, read};

/// The position of a schema.
#[derive(Clone, Copy)]
pub struct DefaultPosition {
    /// At the root of a whole object, embedded or not.
    pub is_root: bool,
    /// Inside the fields that every whole object has, where unknown fields are not checked.
    pub in_meta: bool,
}

impl DefaultPosition {
    pub const ROOT: Self = Self { is_root: true, in_meta: false };
}

/// Checks the defaults of a structural schema. There are none below `additionalProperties`.
pub fn validate(errors: &mut ErrorList, at: &Path, schema: &Value, place: DefaultPosition) {
    let whole = place.is_root || schema.flag(EMBEDDED);
    let in_meta = place.in_meta && !whole;
    let default = schema.field("default");
    if schema.has("default") {
        let at = at.child("default");
        let (table, id) =
            SchemaTable::of_place(schema, read::SchemaPosition { is_root: place.is_root, is_open: false });
        if !in_meta && !prune(&table, id, &mut default.clone()).is_empty() {
            errors.push(Error::invalid(&at, default.clone(), "must not have unknown fields"));
        }
        errors.extend(table.faults(id, &at, default, None));
    }
    let below = |in_meta: bool| DefaultPosition { is_root: false, in_meta };
    if schema.field("items").is_object() {
        validate(errors, &at.child("items"), schema.field("items"), below(in_meta));
    }
    for (name, property) in schema.entries("properties") {
        let in_meta = in_meta || (whole && META.contains(&name));
        validate(errors, &at.child("properties").key(name), property, below(in_meta));
    }
}
