//! Gives server-side apply access to schemas.

use apimachinery::patch::{Element, ListType, MapType, MergeField, MergeSchema, ScalarKind, TypeId, ValueType};
use serde_json::Value;

use crate::schemas::Schemas;
use crate::table::{Flags, Id, Kind, Node, Table, Values, type_id};

impl MergeSchema for Schemas {
    fn field(&self, of: TypeId, name: &str) -> Option<MergeField<'_>> {
        let table = self.table();
        let node = self.of(of)?;
        if node.is_resource() {
            match name {
                "apiVersion" | "kind" => return Some(merged(ValueType::Scalar)),
                "metadata" => return Some(merged(ValueType::Struct(type_id(self.object_meta())))),
                _ => {}
            }
        }
        Some(merge_field(table, table.field(node, name)?))
    }

    fn type_name(&self, _: TypeId) -> &str {
        ""
    }

    fn element(&self, of: TypeId) -> Element<'_> {
        let Some(id) = Id::of_number(of.0) else { return Element::Struct };
        let field = merge_field(self.table(), id);
        match field.value {
            ValueType::Struct(_) if field.map_type == MapType::Atomic => Element::AtomicStruct,
            ValueType::Struct(_) => Element::Struct,
            _ => Element::Field(field),
        }
    }

    fn keeps_unknown(&self, of: TypeId) -> bool {
        self.of(of).is_some_and(|node| node.is(Flags::OPEN) || node.values == Values::Any)
    }

    fn default_value(&self, of: TypeId, field: &str) -> Option<Value> {
        let of = self.table().property(self.of(of)?, field)?;
        self.table().node(of).default().cloned()
    }

    fn scalar(&self, of: TypeId, field: &str) -> ScalarKind {
        let found = self.of(of).and_then(|node| self.table().field(node, field));
        let mut next = found.map(|id| self.table().node(id));
        while let Some(node) = next {
            match node.kind {
                Kind::String => return ScalarKind::Text,
                Kind::Integer | Kind::Number => return ScalarKind::Number,
                Kind::Boolean => return ScalarKind::Bool,
                Kind::Any => break,
                Kind::Object | Kind::Array => {
                    next = node.items.or(node.values.schema()).map(|id| self.table().node(id));
                }
            }
        }
        ScalarKind::Any
    }
}

impl Schemas {
    fn of(&self, id: TypeId) -> Option<&Node> {
        Id::of_number(id.0).map(|id| self.table().node(id))
    }
}

fn merged(value: ValueType) -> MergeField<'static> {
    MergeField { value, ..MergeField::UNTYPED }
}

/// How a value with this schema merges.
fn merge_field(table: &Table, id: Id) -> MergeField<'_> {
    let node = table.node(id);
    let part = |id: Id| Some(type_id(id));
    let value = match (node.kind, node.values) {
        (Kind::Array, _) => ValueType::List(node.items.and_then(part)),
        (Kind::Object | Kind::Any, _) if !node.properties.is_empty() || node.is_resource() => {
            ValueType::Struct(type_id(id))
        }
        (Kind::Object, Values::Of(values)) => ValueType::Map(part(values)),
        (Kind::Object, _) => ValueType::Map(None),
        (Kind::Any, _) => ValueType::Any,
        _ => ValueType::Scalar,
    };
    MergeField {
        value,
        list_type: if node.kind == Kind::Array { node.list_type } else { ListType::Atomic },
        list_map_keys: table.map_keys(node),
        map_type: if node.is(Flags::ATOMIC) { MapType::Atomic } else { MapType::Granular },
        ..MergeField::UNTYPED
    }
}
