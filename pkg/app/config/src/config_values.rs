//! Reads the values of a configuration file as text, just as they were written.

use std::collections::BTreeMap;

use anyhow::anyhow;
use apimachinery::text::yaml_as_text;
use serde_json::Value;

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigValue {
    /// One value or a list; empty for `null`.
    Texts(Vec<String>),
    /// No flag accepts a map.
    Map,
}

impl ConfigValue {
    fn of(value: Value) -> Self {
        let items = match value {
            Value::Array(items) => items,
            single => vec![single],
        };
        let texts = items.iter().filter(|item| !item.is_null()).map(|item| item.as_str().map(str::to_owned));
        texts.collect::<Option<_>>().map_or(Self::Map, Self::Texts)
    }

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
pub fn parse(bytes: &[u8]) -> anyhow::Result<BTreeMap<String, ConfigValue>> {
    let text = apimachinery::text::read(bytes)?;
    if text.trim().is_empty() {
        return Ok(BTreeMap::new());
    }
    let fault = |why: &str| anyhow!("not a YAML map of flag names: {why}");
    match yaml_as_text(&text).map_err(|error| fault(&error.to_string()))? {
        Value::Null => Ok(BTreeMap::new()),
        Value::Object(keys) => Ok(keys.into_iter().map(|(key, value)| (key, ConfigValue::of(value))).collect()),
        _ => Err(fault("each line must look like `name: value`")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_as_people_save_them() {
        let texts = |key: &str, text: &str| (key.to_owned(), ConfigValue::Texts(vec![text.to_owned()]));
        let expected = BTreeMap::from([texts("node-name", "grün"), texts("tls-san", "a.test")]);
        testkit::assert_saved_forms("node-name: grün\ntls-san:\n  - a.test\n", &expected, parse);
        for empty in ["", "\n", "# only a comment\n", "---\n", "\u{feff}"] {
            assert!(parse(empty.as_bytes()).expect("nothing is no error").is_empty(), "{empty:?}");
        }
    }
}
