//! Reads YAML with every scalar as the text that was written. YAML would read `0644` as a number and lose the zero.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use super::{SettingsError, check_spaces, yaml_fault};

/// Every scalar of the result is a string or null.
pub fn yaml_as_text(text: &str) -> Result<Value, SettingsError> {
    check_spaces(text)?;
    // Maps and lists must be known before values are read as text.
    let shape: Value = serde_saphyr::from_str(text).map_err(yaml_fault)?;
    serde_saphyr::with_deserializer_from_str(text, |yaml| TextScalarSeed(&shape).deserialize(yaml)).map_err(yaml_fault)
}

struct TextScalarSeed<'a>(&'a Value);

impl<'de> DeserializeSeed<'de> for TextScalarSeed<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, yaml: D) -> Result<Value, D::Error> {
        match self.0 {
            Value::Object(_) => yaml.deserialize_map(self),
            Value::Array(_) => yaml.deserialize_seq(self),
            _ => <Option<String> as serde::Deserialize>::deserialize(yaml).map(Value::from),
        }
    }
}

impl<'de> Visitor<'de> for TextScalarSeed<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map or a list")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = entries.next_key::<String>()? {
            let value = entries.next_value_seed(TextScalarSeed(&self.0[&key]))?;
            map.insert(key, value);
        }
        Ok(map.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(TextScalarSeed(&self.0[list.len()]))? {
            list.push(item);
        }
        Ok(list.into())
    }
}
