//! A walk over every struct of an object.

use serde_json::{Map, Value};

use crate::table::{BaseType, Type, TypeContainer};

/// Calls `visit` for every struct of an object with its type, outer ones first.
pub fn walk_mut(type_: Type, map: &mut Map<String, Value>, visit: &mut impl FnMut(Type, &mut Map<String, Value>)) {
    visit(type_, map);
    for (name, value) in map.iter_mut() {
        let Some(field) = type_.field(name).filter(|f| f.base() == BaseType::Struct) else { continue };
        let Some(target) = field.target() else { continue };
        match (field.container(), value) {
            (TypeContainer::One, Value::Object(inner)) => walk_mut(target, inner, visit),
            (TypeContainer::List, Value::Array(items)) => {
                for inner in items.iter_mut().filter_map(Value::as_object_mut) {
                    walk_mut(target, inner, visit);
                }
            }
            (TypeContainer::Map, Value::Object(values)) => {
                for inner in values.values_mut().filter_map(Value::as_object_mut) {
                    walk_mut(target, inner, visit);
                }
            }
            _ => {}
        }
    }
}
