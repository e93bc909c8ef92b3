//! Warns about string formats that are never checked, most of which are misspelled.

use std::collections::BTreeSet;

use apimachinery::Object;
use serde_json::Value;

use crate::tree::JsonFields;

/// Names each such format once, unless `old` already had it.
pub fn warnings(new: &Object, old: Option<&Object>) -> Vec<String> {
    let known = old.map(unrecognized).unwrap_or_default();
    unrecognized(new).difference(&known).map(|format| format!("unrecognized format {format:?}")).collect()
}

fn unrecognized(definition: &Object) -> BTreeSet<&str> {
    let mut found = BTreeSet::new();
    for version in definition.field("spec").list("versions") {
        collect(version.field("schema").field("openAPIV3Schema"), &mut found);
    }
    found
}

fn collect<'a>(schema: &'a Value, found: &mut BTreeSet<&'a str>) {
    let format = schema.text("format");
    if schema.text("type") == "string" && !format.is_empty() && !structural::is_known_format(format) {
        found.insert(format);
    }
    let properties = schema.field("properties").as_object();
    let parts = properties.into_iter().flat_map(serde_json::Map::values);
    for part in parts.chain(["items", "additionalProperties"].iter().filter_map(|name| schema.get(name))) {
        collect(part, found);
    }
}
