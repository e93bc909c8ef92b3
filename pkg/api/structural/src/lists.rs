//! Finds duplicate items in lists of types `set` and `map`.

use std::collections::HashMap;

use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::patch::ListType;
use serde_json::{Map, Value};

use crate::place::ValuePath;
use crate::table::{SchemaId, SchemaNode, SchemaTable};

/// Errors for all duplicates in an object.
pub fn duplicates(table: &SchemaTable, root: SchemaId, object: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let base = Path::default();
    walk(table, &mut errors, root, &ValuePath::root(&base), object);
    errors
}

fn walk(table: &SchemaTable, errors: &mut ErrorList, schema: SchemaId, place: &ValuePath<'_>, value: &Value) {
    let node = table.node(schema);
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                match (table.property(node, name), node.values.schema()) {
                    (Some(of), _) => walk(table, errors, of, &place.field(name), value),
                    (None, Some(of)) => walk(table, errors, of, &place.key(name), value),
                    (None, None) => {}
                }
            }
        }
        Value::Array(items) => {
            match node.list_type {
                ListType::Atomic => {}
                ListType::Set => {
                    let again = repeated(items.iter().map(Value::to_string));
                    errors.extend(again.map(|i| Error::duplicate(&place.index(i).path(), items[i].clone())));
                }
                ListType::Map => keyed(table, errors, node, place, items),
            }
            let Some(of) = node.items else { return };
            for (i, item) in items.iter().enumerate() {
                walk(table, errors, of, &place.index(i), item);
            }
        }
        _ => {}
    }
}

fn keyed(table: &SchemaTable, errors: &mut ErrorList, node: &SchemaNode, place: &ValuePath<'_>, items: &[Value]) {
    if let Some((i, item)) = items.iter().enumerate().find(|(_, item)| !item.is_object() && !item.is_null()) {
        let why = "must be an object for an array of list-type map";
        return errors.push(Error::invalid(&place.index(i).path(), item.clone(), why));
    }
    let names = table.map_keys(node);
    let keys = |item: &Value| -> Map<String, Value> {
        names.split(',').filter_map(|name| Some((name.to_owned(), item.get(name)?.clone()))).collect()
    };
    let again = repeated(items.iter().map(|item| Value::Object(keys(item)).to_string()));
    errors.extend(again.map(|i| Error::duplicate(&place.index(i).path(), Value::Object(keys(&items[i])))));
}

/// Indexes of the second occurrence of repeated texts.
fn repeated(texts: impl Iterator<Item = String>) -> impl Iterator<Item = usize> {
    let mut seen: HashMap<String, usize> = HashMap::new();
    let mut again = Vec::new();
    for (i, text) in texts.enumerate() {
        let times = seen.entry(text).or_default();
        *times += 1;
        if *times == 2 {
            again.push(i);
        }
    }
    again.into_iter()
}
