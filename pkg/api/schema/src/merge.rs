//! Gives patches access to the type table.

use apimachinery::patch::{
    Element, ListType, MapType, MergeField, MergeSchema, MergeStrategy, Present, ScalarKind, TypeId, ValueType,
};

use serde_json::Value;

use crate::present;
use crate::table::{Base, Container, Field, Type};

/// The types of the built-in kinds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Schema;

impl MergeSchema for Schema {
    fn field(&self, of: TypeId, name: &str) -> Option<MergeField<'_>> {
        Type::numbered(of).field(name).map(merge_field)
    }

    fn type_name(&self, id: TypeId) -> &str {
        Type::numbered(id).go_name()
    }

    fn element(&self, of: TypeId) -> Element<'_> {
        if Type::numbered(of).is_atomic() { Element::AtomicStruct } else { Element::Struct }
    }

    fn default_value(&self, of: TypeId, field: &str) -> Option<Value> {
        serde_json::from_str(Type::numbered(of).field(field)?.default_text()).ok()
    }

    fn scalar(&self, of: TypeId, field: &str) -> ScalarKind {
        match Type::numbered(of).field(field).map(Field::base) {
            Some(Base::String | Base::Bytes) => ScalarKind::Text,
            Some(Base::Bool) => ScalarKind::Bool,
            Some(Base::Int32 | Base::Int64 | Base::Double) => ScalarKind::Number,
            _ => ScalarKind::Any,
        }
    }

    fn always_present(&self, of: TypeId) -> &[(&str, Present)] {
        present::always_present(of)
    }
}

fn merge_field(field: Field) -> MergeField<'static> {
    let target = field.target().map(Type::id);
    let value = match (field.container(), field.base()) {
        (Container::One, Base::Struct) => target.map_or(ValueType::Any, ValueType::Struct),
        (Container::One, Base::Any | Base::SchemaOrList | Base::SchemaOrBool | Base::SchemaOrStrings) => ValueType::Any,
        (Container::One, _) => ValueType::Scalar,
        (Container::List | Container::ListOfLists, _) => ValueType::List(target),
        (Container::Map | Container::MapOfLists, _) => ValueType::Map(target),
    };
    let atomic_type = || field.target().is_some_and(Type::is_atomic) && field.container() == Container::One;
    let map_type = field.map_type().unwrap_or(if atomic_type() { MapType::Atomic } else { MapType::Granular });
    MergeField {
        value,
        strategy: strategy_of(field.patch_strategy()),
        merge_key: field.patch_merge_key(),
        list_type: field.list_type().unwrap_or(ListType::Atomic),
        list_map_keys: field.list_map_keys(),
        map_type,
    }
}

fn strategy_of(words: &str) -> MergeStrategy {
    let mut strategy = MergeStrategy::default();
    if words.is_empty() {
        // Most fields have a single strategy and need no splitting.
        return strategy;
    }
    for word in words.split(',') {
        match word {
            "merge" => strategy.merge = true,
            "replace" => strategy.replace = true,
            "retainKeys" => strategy.retain_keys = true,
            _ => {}
        }
    }
    strategy
}
