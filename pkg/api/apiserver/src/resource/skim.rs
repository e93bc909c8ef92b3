//! Reads a stored object for a table. The metadata stays text, because a row repeats it, and its field owners, which are
//! often half of the object, never become a tree.

use std::fmt;

use serde::Deserializer as _;
use serde::de::{Error as _, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Deserializer, Map, Value};

/// The parts of a stored object that its row needs.
pub struct Skimmed<'a> {
    pub tree: Value,
    /// The metadata as it is stored.
    pub metadata: &'a str,
}

/// Parses an object. `metadata.managedFields` is part of the tree only `with_owners`.
pub fn skim(body: &[u8], with_owners: bool) -> serde_json::Result<Skimmed<'_>> {
    // One check of the whole text is cheaper than one for each string.
    let text = std::str::from_utf8(body).map_err(serde_json::Error::custom)?;
    let (mut fields, metadata) = Deserializer::from_str(text).deserialize_map(Object)?;
    let parsed = Deserializer::from_str(metadata).deserialize_map(Metadata { with_owners })?;
    fields.insert("metadata".to_owned(), parsed.into());
    Ok(Skimmed { tree: fields.into(), metadata })
}

struct Object;

impl<'de> Visitor<'de> for Object {
    type Value = (Map<String, Value>, &'de str);

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut fields, mut metadata) = (Map::new(), "{}");
        while let Some(key) = map.next_key::<String>()? {
            if key == "metadata" {
                metadata = map.next_value::<&RawValue>()?.get();
            } else {
                fields.insert(key, map.next_value()?);
            }
        }
        Ok((fields, metadata))
    }
}

struct Metadata {
    with_owners: bool,
}

impl<'de> Visitor<'de> for Metadata {
    type Value = Map<String, Value>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("metadata")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut fields = Map::new();
        while let Some(key) = map.next_key::<String>()? {
            if key == "managedFields" && !self.with_owners {
                map.next_value::<IgnoredAny>()?;
            } else {
                fields.insert(key, map.next_value()?);
            }
        }
        Ok(fields)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_owners_are_left_out() {
        let mut object = json!({
            "data": { "metadata": "\"}", "managedFields": "x" },
            "metadata": { "name": "é\u{7}", "managedFields": [{ "fieldsV1": { "f:data": {} } }] },
        });
        let (body, metadata) = (object.to_string(), object["metadata"].to_string());
        assert_eq!(skim(body.as_bytes(), true).unwrap().tree, object);
        object["metadata"].as_object_mut().unwrap().remove("managedFields");
        let skimmed = skim(body.as_bytes(), false).unwrap();
        assert_eq!((skimmed.tree, skimmed.metadata), (object, metadata.as_str()));
        assert!(skim(b"{", false).is_err());
    }
}
