//! Merges a configuration into an object without tracking ownership, as mutating policies do.

use serde_json::Value;

use super::element::{ElementPath, PathElement};
use super::error::OverlayError;
use super::shape::{MergeShape, TypedValue, TypedWalker, node};
use crate::patch::{MergeSchema, TypeId, ValueType};

/// Merges `configuration` into `live`, an object of type `root` (without a type, fields are deduced). Its leaves take
/// precedence, maps and keyed lists merge, and nothing is removed. Values that can only be set as a whole are refused,
/// because that would remove more than is named.
///
/// # Errors
///
/// The errors in the configuration, in upstream's words.
pub fn overlay(
    schema: &dyn MergeSchema,
    root: Option<TypeId>,
    live: &Value,
    configuration: &Value,
) -> Result<Value, OverlayError> {
    let types = TypedWalker { schema };
    let shape = types.root(root);
    let checked = types.check(shape, configuration);
    checked.map_err(|why| OverlayError::Type(why.to_string()))?;
    let mut atomics = Vec::new();
    types.find_atomics(shape, configuration, &mut ElementPath::default(), &mut atomics);
    if !atomics.is_empty() {
        return Err(OverlayError::Atomic(atomics));
    }
    Ok(types.merge(shape, live.clone(), configuration))
}

impl TypedWalker<'_> {
    /// Paths of atomic values that consist of several parts.
    fn find_atomics(self, shape: MergeShape<'_>, value: &Value, path: &mut ElementPath, found: &mut Vec<String>) {
        let is_whole = match shape {
            MergeShape::Leaf(ValueType::List(_) | ValueType::Any) | MergeShape::Deduced => value.is_array(),
            MergeShape::Leaf(ValueType::Struct(_) | ValueType::Map(_)) => value.is_object(),
            _ => false,
        };
        if is_whole {
            found.push(path.to_string());
            return;
        }
        let mut below = |element, inner, value| {
            path.0.push(element);
            self.find_atomics(inner, value, path, found);
            path.0.pop();
        };
        match node(shape, value) {
            TypedValue::Leaf => {}
            TypedValue::Fields(map) => {
                map.iter().for_each(|(name, value)| {
                    below(PathElement::field(name), self.field_or_deduced(shape, name), value);
                });
            }
            TypedValue::Items(items) => items.iter().zip(0..).for_each(|(item, index)| {
                below(PathElement::Index(index), self.item(shape), item);
            }),
        }
    }
}
