//! Gives patches access to the type table.

use apimachinery::patch::{
    ElementType, ListType, MapType, MergeField, MergeSchema, MergeStrategy, ScalarKind, TypeId, UnsetFieldForm,
    ValueType,
};

use serde_json::Value;

use crate::present;
use crate::table::{BaseType, Field, Type, TypeContainer};

/// The types of the built-in kinds.
#[derive(Clone, Copy, Debug, Default)]
pub struct BuiltinSchema;

impl MergeSchema for BuiltinSchema {
    fn field(&self, of: TypeId, name: &str) -> Option<MergeField<'_>> {
        Type::numbered(of).field(name).map(merge_field)
    }

    fn type_name(&self, id: TypeId) -> &str {
        Type::numbered(id).go_name()
    }

    fn element(&self, of: TypeId) -> ElementType<'_> {
        if Type::numbered(of).is_atomic() { ElementType::AtomicStruct } else { ElementType::Struct }
    }

    fn default_value(&self, of: TypeId, field: &str) -> Option<Value> {
        apimachinery::tree::parse_text(Type::numbered(of).field(field)?.default_text()).ok()
    }

    fn scalar(&self, of: TypeId, field: &str) -> ScalarKind {
        match Type::numbered(of).field(field).map(Field::base) {
            Some(BaseType::String | BaseType::Bytes) => ScalarKind::Text,
            Some(BaseType::Bool) => ScalarKind::Bool,
            Some(BaseType::Int32 | BaseType::Int64 | BaseType::Double) => ScalarKind::Number,
            _ => ScalarKind::Any,
        }
    }

    fn always_present(&self, of: TypeId) -> &[(&str, UnsetFieldForm)] {
        present::always_present(of)
    }
}

fn merge_field(field: Field) -> MergeField<'static> {
    let target = field.target().map(Type::id);
    let value = match (field.container(), field.base()) {
        (TypeContainer::One, BaseType::Struct) => target.map_or(ValueType::Any, ValueType::Struct),
        (
            TypeContainer::One,
            BaseType::Any | BaseType::SchemaOrList | BaseType::SchemaOrBool | BaseType::SchemaOrStrings,
        ) => ValueType::Any,
        (TypeContainer::One, _) => ValueType::Scalar,
        (TypeContainer::List | TypeContainer::ListOfLists, _) => ValueType::List(target),
        (TypeContainer::Map | TypeContainer::MapOfLists, _) => ValueType::Map(target),
    };
    let atomic_type = || field.target().is_some_and(Type::is_atomic) && field.container() == TypeContainer::One;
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
