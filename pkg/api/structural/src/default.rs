//! Applies declared defaults.

use apimachinery::size::{SizeBudget, weight};
use serde_json::Value;

use crate::table::{SchemaFlags, SchemaId, SchemaNode, SchemaTable};

impl SchemaTable {
    /// Sets missing fields below `value`, and replaces nulls where null is not a valid value. Stops when the defaults
    /// alone exceed the limit for an object, which is then refused.
    pub fn fill(&self, schema: SchemaId, value: &mut Value) {
        self.fill_within(schema, value, &mut SizeBudget::default());
    }

    fn fill_within(&self, schema: SchemaId, value: &mut Value, allowance: &mut SizeBudget) {
        if allowance.is_exceeded() {
            return;
        }
        let node = self.node(schema);
        match value {
            Value::Object(fields) => {
                for (name, of) in self.properties(node) {
                    let property = self.node(of);
                    let Some(default) = property.default() else { continue };
                    if fields.get(name).is_none_or(|value| is_wrong_null(property, value)) {
                        fields.insert(name.to_owned(), copy(default, name, allowance));
                    }
                }
                for (name, value) in fields.iter_mut() {
                    match (self.property(node, name), node.values.schema()) {
                        (Some(of), _) => self.fill_within(of, value, allowance),
                        (None, Some(of)) => self.fill_element(of, value, allowance),
                        (None, None) => {}
                    }
                }
            }
            Value::Array(items) => {
                let Some(of) = node.items else { return };
                items.iter_mut().for_each(|item| self.fill_element(of, item, allowance));
            }
            _ => {}
        }
    }

    /// Handles an item of a list or a value of a map.
    fn fill_element(&self, schema: SchemaId, value: &mut Value, allowance: &mut SizeBudget) {
        let node = self.node(schema);
        if let Some(default) = node.default().filter(|_| is_wrong_null(node, value) && !allowance.is_exceeded()) {
            *value = copy(default, "", allowance);
        }
        self.fill_within(schema, value, allowance);
    }
}

fn copy(default: &Value, name: &str, allowance: &mut SizeBudget) -> Value {
    // The caller stops at the next value.
    let _ = allowance.spend(name.len() + weight(default));
    default.clone()
}

fn is_wrong_null(node: &SchemaNode, value: &Value) -> bool {
    value.is_null() && !node.is(SchemaFlags::NULLABLE)
}
