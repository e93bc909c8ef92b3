//! Compares values with those before an update. Unchanged values may keep their faults, and rules can refer to the old
//! ones.

use std::collections::HashMap;

use apimachinery::patch::ListType;
use serde_json::Value;

use crate::table::{SchemaId, SchemaNode, SchemaTable};

/// Items of a list by the fields that identify them.
pub struct KeyedItems<'a> {
    keys: &'a str,
    items: HashMap<String, &'a Value>,
}

impl<'a> KeyedItems<'a> {
    /// If several items have the same keys, the first counts.
    pub fn new(keys: &'a str, list: &'a [Value]) -> Self {
        let mut items = HashMap::with_capacity(list.len());
        for item in list {
            if let Some(key) = key_of(keys, item) {
                items.entry(key).or_insert(item);
            }
        }
        Self { keys, items }
    }

    /// The item with the same keys as `item`.
    pub fn get(&self, item: &Value) -> Option<&'a Value> {
        self.items.get(&key_of(self.keys, item)?).copied()
    }
}

/// The keys of an item as one text; an item that lacks one of them has no counterpart.
fn key_of(keys: &str, item: &Value) -> Option<String> {
    let mut text = String::new();
    for key in keys.split(',') {
        let value = item.get(key).filter(|value| !value.is_object() && !value.is_array() && !value.is_null())?;
        text.push_str(&value.to_string());
        text.push(',');
    }
    Some(text)
}

impl SchemaTable {
    /// The items of an old list, if items can have counterparts there.
    pub fn keyed<'a>(&'a self, of: &'a SchemaNode, old: Option<&'a Value>) -> Option<KeyedItems<'a>> {
        let old = old.and_then(Value::as_array).filter(|_| of.list_type == ListType::Map)?;
        Some(KeyedItems::new(self.map_keys(of), old))
    }

    /// Whether a value is unchanged. Fields that the schema does not specify count as changed.
    pub fn is_same(&self, id: SchemaId, old: &Value, new: &Value) -> bool {
        let node = self.node(id);
        match (old, new) {
            (Value::Array(olds), Value::Array(news)) => {
                let (Some(keyed), Some(items)) = (self.keyed(node, Some(old)), node.items) else { return olds == news };
                let is_known = |item: &Value| keyed.get(item).is_some_and(|before| self.is_same(items, before, item));
                olds.len() == news.len() && news.iter().all(is_known)
            }
            (Value::Object(olds), Value::Object(news)) => {
                olds.len() == news.len()
                    && news.iter().all(|(name, new)| {
                        let of = self.field(node, name);
                        of.zip(olds.get(name)).is_some_and(|(of, old)| self.is_same(of, old, new))
                    })
            }
            _ => old == new,
        }
    }
}
