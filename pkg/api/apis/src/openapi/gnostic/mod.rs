//! OpenAPI in gnostic's protobuf forms, which client-go requests. The field numbers are defined by those formats. The
//! build converts the documents of built-in kinds, and the server those of custom ones.

pub mod v2;
pub mod v3;

use serde_json::{Map, Value};

/// A message being written.
#[derive(Default)]
pub struct GnosticMessage(pub Vec<u8>);

impl GnosticMessage {
    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push((value as u8 & 0x7f) | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    pub fn bytes(&mut self, field: u64, bytes: &[u8]) {
        self.varint(field << 3 | 2);
        self.varint(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
    }

    pub fn message(&mut self, field: u64, message: GnosticMessage) {
        self.bytes(field, &message.0);
    }

    /// Only true values are written.
    pub fn flag(&mut self, field: u64, value: &Value) {
        if value == true {
            self.truth(field, true);
        }
    }

    pub fn truth(&mut self, field: u64, value: bool) {
        self.varint(field << 3);
        self.varint(u64::from(value));
    }

    pub fn double(&mut self, field: u64, value: f64) {
        self.varint(field << 3 | 1);
        self.0.extend_from_slice(&value.to_le_bytes());
    }

    pub fn text(&mut self, field: u64, value: &Value) {
        if let Some(text) = value.as_str() {
            self.bytes(field, text.as_bytes());
        }
    }

    /// Writes one text field for each name in `map`.
    pub fn texts_of(&mut self, map: &Value, fields: &[(u64, &str)]) {
        fields.iter().for_each(|(field, name)| self.text(*field, &map[*name]));
    }

    /// Writes the operations of a path. Both versions number the methods in this order, starting from different
    /// numbers.
    pub fn operations(&mut self, first: u64, item: &Value, operation: fn(&Value) -> Self) {
        for (field, method) in (first..).zip(["get", "put", "post", "delete", "options", "head", "patch"]) {
            if item[method].is_object() {
                self.message(field, operation(&item[method]));
            }
        }
    }

    pub fn texts(&mut self, field: u64, value: &Value) {
        value.as_array().into_iter().flatten().for_each(|v| self.text(field, v));
    }

    /// `NamedX { name = 1, value = 2 }` for each entry.
    pub fn named(&mut self, field: u64, map: &Value, write: impl Fn(&Value) -> GnosticMessage) {
        for (name, value) in map.as_object().into_iter().flatten() {
            let mut entry = GnosticMessage::default();
            entry.bytes(1, name.as_bytes());
            entry.message(2, write(value));
            self.message(field, entry);
        }
    }

    pub fn extensions(&mut self, field: u64, map: &Value) {
        let all = map.as_object().into_iter().flatten().filter(|(name, _)| name.starts_with("x-"));
        let extensions: Map<String, Value> = all.map(|(n, v)| (n.clone(), v.clone())).collect();
        self.named(field, &extensions.into(), any);
    }
}

/// Wraps a message as the only field of another.
pub fn wrap(field: u64, inner: GnosticMessage) -> GnosticMessage {
    let mut outer = GnosticMessage::default();
    outer.message(field, inner);
    outer
}

/// Any value as YAML, of which JSON is a subset.
pub fn any(value: &Value) -> GnosticMessage {
    let mut message = GnosticMessage::default();
    message.bytes(2, format!("{value}\n").as_bytes());
    message
}
