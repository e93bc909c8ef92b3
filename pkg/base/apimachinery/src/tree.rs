//! Short functions to read and fill object trees.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// Reads a tree as a type, by way of its text, so that the binary needs only one parser for each type.
pub fn typed<T: DeserializeOwned>(tree: &Value) -> serde_json::Result<T> {
    serde_json::from_str(&tree.to_string())
}

/// `serde_json::from_slice`, compiled once: each crate that is optimised for speed would get its own copy.
pub fn parse(bytes: &[u8]) -> serde_json::Result<Value> {
    serde_json::from_slice(bytes)
}

/// The same for a text, which needs no check of its encoding.
pub fn parse_text(text: &str) -> serde_json::Result<Value> {
    serde_json::from_str(text)
}

/// The text of a field, or an empty one.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("")
}

/// The elements of a list field; empty for any other value.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Reads fields of a tree; missing fields and those of another type count as empty.
pub trait JsonFields {
    fn field(&self, name: &str) -> &Value;

    /// Whether the field exists and is not null.
    fn has(&self, name: &str) -> bool {
        !self.field(name).is_null()
    }
    fn text(&self, name: &str) -> &str {
        text(self.field(name))
    }
    fn int(&self, name: &str) -> Option<i64> {
        self.field(name).as_i64()
    }
    fn flag(&self, name: &str) -> bool {
        self.field(name).as_bool().unwrap_or(false)
    }
    fn list(&self, name: &str) -> &[Value] {
        items(self.field(name))
    }
    /// The strings of a list field.
    fn texts(&self, name: &str) -> impl Iterator<Item = &str> {
        self.list(name).iter().filter_map(Value::as_str)
    }
    /// The entries of a map field.
    fn entries(&self, name: &str) -> impl Iterator<Item = (&str, &Value)> {
        self.field(name).as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value))
    }
}

impl JsonFields for Value {
    fn field(&self, name: &str) -> &Value {
        self.get(name).unwrap_or(&Value::Null)
    }
}

impl JsonFields for Map<String, Value> {
    fn field(&self, name: &str) -> &Value {
        self.get(name).unwrap_or(&Value::Null)
    }
}

/// Sets fields of an object.
pub trait FillFields {
    /// Sets a field that is missing or null.
    fn default_value(&mut self, name: &str, value: impl FnOnce() -> Value);
    /// Sets a text that is missing, null or empty, for fields that do not distinguish empty from unset.
    fn default_text(&mut self, name: &str, text: &str);
    /// Sets a number that is missing, null or zero, for fields that do not distinguish zero from unset.
    fn default_nonzero(&mut self, name: &str, number: i64);
    /// The object at `name`, if it is one.
    fn sub(&mut self, name: &str) -> Option<&mut Map<String, Value>>;
    /// The object at `name`, created if missing.
    fn sub_or_new(&mut self, name: &str) -> &mut Map<String, Value>;
    /// Visits the objects of a list field.
    fn each(&mut self, name: &str, visit: impl FnMut(&mut Map<String, Value>));
    /// Visits all fields that are objects, with their names, in a single pass instead of a search for each.
    fn each_object(&mut self, visit: impl FnMut(&str, &mut Map<String, Value>));
}

/// Visits the objects of a list.
pub fn each_of(list: &mut Value, visit: impl FnMut(&mut Map<String, Value>)) {
    list.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut).for_each(visit);
}

impl FillFields for Map<String, Value> {
    fn default_value(&mut self, name: &str, value: impl FnOnce() -> Value) {
        if self.get(name).is_none_or(Value::is_null) {
            self.insert(name.to_owned(), value());
        }
    }

    fn default_text(&mut self, name: &str, text: &str) {
        if self.get(name).is_none_or(|v| v.is_null() || v == "") {
            self.insert(name.to_owned(), text.into());
        }
    }

    fn default_nonzero(&mut self, name: &str, number: i64) {
        if self.get(name).is_none_or(|v| v.is_null() || v == 0) {
            self.insert(name.to_owned(), number.into());
        }
    }

    fn sub(&mut self, name: &str) -> Option<&mut Map<String, Value>> {
        self.get_mut(name).and_then(Value::as_object_mut)
    }

    fn sub_or_new(&mut self, name: &str) -> &mut Map<String, Value> {
        if !self.get(name).is_some_and(Value::is_object) {
            self.insert(name.to_owned(), Value::Object(Map::new()));
        }
        crate::meta::object_mut(self.entry(name).or_insert(Value::Null))
    }

    fn each(&mut self, name: &str, visit: impl FnMut(&mut Map<String, Value>)) {
        if let Some(list) = self.get_mut(name) {
            each_of(list, visit);
        }
    }

    fn each_object(&mut self, mut visit: impl FnMut(&str, &mut Map<String, Value>)) {
        for (name, value) in self.iter_mut() {
            if let Some(fields) = value.as_object_mut() {
                visit(name, fields);
            }
        }
    }
}

/// `spec` of an object, if it has one.
pub fn spec_mut(object: &mut Value) -> Option<&mut Map<String, Value>> {
    object.as_object_mut().and_then(|o| o.sub("spec"))
}
