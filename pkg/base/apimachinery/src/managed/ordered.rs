//! Serializes objects with upstream's key order. Trees sort their keys as text, but upstream sorts those of `fieldsV1`
//! by the elements that they represent (port 80 before port 443).

use serde::ser::{Serialize, SerializeMap as _, SerializeSeq as _, Serializer};
use serde_json::{Map, Value};

use super::element::PathElement;

/// A tree whose `fieldsV1`, at any depth, are written in upstream's order.
pub struct OrderedTree<'a>(pub &'a Value);

impl Serialize for OrderedTree<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Array(items) => {
                let mut out = serializer.serialize_seq(Some(items.len()))?;
                items.iter().try_for_each(|item| out.serialize_element(&OrderedTree(item)))?;
                out.end()
            }
            Value::Object(map) => {
                let mut out = serializer.serialize_map(Some(map.len()))?;
                for (key, value) in map {
                    match value {
                        Value::Object(fields) if key == "fieldsV1" => {
                            out.serialize_entry(key, &OrderedFields(fields))?
                        }
                        other => out.serialize_entry(key, &OrderedTree(other))?,
                    }
                }
                out.end()
            }
            other => other.serialize(serializer),
        }
    }
}

/// One level of `fieldsV1`.
struct OrderedFields<'a>(&'a Map<String, Value>);

impl Serialize for OrderedFields<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut entries: Vec<(&String, &Value)> = self.0.iter().collect();
        // Names of fields are already in order.
        if entries.iter().filter(|(key, _)| !key.starts_with(['f', '.'])).count() > 1 {
            entries.sort_by_cached_key(|(key, _)| PathElement::parse(key).ok().flatten());
        }
        let mut out = serializer.serialize_map(Some(entries.len()))?;
        for (key, value) in entries {
            match value {
                Value::Object(below) => out.serialize_entry(key, &OrderedFields(below))?,
                other => out.serialize_entry(key, other)?,
            }
        }
        out.end()
    }
}
