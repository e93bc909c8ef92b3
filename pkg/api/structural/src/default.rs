//! Applies declared defaults.

use serde_json::Value;

use crate::table::{Flags, Id, Node, Table};

impl Table {
    /// Sets missing fields below `value`, and replaces nulls where null is not a valid value.
    pub fn fill(&self, schema: Id, value: &mut Value) {
        let node = self.node(schema);
        match value {
            Value::Object(fields) => {
                for (name, of) in self.properties(node) {
                    let property = self.node(of);
                    let Some(default) = property.default() else { continue };
                    if fields.get(name).is_none_or(|value| is_wrong_null(property, value)) {
                        fields.insert(name.to_owned(), default.clone());
                    }
                }
                for (name, value) in fields.iter_mut() {
                    match (self.property(node, name), node.values.schema()) {
                        (Some(of), _) => self.fill(of, value),
                        (None, Some(of)) => self.fill_element(of, value),
                        (None, None) => {}
                    }
                }
            }
            Value::Array(items) => {
                let Some(of) = node.items else { return };
                items.iter_mut().for_each(|item| self.fill_element(of, item));
            }
            _ => {}
        }
    }

    /// Handles an item of a list or a value of a map.
    fn fill_element(&self, schema: Id, value: &mut Value) {
        let node = self.node(schema);
        if let Some(default) = node.default().filter(|_| is_wrong_null(node, value)) {
            *value = default.clone();
        }
        self.fill(schema, value);
    }
}

fn is_wrong_null(node: &Node, value: &Value) -> bool {
    value.is_null() && !node.is(Flags::NULLABLE)
}
