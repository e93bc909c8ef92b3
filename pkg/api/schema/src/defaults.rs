//! Declared defaults, and a walk over every struct of an object.

use apimachinery::GroupVersionKind;
use serde_json::{Map, Value};

use crate::table::{Base, Container, Type};

/// The declared default of the field at `path`, such as `spec.ports.protocol`. The path consists of names only, through
/// lists and maps.
pub fn default_value(gvk: &GroupVersionKind, path: &str) -> Option<Value> {
    let mut type_ = Type::of(gvk)?;
    let mut names = path.split('.').peekable();
    while let Some(name) = names.next() {
        let field = type_.field(name)?;
        if names.peek().is_none() {
            return serde_json::from_str(field.default_text()).ok();
        }
        type_ = field.target()?;
    }
    None
}

/// Calls `visit` for every struct of an object with its type, outer ones first.
pub fn walk_mut(type_: Type, map: &mut Map<String, Value>, visit: &mut impl FnMut(Type, &mut Map<String, Value>)) {
    visit(type_, map);
    for (name, value) in map.iter_mut() {
        let Some(field) = type_.field(name).filter(|f| f.base() == Base::Struct) else { continue };
        let Some(target) = field.target() else { continue };
        match (field.container(), value) {
            (Container::One, Value::Object(inner)) => walk_mut(target, inner, visit),
            (Container::List, Value::Array(items)) => {
                for inner in items.iter_mut().filter_map(Value::as_object_mut) {
                    walk_mut(target, inner, visit);
                }
            }
            (Container::Map, Value::Object(values)) => {
                for inner in values.values_mut().filter_map(Value::as_object_mut) {
                    walk_mut(target, inner, visit);
                }
            }
            _ => {}
        }
    }
}

/// The same without changes, with the path of each struct (empty for the root).
pub fn walk(
    type_: Type,
    map: &Map<String, Value>,
    path: &str,
    visit: &mut impl FnMut(Type, &Map<String, Value>, &str),
) {
    visit(type_, map, path);
    for (name, value) in map {
        let Some(field) = type_.field(name).filter(|f| f.base() == Base::Struct) else { continue };
        let Some(target) = field.target() else { continue };
        let at = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        match (field.container(), value) {
            (Container::One, Value::Object(inner)) => walk(target, inner, &at, visit),
            (Container::List, Value::Array(items)) => {
                for (i, inner) in items.iter().enumerate().filter_map(|(i, v)| Some((i, v.as_object()?))) {
                    walk(target, inner, &format!("{at}[{i}]"), visit);
                }
            }
            (Container::Map, Value::Object(values)) => {
                for (key, inner) in values.iter().filter_map(|(k, v)| Some((k, v.as_object()?))) {
                    walk(target, inner, &format!("{at}[{key}]"), visit);
                }
            }
            _ => {}
        }
    }
}
