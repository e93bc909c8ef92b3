//! FieldsV1: a set of fields as JSON. A member is `{}`, or has a key `.` if there are members below it.

use serde_json::{Map, Value};

use super::element::PathElement;
use super::error::FieldsError;
use super::set::{FieldSet, FieldSetNode};
use crate::decode::DEPTH_MAX;

/// Larger sets are refused: no object that fits into the store has so many fields.
pub const ELEMENTS_MAX: usize = 200_000;

const SELF: &str = ".";

impl FieldSet {
    /// As a tree, whose keys are sorted as text. [`OrderedTree`](super::OrderedTree) writes them like [`Self::to_json`].
    pub fn to_value(&self) -> Value {
        let mut key = String::new();
        write_value(self, &mut key)
    }

    /// Equal to upstream's output byte for byte: elements in their own order, `.` first.
    pub fn to_json(&self) -> String {
        let mut out = Vec::new();
        self.write_json(&mut out);
        // Only JSON was written.
        String::from_utf8(out).unwrap_or_default()
    }

    /// Appends the result of [`Self::to_json`].
    pub(super) fn write_json(&self, out: &mut Vec<u8>) {
        write_json(self, false, out, &mut String::new());
    }

    /// Reads what [`Self::to_value`] writes. Elements of unknown kinds are dropped.
    pub fn from_value(value: &Value) -> Result<Self, FieldsError> {
        match value {
            Value::Object(map) => {
                let mut budget = ELEMENTS_MAX;
                read(map, 0, &mut budget).map(|spot| spot.below)
            }
            Value::Null => Ok(Self::default()),
            _ => Err(FieldsError::NotAnObject),
        }
    }

    /// Reads what [`Self::to_json`] writes.
    pub fn from_json(text: &str) -> Result<Self, FieldsError> {
        let value: Value = serde_json::from_str(text)?;
        Self::from_value(&value)
    }
}

fn write_value(set: &FieldSet, key: &mut String) -> Value {
    let entries = set.nodes().iter().map(|node| {
        key.clear();
        node.element.write(key);
        let name = key.clone();
        let mut below = write_value(&node.spot.below, key);
        if let (true, Value::Object(map)) = (node.spot.member && !node.spot.below.is_empty(), &mut below) {
            map.insert(SELF.to_owned(), Value::Object(Map::new()));
        }
        (name, below)
    });
    Value::Object(entries.collect())
}

fn write_json(set: &FieldSet, member: bool, out: &mut Vec<u8>, key: &mut String) {
    out.push(b'{');
    if member && !set.is_empty() {
        out.extend_from_slice(b"\".\":{}");
    }
    for node in set.nodes() {
        if out.last() != Some(&b'{') {
            out.push(b',');
        }
        key.clear();
        node.element.write(key);
        write_text(out, key);
        out.push(b':');
        write_json(&node.spot.below, node.spot.member, out, key);
    }
    out.push(b'}');
}

/// Writes a quoted text.
pub(super) fn write_text(out: &mut Vec<u8>, text: &str) {
    // Texts can always be serialized, and writing to a Vec cannot fail.
    let _ = serde_json::to_writer(out, text);
}

/// A field without anything below it is a member, even without a `.`.
fn read(map: &Map<String, Value>, depth: usize, budget: &mut usize) -> Result<FieldSetNode, FieldsError> {
    if depth > DEPTH_MAX {
        return Err(FieldsError::TooDeep);
    }
    let mut spot = FieldSetNode { member: false, below: FieldSet::with_capacity(map.len()) };
    for (key, value) in map {
        *budget = budget.checked_sub(1).ok_or(FieldsError::TooMany)?;
        if key == SELF {
            spot.member = true;
            continue;
        }
        let Some(element) = PathElement::parse(key)? else { continue };
        let inner = match value {
            Value::Object(map) => read(map, depth + 1, budget)?,
            Value::Null => FieldSetNode::MEMBER,
            _ => return Err(FieldsError::Value(key.clone())),
        };
        spot.below.add(element, inner);
    }
    if spot.below.is_empty() {
        spot.member = true;
    }
    Ok(spot)
}
