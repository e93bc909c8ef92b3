//! Reads the values of a configuration file as text, just as they were written. YAML would read `0644` as a number and
//! lose the zero.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::anyhow;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Setting {
    /// One value or a list; empty for `null`.
    Texts(Vec<String>),
    /// No flag accepts a map.
    Map,
}

impl Setting {
    /// Appends the values of `other`.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Texts(first), Self::Texts(second)) => Self::Texts([first, second].concat()),
            _ => Self::Map,
        }
    }
}

/// Parses a file. An empty one has no keys.
pub fn parse(bytes: &[u8]) -> anyhow::Result<BTreeMap<String, Setting>> {
    let text = apimachinery::text::read(bytes)?;
    if text.trim().is_empty() {
        return Ok(BTreeMap::new());
    }
    let explained = |error: serde_saphyr::Error| {
        anyhow!("not a YAML map of flag names: {}", apimachinery::text::yaml_fault(&error))
    };
    // Lists must be known before values are read as text.
    let shapes: Option<BTreeMap<String, Value>> = serde_saphyr::from_str(&text).map_err(explained)?;
    let Some(shapes) = shapes else { return Ok(BTreeMap::new()) };
    serde_saphyr::with_deserializer_from_str(&text, |yaml| Texts(&shapes).deserialize(yaml)).map_err(explained)
}

/// Reads a map as text, given the shape of each value.
struct Texts<'a>(&'a BTreeMap<String, Value>);

impl<'de> DeserializeSeed<'de> for Texts<'_> {
    type Value = BTreeMap<String, Setting>;

    fn deserialize<D: Deserializer<'de>>(self, yaml: D) -> Result<Self::Value, D::Error> {
        yaml.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Texts<'_> {
    type Value = BTreeMap<String, Setting>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map of flag names")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut settings = BTreeMap::new();
        while let Some(key) = map.next_key::<String>()? {
            let setting = match self.0.get(&key) {
                Some(Value::Object(_)) => map.next_value::<IgnoredAny>().map(|_| Setting::Map)?,
                Some(Value::Array(items)) if items.iter().any(|item| item.is_object() || item.is_array()) => {
                    map.next_value::<IgnoredAny>().map(|_| Setting::Map)?
                }
                Some(Value::Array(_)) => {
                    Setting::Texts(map.next_value::<Vec<Option<String>>>()?.into_iter().flatten().collect())
                }
                _ => Setting::Texts(map.next_value::<Option<String>>()?.into_iter().collect()),
            };
            settings.insert(key, setting);
        }
        Ok(settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_as_people_save_them() {
        let expected = BTreeMap::from([("node-name".to_owned(), Setting::Texts(vec!["grün".to_owned()]))]);
        let text = "# first\r\nnode-name: grün\r\n";
        let wide = |bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(bytes).collect()
        };
        let marked = format!("\u{feff}{text}").into_bytes();
        for bytes in [text.as_bytes().to_vec(), marked, wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
            assert_eq!(parse(&bytes).expect("a good file"), expected, "{bytes:?}");
        }
        for empty in ["", "\n", "# only a comment\n", "---\n", "\u{feff}"] {
            assert!(parse(empty.as_bytes()).expect("nothing is no error").is_empty(), "{empty:?}");
        }
        let latin = parse(b"a: b\nnode-name: gr\xfcn\n").expect_err("no UTF-8").to_string();
        assert!(latin.contains("UTF-8") && latin.contains("line 2"), "{latin}");
    }
}
