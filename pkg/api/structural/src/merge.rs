//! Gives server-side apply access to schemas.

use apimachinery::patch::{ElementType, ListType, MapType, MergeField, MergeSchema, ScalarKind, TypeId, ValueType};
use serde_json::Value;

use crate::schemas::CrdSchemas;
use crate::table::{AdditionalProperties, SchemaFlags, SchemaId, SchemaNode, SchemaTable, SchemaType, type_id};

impl MergeSchema for CrdSchemas {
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

    fn element(&self, of: TypeId) -> ElementType<'_> {
        let Some(id) = SchemaId::of_number(of.0) else { return ElementType::Struct };
        let field = merge_field(self.table(), id);
        match field.value {
            ValueType::Struct(_) if field.map_type == MapType::Atomic => ElementType::AtomicStruct,
            ValueType::Struct(_) => ElementType::Struct,
            _ => ElementType::Field(field),
        }
    }

    fn keeps_unknown(&self, of: TypeId) -> bool {
        self.of(of).is_some_and(|node| node.is(SchemaFlags::OPEN) || node.values == AdditionalProperties::Any)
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
                SchemaType::String => return ScalarKind::Text,
                SchemaType::Integer | SchemaType::Number => return ScalarKind::Number,
                SchemaType::Boolean => return ScalarKind::Bool,
                SchemaType::Any => break,
                SchemaType::Object | SchemaType::Array => {
                    next = node.items.or(node.values.schema()).map(|id| self.table().node(id));
                }
            }
        }
        ScalarKind::Any
    }
}

impl CrdSchemas {
    fn of(&self, id: TypeId) -> Option<&SchemaNode> {
        SchemaId::of_number(id.0).map(|id| self.table().node(id))
    }
}

fn merged(value: ValueType) -> MergeField<'static> {
    MergeField { value, ..MergeField::UNTYPED }
}

/// How a value with this schema merges.
fn merge_field(table: &SchemaTable, id: SchemaId) -> MergeField<'_> {
    let node = table.node(id);
    let part = |id: SchemaId| Some(type_id(id));
    let value = match (node.kind, node.values) {
        (SchemaType::Array, _) => ValueType::List(node.items.and_then(part)),
        (SchemaType::Object | SchemaType::Any, _) if !node.properties.is_empty() || node.is_resource() => {
            ValueType::Struct(type_id(id))
        }
        (SchemaType::Object, AdditionalProperties::Of(values)) => ValueType::Map(part(values)),
        (SchemaType::Object, _) => ValueType::Map(None),
        (SchemaType::Any, _) => ValueType::Any,
        _ => ValueType::Scalar,
    };
    MergeField {
        value,
        list_type: if node.kind == SchemaType::Array { node.list_type } else { ListType::Atomic },
        list_map_keys: table.map_keys(node),
        map_type: if node.is(SchemaFlags::ATOMIC) { MapType::Atomic } else { MapType::Granular },
        ..MergeField::UNTYPED
    }
}
